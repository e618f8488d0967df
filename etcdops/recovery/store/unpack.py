"""Takes the snapshot out of a compressed file: gzip, tar.gz or zip.

k3s and RKE2 put the snapshot alone into a zip file. RKE adds its state file, and stores
both with their folders. So the snapshot is known by its content, and no name from an
archive is used as a path.
"""

from __future__ import annotations

import gzip
import shutil
import tarfile
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO, cast

from etcdops.atomic_file import CHUNK, create_private, file_errors, read_chunks
from etcdops.errors import DamagedData, OpsError
from etcdops.output import format_size

GZIP = b"\x1f\x8b"
ZIP = b"PK\x03\x04"
TAR = b"ustar"
TAR_AT = 257  # the byte at which it stands
BBOLT = bytes.fromhex("edda0ced")
BBOLT_AT = 16
USABLE = 0.9  # of the free space: other programs write to this disk, too
# what the libraries raise for damage; RuntimeError for a password or an unknown method
UNREADABLE = (
    EOFError,
    RuntimeError,
    UnicodeError,
    gzip.BadGzipFile,
    tarfile.TarError,
    zipfile.BadZipFile,
    zlib.error,
)


def is_compressed(path: Path) -> bool:
    return _first_bytes(path).startswith((GZIP, ZIP))


def may_be_snapshot(path: Path) -> bool:
    """Whether ``path`` is a database, or is compressed and may have one."""
    return is_compressed(path) or _is_database(_first_bytes(path))


def unpack(compressed: Path, target: Path) -> None:
    """Write the one database that ``compressed`` has to the new file ``target``."""
    names = []
    with file_errors(compressed, f"decompressed into {target.parent}"):
        try:
            for name, stream in _files_in(compressed):
                start = stream.read(BBOLT_AT + len(BBOLT))
                if not _is_database(start):
                    continue
                names.append(name)
                if len(names) == 1:
                    _copy(start, stream, compressed, target)
        except UNREADABLE as error:
            raise DamagedData(
                f"{compressed}: cannot be decompressed: {error}",
                hint="copy it again, or decompress it yourself",
            ) from None
    if not names:
        raise DamagedData(
            f"{compressed}: has no etcd database in it", hint=DamagedData.HINT
        )
    if len(names) > 1:
        raise OpsError(
            f"{compressed}: has {len(names)} databases in it, such as {names[0]!r}",
            hint="decompress it, and name the one that you want",
        )


def _files_in(compressed: Path) -> Iterator[tuple[str, IO[bytes]]]:
    """The name and the content of each file in ``compressed``."""
    if _first_bytes(compressed).startswith(ZIP):
        with zipfile.ZipFile(compressed) as archive:
            for entry in archive.infolist():
                with archive.open(entry) as content:
                    yield entry.filename, content
        return
    with gzip.open(compressed) as stream:
        is_tar = stream.read(TAR_AT + len(TAR)).endswith(TAR)
        stream.seek(0)
        if not is_tar:
            yield compressed.stem, cast(IO[bytes], stream)
            return
        with tarfile.open(fileobj=stream, mode="r|") as tar:
            for member in tar:
                if member.isfile() and (file := tar.extractfile(member)):
                    yield member.name, file


def _copy(start: bytes, rest: IO[bytes], compressed: Path, target: Path) -> None:
    """Write ``start`` and ``rest`` to ``target``, but do not fill its disk.

    The bytes are counted, because the size that a compressed file states may be false.
    """
    space = int(shutil.disk_usage(target.parent).free * USABLE)
    with create_private(target) as file:
        size = file.write(start)
        while chunk := rest.read(CHUNK):
            size += len(chunk)
            if size > space:
                raise OpsError(
                    f"{compressed}: decompressed, it takes more than the"
                    f" {format_size(space)} that {target.parent.parent} has free",
                    hint="free up space there, or decompress it on another disk",
                )
            file.write(chunk)


def _first_bytes(path: Path) -> bytes:
    return next(read_chunks(path, BBOLT_AT + len(BBOLT)), b"")


def _is_database(start: bytes) -> bool:
    return start.startswith(BBOLT, BBOLT_AT)
