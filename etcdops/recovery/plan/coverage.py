"""Work out how far the WAL extends from each backup, given the known damage."""

from bisect import bisect
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter

from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.store.archive.file_names import (
    ArchiveFile,
    WalPosition,
    end_of,
    furthest,
    ranges_of,
)
from etcdops.recovery.store.manifest import Manifest


@dataclass(frozen=True)
class Gap:
    """A point in a timeline's WAL, ``end``, after which a replay found no entry."""

    timeline: str
    end: WalPosition
    why: str

    def is_after(self, base: Manifest | None) -> bool:
        """Return whether a replay from ``base`` would run into this gap."""
        start = (base.revision, end_of(base).entry) if base else (0, 0)
        return start <= (self.end.revision, self.end.entry)


@dataclass(frozen=True)
class Damage:
    """Problems that a listing of the store does not reveal.

    ``files`` maps the name of each unusable backup or segment to the reason.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    gaps: Sequence[Gap] = ()

    def __or__(self, other: Damage) -> Damage:
        return Damage({**self.files, **other.files}, (*self.gaps, *other.gaps))

    def without(self, names: Container[str]) -> Damage:
        files = {name: why for name, why in self.files.items() if name not in names}
        return Damage(files, self.gaps)

    @property
    def reasons(self) -> list[str]:
        return [*self.files.values(), *(gap.why for gap in self.gaps)]


NO_DAMAGE = Damage()


class Coverage:
    """The usable files of a timeline. A base of None means the empty cluster."""

    def __init__(self, timeline: Timeline, damage: Damage) -> None:
        self.timeline = timeline
        self.damage = damage
        self.gaps = [gap for gap in damage.gaps if gap.timeline == timeline.id]
        self.backups = [file for file in timeline.backups if self._is_usable(file)]
        self.bases = [file for file in timeline.bases if self._is_usable(file)]
        self.archive = [file for file in timeline.archive if self._is_usable(file)]
        self.ranges = ranges_of(self.archive, self.bases)

    def _is_usable(self, file: Manifest | ArchiveFile) -> bool:
        # Building thousands of file names is slow, so skip it if nothing is damaged.
        return not self.damage.files or file.name not in self.damage.files

    def end_from(self, base: Manifest) -> WalPosition:
        """Return the furthest position that the store alone reaches from ``base``."""
        end = own = end_of(base)
        index = bisect(self.ranges, own.entry + 1, key=attrgetter("first"))
        if index and own.entry <= self.ranges[index - 1].end.entry:
            end = self.ranges[index - 1].end
        end = min([end, *(gap.end for gap in self.gaps if gap.is_after(base))])
        return furthest([own, end])

    @property
    def end(self) -> WalPosition:
        """The furthest position that the store alone reaches. Requires a base."""
        return furthest([*map(self.end_from, self.bases)])

    def reaches_revision(self, revision: int, base: Manifest | None) -> bool:
        """Return whether a replay from ``base`` can be expected to reach ``revision``.

        Only a replay shows where the WAL on a host ends, so assume that it extends far
        enough until a gap is found.
        """
        wals = [wal for _, wal in self.timeline.wals]
        if any(gap.is_after(base) and gap.end.revision < revision for gap in self.gaps):
            return False
        if not base:
            return any(wal.is_complete for wal in wals)
        end = self.end_from(base)
        if revision == END or end.revision >= revision:
            return True
        return any(base.entry is None or wal.file_with(end.entry + 1) for wal in wals)

    def has_wal_at(self, base: Manifest) -> bool:
        """Return whether the archive or a host has the WAL that follows ``base``."""
        is_on_host = any(wal.since <= base.taken for _, wal in self.timeline.wals)
        return is_on_host or self.end_from(base) != end_of(base)

    def segments_after(self, base: Manifest | None) -> list[ArchiveFile]:
        entry = end_of(base).entry if base else 0
        return [file for file in self.archive if file.end.entry > entry]
