"""Find gaps in the WAL archive, so that they can be filled from the hosts.

Segments go missing if they are deleted, or if the store's disk was not mounted when
they were written. A host can supply the entries only while its WAL still has them.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

from etcdops.formats.etcd.releases import saves_index_too_early
from etcdops.recovery.store.archive.file_names import (
    ArchiveFile,
    WalPosition,
    end_of,
    entry_of,
    ranges_of,
)
from etcdops.recovery.store.manifest import Manifest


class ArchiveGap(NamedTuple):
    """The entries after ``end`` and before the file ``later`` are missing."""

    end: WalPosition
    later: ArchiveFile


def gaps_in(
    files: Sequence[ArchiveFile], backups: Sequence[Manifest]
) -> Iterator[ArchiveGap]:
    """Yield the gaps in the archive ``files`` of one timeline.

    Retention deletes the oldest files, so the entries before the first file count as a
    gap only if no backup connects to the first contiguous range.
    """
    ranges = ranges_of(files, backups)
    if ranges and not ranges[0].bases:
        first = ranges[0].files[0]
        before = [
            start_position(backup)
            for backup in backups
            if 0 <= entry_of(backup) < first.first - 1
        ]
        if before:
            yield ArchiveGap(max(before), first)
    for earlier, later in pairwise(ranges):
        yield ArchiveGap(earlier.end, later.files[0])


def start_position(backup: Manifest) -> WalPosition:
    """Return the position after which the archive must continue from ``backup``."""
    end = end_of(backup)
    # The backup may not include its last entry, so archive that entry too.
    if saves_index_too_early(backup.etcd_version):
        return replace(end, entry=end.entry - 1)
    return end
