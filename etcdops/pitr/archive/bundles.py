"""Replaces the segments of each hour by few tar files, so that the store stays quick to
list. The segments go in as they are, so this needs no secret key."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby

from etcdops.backup.stores.store import Store
from etcdops.errors import OpsError
from etcdops.output import MIB
from etcdops.pitr.archive.file_names import BUNDLE, FOLDER, STOP, ArchiveFile, WalRange
from etcdops.pitr.archive.segments import MAX_SIZE

BUNDLE_SIZE = 16 * MIB  # bytes, which are in memory at once


def bundle_segments(store: Store, wal: WalRange) -> None:
    """A run that is killed leaves segments beside their bundle, which does no harm."""
    for files in to_bundle(wal):
        try:
            _bundle(store, files)
        except OpsError:
            if {file.name for file in files} <= store.files(FOLDER).keys():
                raise
            return  # another run does the same


def _bundle(store: Store, files: Sequence[ArchiveFile]) -> None:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as bundle:
        for file in files:
            segment = read_whole(store, file)
            member = tarfile.TarInfo(file.name)
            member.size = len(segment)
            bundle.addfile(member, io.BytesIO(segment))
    end = max(file.end for file in files)
    store.put(replace(files[0], end=end, kind=BUNDLE).path, content.getvalue())
    for file in files:
        store.delete(file.path)


def to_bundle(wal: WalRange) -> Iterator[Sequence[ArchiveFile]]:
    """The segments of each bundle to make, of the hours that are over."""
    present = _hour_of(wal.end.time)
    segments = [file for file in wal.files if file.kind not in (BUNDLE, STOP)]
    for hour, of_hour in groupby(segments, key=lambda file: _hour_of(file.end.time)):
        if hour < present:
            yield from (files for files in _up_to_size(of_hour) if len(files) > 1)


def _up_to_size(segments: Iterable[ArchiveFile]) -> Iterator[list[ArchiveFile]]:
    files: list[ArchiveFile] = []
    size = last = 0
    for segment in segments:
        # where a bundle has the entries in between, the segments have a gap
        if files and (size + segment.size > BUNDLE_SIZE or segment.first > last + 1):
            yield files
            files = []
            size = last = 0
        files.append(segment)
        size += segment.size
        last = max(last, segment.end.entry)
    yield files


def _hour_of(time: datetime) -> datetime:
    return time.replace(minute=0, second=0)


def read_whole(store: Store, file: ArchiveFile) -> bytes:
    if file.size > MAX_SIZE:
        raise OpsError(f"{file.name}: is damaged: it is too large for a segment")
    return b"".join(store.read(file.path))


def segments_in(file: ArchiveFile, content: bytes) -> Iterator[tuple[str, bytes]]:
    """The name and the content of each segment in a bundle."""
    try:
        with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as bundle:
            for member in bundle:
                if stream := bundle.extractfile(member):
                    yield member.name, stream.read()
    except tarfile.TarError as error:
        raise OpsError(f"{file.name}: is damaged: {error}") from None
