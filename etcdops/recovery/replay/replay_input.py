"""What a replay is given: a backup, the entries after it, and what is known of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from etcdops.formats.etcd_files.wal_entries import Request, WalEntry
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.witnesses import AuthWitness, Witness

WRITE_KINDS = {
    "put",
    "delete",
    "txn",
    "lease revoke",
}  # these raise the revision by one


@dataclass(slots=True)
class LoggedRequest:
    """The data of an entry, and the request in it."""

    data: bytes
    request: Request


@dataclass(frozen=True)
class ReplayInput:
    """``base`` is None for a cluster without data; etcd ``release`` ran then.

    ``entries(first)`` gives the entries from that index on, without a gap, each time it
    is called. A None among them asks not to read ahead, because the next ones take long
    to get. While it is read, ``witnesses`` may grow, and so may ``releases``, which
    says from which entry on another release ran.
    """

    base: Snapshot | None
    release: str
    entries: Callable[[int], Iterator[WalEntry | None]]
    witnesses: Sequence[Witness | AuthWitness] = ()
    releases: Mapping[int, str] = field(default_factory=dict)
    has_one_member: bool = False

    @property
    def origin(self) -> str:
        return self.base.name if self.base else "the beginning of the cluster"
