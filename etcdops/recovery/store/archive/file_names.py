"""The file names in the WAL archive, and the ranges of WAL that they describe.

The names and sizes show where the WAL ends and where it has gaps, so finding that out
needs neither a download nor the decryption key.
"""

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
# An empty file that marks the end of a WAL that the cluster has lost. After a rollback
# to VM snapshots, the cluster reuses the same indexes and revisions for other writes.
STOP = "stop"
NO_MARK = "00000000"
NAME = re.compile(
    r"(?P<cluster>[0-9a-f]{1,16})-(?P<first>[0-9]{1,20})-(?P<last>[0-9]{1,20})"
    r"-(?P<time>[0-9]{8}T[0-9]{6}Z)-r(?P<revision>[0-9]{1,20})-(?P<mark>[0-9a-f]{8})"
    r"\.(?P<kind>gz|gz\.age|tar|stop)"
)


@dataclass(frozen=True, order=True)
class WalPosition:
    """The position at which a copy of the WAL ends.

    Attributes:
        entry: The index of the last entry.
        time: The copy has every write that was acknowledged before this time.
        revision: The cluster's revision at that time.
        mark: A short hash that distinguishes the last entry from a different entry with
            the same index.
    """

    entry: int
    time: datetime
    revision: int
    mark: str = NO_MARK

    @property
    def record(self) -> RevisionTime:
        return RevisionTime(self.time, self.revision)


def mark_of(entry: WalEntry) -> str:
    """Return a 32-bit hash of the entry's term and data."""
    return hashlib.sha256(entry.term.to_bytes(8) + entry.data).hexdigest()[:8]


@dataclass(frozen=True, order=True)
class ArchiveFile:
    """A segment with the entries from ``first`` to ``end``, or a bundle of segments.

    A segment from an idle cluster has no entries, so ``first`` comes after ``end``.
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

    @property
    def is_idle(self) -> bool:
        return self.end.entry < self.first

    def matches(self, entries: Sequence[WalEntry]) -> bool:
        """Return whether ``entries`` match this segment's name."""
        indexes = [entry.index for entry in entries]
        if len(indexes) != self.end.entry - self.first + 1:
            return False
        return indexes == [*range(self.first, self.end.entry + 1)] and all(
            self.end.mark in (NO_MARK, mark_of(last)) for last in entries[-1:]
        )

    @classmethod
    def parse(cls, name: str, size: int) -> ArchiveFile | None:
        """Parse a file name, or return None if it does not name an archive file."""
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
    """Return the archive files in a listing, sorted by cluster and WAL position."""
    return sorted(
        filter(None, map(ArchiveFile.parse, listing, listing.values(), strict=False))
    )


def is_stopped(files: Iterable[ArchiveFile]) -> bool:
    """Return whether the cluster has lost writes that these files contain."""
    return any(file.kind == STOP for file in files)


def unfinished_paths(listing: Iterable[str], before: datetime) -> Iterator[str]:
    """Yield the paths of partial uploads whose WAL ends earlier than ``before``."""
    for name in listing:
        file = ArchiveFile.parse(name.rsplit(".", 2)[0], 0)
        if file and name.endswith(".part") and file.end.time < before:
            yield f"{ARCHIVE_DIR}/{name}"


@dataclass(frozen=True)
class WalRange:
    """Consecutive files of one timeline, which may overlap but have no gap.

    ``bases`` are the backups onto which they can be replayed, oldest first.
    """

    files: Sequence[ArchiveFile]
    end: WalPosition
    bases: Sequence[Manifest]

    @property
    def first(self) -> int:
        return self.files[0].first

    @property
    def start(self) -> WalPosition | None:
        """The earliest restorable position, or None if the range has no base backup.

        That is the first backup, unless the archive shows that its date is too late.
        """
        if not self.bases:
            return None
        base = end_of(self.bases[0])
        later = (file.end for file in self.files if file.end.revision > base.revision)
        return min(base, next(later, base), key=attrgetter("time"))

    def size_until(self, backup: Manifest) -> int:
        """Return the size of the files that start at or before the backup's index."""
        return self._cumulative_sizes[
            bisect(self.files, entry_of(backup), key=attrgetter("first"))
        ]

    @cached_property
    def _cumulative_sizes(self) -> list[int]:
        return [0, *accumulate(file.size for file in self.files)]


def entry_of(backup: Manifest) -> int:
    """Return the backup's last WAL index, or -1 if it cannot serve as a base."""
    return -1 if backup.entry is None or backup.purpose != "backup" else backup.entry


def end_of(backup: Manifest) -> WalPosition:
    return WalPosition(entry_of(backup), backup.taken, backup.revision)


def furthest(ends: Collection[WalPosition]) -> WalPosition:
    """Return the position that includes the writes of all others on its timeline.

    Users and leases change without a new revision, so the index breaks ties. Scheduled
    backups do not record their index, and are compared by date instead.
    """
    revision = max(end.revision for end in ends)
    last = [end for end in ends if end.revision == revision]
    if all(end.entry >= 0 for end in last):
        return max(last)
    return max(last, key=attrgetter("time"))


def ranges_of(
    files: Iterable[ArchiveFile], backups: Iterable[Manifest]
) -> list[WalRange]:
    """Return the gapless ranges of one timeline's files, in WAL order.

    A zero-byte file is ignored, which may leave a gap.
    """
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
