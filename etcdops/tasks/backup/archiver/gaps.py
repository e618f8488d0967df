"""Finds the entries that the WAL archive lacks, while a host may still have them.

A store loses segments if somebody deletes them, or if its disk was not mounted when
they were written.
"""

from __future__ import annotations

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
    """Those of one timeline. What lies before its first file is a gap only if no backup
    leads into that: retention deletes from there."""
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
    """The end of the WAL archive from which it leads on after this backup."""
    end = end_of(backup)
    if saves_index_too_early(backup.etcd_version):  # so the archive needs that entry
        return replace(end, entry=end.entry - 1)
    return end
