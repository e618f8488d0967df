"""Compare a replay's result with a member's database or with a second result."""

from dataclasses import dataclass
from pathlib import Path

from etcdops.formats.etcd.releases import hashes_passwords_before_wal
from etcdops.formats.etcd_files.bbolt import Database, NotADatabase
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase, seems_zeroed
from etcdops.formats.etcd_state import snapshots
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tolerated import tolerate

# Damage affects only a few records, whereas a different history changes every record
# after some revision.
MAX_DAMAGED_RECORDS = 10


@dataclass
class RecordComparison:
    """The outcome of comparing a member's database with a result, record by record.

    Attributes:
        equal: The number of records that are identical in both.
        last_equal: The revision of the last identical record.
        different: The number of database records that the result should also contain,
            but that are missing from it or differ.
        first_different: The revision of the first such record.
        reached: The revision of the newest readable record in the database.
    """

    equal: int = 0
    last_equal: int = 0  # revision
    different: int = 0
    first_different: int = 0  # revision
    reached: int = 0

    @property
    def contradicts(self) -> bool:
        """Whether there are too many differences to blame on database damage."""
        return self.different > min(self.equal, MAX_DAMAGED_RECORDS)


def compare(result: SavedData | Snapshot, database: Path | None) -> RecordComparison:
    comparison = RecordComparison()
    if not database:
        return comparison
    compacted = result.info.compact_revision or 0
    # If the file is not a database at all, there is nothing to compare.
    with (
        tolerate(NotADatabase),
        Database(result.path) as new,
        DamagedDatabase(database) as old,
    ):
        records = new.bucket(b"key")
        result_item = next(records, None)
        for revision_key, record in old.bucket(b"key"):
            revision = comparison.reached = int.from_bytes(revision_key[:8])
            while result_item and result_item[0] < revision_key:
                result_item = next(records, None)
            is_kept = revision > compacted or (
                result_item and result_item[0] == revision_key
            )
            if result_item == (revision_key, record):
                comparison.equal += 1
                comparison.last_equal = revision
            elif is_kept and revision <= result.info.revision:
                if seems_zeroed(record):
                    continue
                comparison.different += 1
                comparison.first_different = comparison.first_different or revision
    return comparison


def have_same_state(first: SavedData, second: SavedData) -> bool:
    """Return whether two results have the same keys, leases, alarms, users and roles.

    Passwords are not compared for etcd 3.4, which picks a new salt in each replay.
    """
    has_same_salt = all(
        hashes_passwords_before_wal(saved.release) for saved in (first, second)
    )

    def non_key_state(saved: SavedData) -> tuple[object, ...]:
        with Database(saved.path) as db:
            leases = dict(db.bucket(b"lease"))
        revisions = saved.info.revision, saved.info.compact_revision
        path = saved.path
        passwords = snapshots.password_hashes_in(path) if has_same_salt else None
        alarms = snapshots.alarms_in(path)
        return revisions, leases, alarms, snapshots.users_in(path), passwords

    return non_key_state(first) == non_key_state(second) and snapshots.have_same_keys(
        first.path, second.path, first.info.revision
    )
