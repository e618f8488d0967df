"""Combine each hour's segments into a few tar files, so that listings stay fast.

Segments are added unchanged, so bundling does not need the decryption key.
"""

import io
import tarfile
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain, groupby

from etcdops.errors import OpsError
from etcdops.output import MIB
from etcdops.recovery.store.archive.file_names import (
    ARCHIVE_DIR,
    BUNDLE,
    STOP,
    ArchiveFile,
    WalRange,
    hour_of,
)
from etcdops.recovery.store.archive.segments import MAX_SIZE
from etcdops.recovery.store.store import ReadAhead, Store

BUNDLE_SIZE = 16 * MIB  # a bundle is built in memory


def bundle_segments(store: Store, *wals: WalRange) -> None:
    """Bundle the segments of completed hours, and delete the bundled segments.

    All bundles are written before any segment is deleted, so a store that refuses
    deletions receives each bundle only once. A segment that remains next to its bundle
    is harmless, and a later run deletes it.
    """
    bundled: list[ArchiveFile] = []
    for files in chain(*map(plan_bundles, wals)):
        with _ignore_concurrent_deletion(store, files):
            _write_bundle(store, files)
            bundled += files
    # Delete the older segments first, because their object locks expire first.
    for bundle, files in chain(*map(already_bundled_segments, wals)):
        with _ignore_concurrent_deletion(store, [bundle, *files]):
            _delete_copies(store, bundle, files)
    store.delete(*(file.path for file in bundled))


@contextmanager
def _ignore_concurrent_deletion(
    store: Store, files: Sequence[ArchiveFile]
) -> Iterator[None]:
    """Suppress an error if another run has deleted one of ``files``."""
    try:
        yield
    except OpsError:
        if {file.name for file in files} <= store.files(ARCHIVE_DIR).keys():
            raise


def _delete_copies(
    store: Store, bundle: ArchiveFile, files: Sequence[ArchiveFile]
) -> None:
    """Delete the segments of which the bundle has an identical copy."""
    reader = read_ahead(store, [bundle, *files])
    contained = dict(segments_in(bundle, read_archive_file(reader, bundle)))
    copies = [
        file.path
        for file in files
        if file.name in contained
        and read_archive_file(reader, file) == contained[file.name]
    ]
    store.delete(*copies)


def _write_bundle(store: Store, files: Sequence[ArchiveFile]) -> None:
    content = io.BytesIO()
    reader = read_ahead(store, files)
    with tarfile.open(fileobj=content, mode="w") as bundle:
        for file in files:
            segment = read_archive_file(reader, file)
            member = tarfile.TarInfo(file.name)
            member.size = len(segment)
            bundle.addfile(member, io.BytesIO(segment))
    end = max(file.end for file in files)
    store.put(replace(files[0], end=end, kind=BUNDLE).path, content.getvalue())


def already_bundled_segments(
    wal: WalRange,
) -> list[tuple[ArchiveFile, list[ArchiveFile]]]:
    """Pair each bundle with the leftover segments that it covers, if there are any."""
    by_hour = defaultdict(list)
    for segment in _segments_of(wal):
        by_hour[hour_of(segment.end.time)].append(segment)
    pairs = []
    for bundle in (file for file in wal.files if file.kind == BUNDLE):
        contained = [
            segment
            for segment in by_hour[hour_of(bundle.end.time)]
            if bundle.first <= segment.first and segment.end <= bundle.end
        ]
        if contained:
            pairs.append((bundle, contained))
    return pairs


def _segments_of(wal: WalRange) -> list[ArchiveFile]:
    return [file for file in wal.files if file.kind not in (BUNDLE, STOP)]


def plan_bundles(wal: WalRange) -> Iterator[Sequence[ArchiveFile]]:
    """Yield the segments of each bundle to create, for completed hours only."""
    current_hour = hour_of(wal.end.time)
    bundled = {file for _, files in already_bundled_segments(wal) for file in files}
    segments = [file for file in _segments_of(wal) if file not in bundled]
    for hour, hour_segments in groupby(
        segments, key=lambda file: hour_of(file.end.time)
    ):
        if hour < current_hour:
            yield from (
                files for files in _split_by_size(hour_segments) if len(files) > 1
            )


def _split_by_size(segments: Iterable[ArchiveFile]) -> Iterator[list[ArchiveFile]]:
    files: list[ArchiveFile] = []
    size = last = 0
    for segment in segments:
        # The segments have a gap where an existing bundle holds the entries between.
        if files and (size + segment.size > BUNDLE_SIZE or segment.first > last + 1):
            yield files
            files = []
            size = last = 0
        files.append(segment)
        size += segment.size
        last = max(last, segment.end.entry)
    yield files


def read_ahead(store: Store, files: Iterable[ArchiveFile]) -> ReadAhead:
    return ReadAhead(store, {file.path: file.size for file in files})


def read_archive_file(reader: ReadAhead, file: ArchiveFile) -> bytes:
    if file.size > MAX_SIZE:
        raise OpsError(f"{file.name}: is damaged: it is too large for the WAL archive")
    return reader.read(file.path)


def segments_in(file: ArchiveFile, content: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each segment in a bundle."""
    try:
        with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as bundle:
            for member in bundle:
                if stream := bundle.extractfile(member):
                    yield member.name, stream.read()
    except (tarfile.TarError, LookupError, OverflowError, ValueError) as error:
        raise OpsError(f"{file.name}: is damaged: {error}") from None
