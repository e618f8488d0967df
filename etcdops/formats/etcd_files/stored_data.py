"""What the disk of a member that is not serving shows, and what a restore needs."""

from dataclasses import dataclass

from etcdops.formats.etcd_files.verify import RecordedMember

# In bytes. A member's first start alone preallocates two 64 MB WAL files.
SPACE_FOR_DATA = 512 << 20
SPACE_FOR_WAL = 256 << 20  # bytes; restore.sh checks the same amounts again


@dataclass(frozen=True)
class StoredData:
    """The data on a member's disk. Sizes are in bytes.

    Attributes:
        free: The free space, including what a restore reclaims from killed runs.
        files_size: The size of the database file, the Raft snapshots and the WAL.
        database_size: The size that a snapshot would have, or 0 if it is unreadable.
        last_entry: The last WAL entry that the database includes.
        members: The member list in the database.
    """

    free: int
    files_size: int = 0
    database_size: int = 0
    last_entry: int = 0
    members: tuple[RecordedMember, ...] = ()


def space_to_restore(snapshot_size: int, copied_size: int = 0) -> int:
    """Return the free bytes that a host needs to restore a snapshot.

    ``copied_size`` is the ``files_size`` of a member whose data is first saved from a
    copy, as recover does.
    """
    return max(2 * snapshot_size + SPACE_FOR_WAL, 2 * copied_size)
