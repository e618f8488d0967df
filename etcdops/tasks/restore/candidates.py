"""The evidence from which choice.py selects the data for a new cluster.

A *copy* is a member's database or a backup. A *candidate* is the state of one copy,
possibly extended with the WAL. A *trace* shows that a source has writes up to some
point, whether or not a candidate includes them. A *lead* is a candidate that has not
been read yet, because reading it takes as long as fetching or replaying a database.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from operator import attrgetter

from etcdops.formats.etcd_files.canary_writes import CanaryTail
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.snapshots.snapshot import Snapshot

# The origin of a replay from the creation of the cluster, which needs no copy.
WAL_ORIGIN = "wal"
ARCHIVE = "the WAL archive"  # the origin of its trace


@dataclass(frozen=True, eq=False)
class Candidate:
    """A snapshot that could become the new cluster's data.

    Attributes:
        source: A description for messages, such as 'the database of etcd02'.
        position: The last WAL entry that it is known to include.
        origin: The name of the copy that it starts from.
        member: The member that the copy was taken from, or ''. Copies from the same
            member may share their damage, so they count as one.
        copied_revision: The revision of that copy. Later writes come from the WAL,
            which has checksums.
        is_past_wal: Whether it may have later entries than ``position``.
        is_replayed: Whether it was extended with the WALs of all hosts and the store.
        doubts: Why its copy is unconfirmed.
        seems_damaged: Whether a doubt is a sign of damage, not just missing evidence.
        warnings: What else the operator must know if it is used.
    """

    source: str
    snapshot: Snapshot
    position: Position
    origin: str
    member: str
    copied_revision: int
    is_past_wal: bool = False
    is_replayed: bool = False
    doubts: tuple[str, ...] = ()
    seems_damaged: bool = False
    warnings: tuple[str, ...] = ()

    @property
    def revision(self) -> int:
        return self.snapshot.info.revision

    @property
    def key_count(self) -> int:
        manifest = self.snapshot.manifest
        if manifest and manifest.keys is not None:
            return manifest.keys
        return count_keys(self.snapshot.path)

    @property
    def is_database(self) -> bool:
        """Whether it starts from a member's database."""
        return self.origin == self.member

    @property
    def last_entry(self) -> tuple[int, int]:
        """The term and index by which Raft compares logs."""
        return self.position.term, self.position.index

    def reaches(self, end: Position) -> bool:
        """Return whether a WAL that ends at ``end`` has nothing to add."""
        if not self.position.term:  # not every database records it
            return self.position.index >= end.index
        return self.last_entry >= (end.term, end.index)


@dataclass(frozen=True)
class Trace:
    """Evidence of writes up to an entry or a revision, whichever is known.

    Attributes:
        origin: The member or backup that has the writes, or ``ARCHIVE``.
        problem: Why nothing can keep them, or '' if they are readable.
        canary_tail: For a WAL, the last entries, in which only the canary has written.
    """

    source: str
    origin: str
    last_write: Position = field(default_factory=Position)
    revision: int = 0
    problem: str = ""
    canary_tail: CanaryTail | None = field(default=None, compare=False)


class Kind(IntEnum):
    """The kinds of leads, in the order in which they are followed."""

    REPLAY_ONTO_BACKUP = 1
    BACKUP = 2
    DATABASE = 3
    REPLAY = 4


@dataclass(frozen=True, eq=False)
class Lead:
    """A candidate that ``read`` would add, with its expected origin and member.

    ``entry`` is the last WAL entry of the copy that it starts from.
    """

    kind: Kind
    origin: str
    member: str
    entry: int
    read: Callable[[], object]


def newest(candidates: Sequence[Candidate]) -> Candidate:
    """Return the candidate with the newest data, or the first of several.

    This is normally the one with the newest WAL entry, as in a Raft election. But
    everything in a database is committed, so one that is past its WAL wins if its
    revision is higher. So does one with the same last entry, because the other has then
    skipped writes.
    """
    by_wal = max(candidates, key=attrgetter("last_entry"))
    contenders = [
        candidate
        for candidate in candidates
        if candidate.is_past_wal or candidate.last_entry == by_wal.last_entry
    ]
    return max([by_wal, *contenders], key=attrgetter("revision"))
