"""The names of the files in the store's folder log/, and what they tell.

The names alone say where the WAL ends and where it has a gap, so that needs
neither a download nor the secret key of age.
"""

from __future__ import annotations

import hashlib
import re
from bisect import bisect, bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from itertools import accumulate
from operator import attrgetter

from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.revision_times import RevisionTime

ARCHIVE_DIR = "log"
BUNDLE = "tar"
# An empty file at the end of a WAL that the cluster has lost: VM snapshots were rolled
# back, and the same entries and revisions stand for other writes there.
STOP = "stop"
NO_MARK = "00000000"
NAME = re.compile(
    r"(?P<cluster>[0-9a-f]{1,16})-(?P<first>[0-9]{1,20})-(?P<last>[0-9]{1,20})"
    r"-(?P<time>[0-9]{8}T[0-9]{6}Z)-r(?P<revision>[0-9]{1,20})-(?P<mark>[0-9a-f]{8})"
    r"\.(?P<kind>gz|gz\.age|tar|stop)"
)


@dataclass(frozen=True, order=True)
class WalPosition:
    """How far a copy of the WAL has come.

    It has all that was acknowledged before ``time``, when the cluster had ``revision``.
    ``mark`` tells its last ``entry`` from another one with the same index.
    """

    entry: int
    time: datetime
    revision: int
    mark: str = NO_MARK

    @property
    def record(self) -> RevisionTime:
        return RevisionTime(self.time, self.revision)


def mark_of(entry: WalEntry) -> str:
    """Too short to tell anything of the entry's content."""
    return hashlib.sha256(entry.term.to_bytes(8) + entry.data).hexdigest()[:8]


@dataclass(frozen=True, order=True)
class ArchiveFile:
    """A segment with the entries from ``first`` to ``end``, or a bundle of segments.

    A segment of a quiet cluster has no entry: its ``first`` comes after its ``end``.
    """

    cluster_id: str
    first: int
    end: WalPosition
    kind: str
    size: int = 0

    @property
    def name(self) -> str:
        end = self.end
        return (
            f"{self.cluster_id}-{self.first:012}-{end.entry:012}"
            f"-{end.time:%Y%m%dT%H%M%SZ}-r{end.revision}-{end.mark}.{self.kind}"
        )

    @property
    def path(self) -> str:
        return f"{ARCHIVE_DIR}/{self.name}"

    def matches(self, entries: Sequence[WalEntry]) -> bool:
        """Whether these are the entries of the segment with this name."""
        indexes = [entry.index for entry in entries]
        if len(indexes) != self.end.entry - self.first + 1:
            return False
        return indexes == [*range(self.first, self.end.entry + 1)] and all(
            self.end.mark in (NO_MARK, mark_of(last)) for last in entries[-1:]
        )

    @classmethod
    def parse(cls, name: str, size: int) -> ArchiveFile | None:
        """None for a file that somebody else has put there."""
        match = NAME.fullmatch(name)
        if not match:
            return None
        with suppress(ValueError):
            time = datetime.fromisoformat(match["time"])
            end = WalPosition(
                int(match["last"]), time, int(match["revision"]), match["mark"]
            )
            file = cls(match["cluster"], int(match["first"]), end, match["kind"], size)
            return file if file.name == name else None
        return None


def hour_of(time: datetime) -> datetime:
    return time.replace(minute=0, second=0)


def parse_listing(listing: Mapping[str, int]) -> list[ArchiveFile]:
    """By cluster, and then in the order of the WAL."""
    return sorted(filter(None, map(ArchiveFile.parse, listing, listing.values())))


def is_stopped(files: Iterable[ArchiveFile]) -> bool:
    """Whether the cluster has lost writes that are in these files of its WAL."""
    return any(file.kind == STOP for file in files)


def unfinished_paths(listing: Iterable[str], before: datetime) -> Iterator[str]:
    """The paths of files that a killed run has begun, whose time is ``before`` this."""
    for name in listing:
        file = ArchiveFile.parse(name.rsplit(".", 2)[0], 0)
        if file and name.endswith(".part") and file.end.time < before:
            yield f"{ARCHIVE_DIR}/{name}"


@dataclass(frozen=True)
class WalRange:
    """Files of one timeline that follow each other without a gap. They may overlap.

    ``bases``: the backups from which they lead on, the oldest first.
    """

    files: Sequence[ArchiveFile]
    end: WalPosition
    bases: Sequence[Manifest]

    @property
    def first(self) -> int:
        return self.files[0].first

    @property
    def start(self) -> WalPosition | None:
        """The first time that it has: that of its first backup, unless the archive
        shows that this is dated too late."""
        if not self.bases:
            return None
        base = end_of(self.bases[0])
        later = (file.end for file in self.files if file.end.revision > base.revision)
        return min(base, next(later, base), key=attrgetter("time"))

    def size_until(self, backup: Manifest) -> int:
        """The bytes of the files that begin before a backup."""
        return self._cumulative_sizes[
            bisect(self.files, entry_of(backup), key=attrgetter("first"))
        ]

    @cached_property
    def _cumulative_sizes(self) -> list[int]:
        return [0, *accumulate(file.size for file in self.files)]


def entry_of(backup: Manifest) -> int:
    """-1 if it is not known, as for a backup of an earlier release."""
    return -1 if backup.entry is None or backup.purpose != "backup" else backup.entry


def end_of(backup: Manifest) -> WalPosition:
    return WalPosition(entry_of(backup), backup.taken, backup.revision)


def furthest(ends: Collection[WalPosition]) -> WalPosition:
    """The first of these ends of one timeline that has all writes of the others.

    Users and leases change without a new revision, so then the entry decides. Only for
    an older backup, which does not tell its entry, the date has to.
    """
    revision = max(end.revision for end in ends)
    last = [end for end in ends if end.revision == revision]
    if all(end.entry >= 0 for end in last):
        return max(last)
    return max(last, key=attrgetter("time"))


def ranges_of(
    files: Iterable[ArchiveFile], backups: Iterable[Manifest]
) -> list[WalRange]:
    """Those of one timeline, in the order of the WAL. An empty file is a gap."""
    by_entry = sorted(backups, key=lambda backup: (entry_of(backup), backup.taken))
    ranges = []
    for chain in _contiguous_runs(sorted(file for file in files if file.size)):
        end = max(file.end for file in chain)
        first = bisect_left(by_entry, chain[0].first - 1, key=entry_of)
        last = bisect(by_entry, end.entry, key=entry_of)
        bases = [
            backup
            for backup in by_entry[first:last]
            if backup.revision < end.revision or backup.taken <= end.time
        ]
        ranges.append(WalRange(chain, end, bases))
    return ranges


def _contiguous_runs(files: Iterable[ArchiveFile]) -> Iterator[list[ArchiveFile]]:
    chain: list[ArchiveFile] = []
    last = 0
    for file in files:
        if chain and file.first > last + 1:
            yield chain
            chain = []
        chain.append(file)
        last = max(last, file.end.entry)
    if chain:
        yield chain
