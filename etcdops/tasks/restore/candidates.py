"""Choose the newest of the states of a cluster that a recovery has obtained."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter

from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.snapshots.snapshot import Snapshot


@dataclass(frozen=True)
class Candidate:
    """A snapshot that could become the new cluster's data.

    Attributes:
        source: Where it comes from, such as the name of a member.
        position: The last WAL entry that it is known to include.
        is_past_wal: Whether it comes from a database that has later entries than its
            WAL, so that ``position`` may be too low.
        warnings: What the operator must know if it is used.
    """

    source: str
    snapshot: Snapshot
    position: Position
    is_past_wal: bool = False
    warnings: tuple[str, ...] = ()

    @property
    def cluster_id(self) -> str:
        assert self.snapshot.manifest
        return self.snapshot.manifest.cluster_id

    @property
    def last_entry(self) -> tuple[int, int]:
        """The term and index by which Raft compares logs."""
        return self.position.term, self.position.index

    def reaches(self, end: Position) -> bool:
        """Return whether a WAL that ends at ``end`` has nothing to add."""
        if not self.position.term:  # not every database records it
            return self.position.index >= end.index
        return self.last_entry >= (end.term, end.index)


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
    return max([by_wal, *contenders], key=attrgetter("snapshot.info.revision"))
