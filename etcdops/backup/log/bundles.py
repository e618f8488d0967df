"""Replaces the pieces of each hour by few tar files, so that the store stays quick to
list. The pieces go in as they are, so this needs no secret key."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby

from etcdops.backup.log.file_names import BUNDLE, FOLDER, STOP, StoredFile, Stretch
from etcdops.backup.stores.store import Store
from etcdops.errors import OpsError
from etcdops.output import MIB

BUNDLE_SIZE = 16 * MIB  # bytes, which are in memory at once


def bundle_pieces(store: Store, stretch: Stretch) -> None:
    """A run that is killed leaves pieces beside their bundle, which does no harm."""
    for files in to_bundle(stretch):
        try:
            _bundle(store, files)
        except OpsError:
            if {file.name for file in files} <= store.files(FOLDER).keys():
                raise
            return  # another run does the same


def _bundle(store: Store, files: Sequence[StoredFile]) -> None:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as bundle:
        for file in files:
            piece = b"".join(store.read(file.path))
            member = tarfile.TarInfo(file.name)
            member.size = len(piece)
            bundle.addfile(member, io.BytesIO(piece))
    end = max(file.end for file in files)
    store.put(replace(files[0], end=end, kind=BUNDLE).path, content.getvalue())
    for file in files:
        store.delete(file.path)


def to_bundle(stretch: Stretch) -> Iterator[Sequence[StoredFile]]:
    """The pieces of each bundle to make, of the hours that are over."""
    present = _hour_of(stretch.end.time)
    pieces = [file for file in stretch.files if file.kind not in (BUNDLE, STOP)]
    for hour, of_hour in groupby(pieces, key=lambda file: _hour_of(file.end.time)):
        if hour < present:
            yield from (files for files in _up_to_size(of_hour) if len(files) > 1)


def _up_to_size(pieces: Iterable[StoredFile]) -> Iterator[list[StoredFile]]:
    files: list[StoredFile] = []
    size = last = 0
    for piece in pieces:
        # where a bundle has the entries in between, the pieces have a gap
        if files and (size + piece.size > BUNDLE_SIZE or piece.first > last + 1):
            yield files
            files = []
            size = last = 0
        files.append(piece)
        size += piece.size
        last = max(last, piece.end.entry)
    yield files


def _hour_of(time: datetime) -> datetime:
    return time.replace(minute=0, second=0)


def pieces_in(file: StoredFile, content: bytes) -> Iterator[tuple[str, bytes]]:
    """The name and the content of each piece in a bundle."""
    try:
        with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as bundle:
            for member in bundle:
                if stream := bundle.extractfile(member):
                    yield member.name, stream.read()
    except tarfile.TarError as error:
        raise OpsError(f"{file.name}: is damaged: {error}") from None
