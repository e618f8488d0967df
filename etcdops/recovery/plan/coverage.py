"""How far the WAL leads from each backup of a timeline, if some files are damaged."""

from __future__ import annotations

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
    """A replay of this timeline has found no entry after ``end``."""

    timeline: str
    end: WalPosition
    why: str

    def is_after(self, base: Manifest | None) -> bool:
        start = (base.revision, end_of(base).entry) if base else (0, 0)
        return start <= (self.end.revision, self.end.entry)


@dataclass(frozen=True)
class Damage:
    """What a listing does not show. ``files``: why each backup or segment with this
    name cannot be used."""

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
    """The files of a timeline that can be used. A base of None is the empty cluster."""

    def __init__(self, timeline: Timeline, damage: Damage) -> None:
        self.timeline = timeline
        self.damage = damage
        self.gaps = [gap for gap in damage.gaps if gap.timeline == timeline.id]
        self.backups = [file for file in timeline.backups if self._is_usable(file)]
        self.bases = [file for file in timeline.bases if self._is_usable(file)]
        self.archive = [file for file in timeline.archive if self._is_usable(file)]
        self.ranges = ranges_of(self.archive, self.bases)

    def _is_usable(self, file: Manifest | ArchiveFile) -> bool:
        # to make thousands of names takes time
        return not self.damage.files or file.name not in self.damage.files

    def end_from(self, base: Manifest) -> WalPosition:
        """How far the store alone leads from a backup."""
        end = own = end_of(base)
        index = bisect(self.ranges, own.entry + 1, key=attrgetter("first"))
        if index and own.entry <= self.ranges[index - 1].end.entry:
            end = self.ranges[index - 1].end
        end = min([end, *(gap.end for gap in self.gaps if gap.is_after(base))])
        return furthest([own, end])

    @property
    def end(self) -> WalPosition:
        """How far the store alone leads at most. There must be a base."""
        return furthest([*map(self.end_from, self.bases)])

    def reaches_revision(self, revision: int, base: Manifest | None) -> bool:
        """Only a replay shows where the WAL on a host ends, so that counts as whole
        until a gap is known."""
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
        """Whether the archive or a host has the WAL of the time of a backup."""
        is_on_host = any(wal.since <= base.taken for _, wal in self.timeline.wals)
        return is_on_host or self.end_from(base) != end_of(base)

    def segments_after(self, base: Manifest | None) -> list[ArchiveFile]:
        entry = end_of(base).entry if base else 0
        return [file for file in self.archive if file.end.entry > entry]
