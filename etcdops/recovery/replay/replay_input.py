"""The input to a replay: a snapshot, the entries after it, and their witnesses."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from etcdops.formats.etcd_files.wal_entries import Request, WalEntry
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.witnesses import AuthWitness, Witness

# The kinds of requests that may raise the revision, each by at most one.
WRITE_KINDS = {"put", "delete", "txn", "lease revoke"}


@dataclass(slots=True)
class LoggedRequest:
    """A WAL entry's raw data and the request parsed from it."""

    data: bytes
    request: Request


@dataclass(frozen=True)
class ReplayInput:
    """Everything that a replay needs, regardless of where it is stored.

    ``witnesses`` and ``releases`` may grow while the entries are being read.

    Attributes:
        base: The snapshot to start from, or None for an empty cluster.
        release: The etcd release that the cluster ran at the time of ``base``.
        entries: Returns a new iterator over the contiguous entries from a given index.
            A None in the stream pauses read-ahead, because the next entries are slow to
            fetch.
        witnesses: The observations against which to verify the replay.
        releases: The releases that the cluster ran, keyed by the first entry to which
            each applies.
        has_one_member: Whether the entries come from a single-member cluster.
    """

    base: Snapshot | None
    release: str
    entries: Callable[[int], Iterator[WalEntry | None]]
    witnesses: Sequence[Witness | AuthWitness] = ()
    releases: Mapping[int, str] = field(default_factory=dict)
    has_one_member: bool = False

    @property
    def origin(self) -> str:
        """The name of the starting point, for messages."""
        return self.base.name if self.base else "the beginning of the cluster"
