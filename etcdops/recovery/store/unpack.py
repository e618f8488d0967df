"""Extract a snapshot from a gzip, tar, tar.gz or zip file.

k3s and RKE2 create zip files that contain only the snapshot. RKE adds its state file,
and stores both with directory paths. The snapshot is therefore recognized by its
content, and names in an archive are never used as paths.
"""

import gzip
import shutil
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BufferedIOBase
from pathlib import Path
from typing import Any, cast

from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.errors import DamagedData, OpsError
from etcdops.formats.etcd_files.bbolt import NotADatabase
from etcdops.output import KIB, format_size

GZIP_MAGIC = b"\x1f\x8b"
ZIP_MAGIC = b"PK\x03\x04"
TAR_MAGIC = b"ustar"
TAR_MAGIC_OFFSET = 257  # bytes
BBOLT_MAGIC = bytes.fromhex("edda0ced")
BBOLT_MAGIC_OFFSET = 16
USABLE_SPACE_FRACTION = 0.9  # leave some free space for other programs
# In bytes. Keep this small, because the libraries discard the chunk in which they
# detect a checksum error.
CHUNK = 64 * KIB
MAX_HEADER = 256 * KIB  # for the long name or extended header of a tar member
# bzip2 and LZMA are excluded because zipfile cannot limit their memory use.
ZIP_METHODS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
# What the libraries raise for damaged input. RuntimeError indicates a password or an
# unknown compression method.
DECOMPRESSION_ERRORS = (
    EOFError,
    LookupError,
    OverflowError,
    RuntimeError,
    ValueError,
    gzip.BadGzipFile,
    tarfile.TarError,
    zipfile.BadZipFile,
    zlib.error,
)


class _LimitedHeader(tarfile.TarInfo):
    def _proc_member(self, archive: tarfile.TarFile) -> Any:
        """Reject huge names and extended headers, which tarfile reads into memory."""
        if self.type in b"KLXgx" and self.size > MAX_HEADER:
            raise tarfile.ReadError(
                f"a tar header is too large ({format_size(self.size)})"
            )
        return super()._proc_member(archive)  # type: ignore[misc]


def is_compressed(path: Path) -> bool:
    """Return whether ``path`` is a gzip, zip or tar file, even an uncompressed tar."""
    header = _first_bytes(path)
    return header.startswith((GZIP_MAGIC, ZIP_MAGIC)) or _is_tar(header)


def may_be_snapshot(path: Path) -> bool:
    """Return whether ``path`` is a database or an archive that may contain one."""
    return is_compressed(path) or _is_database(_first_bytes(path))


def unpack(compressed: Path, target: Path) -> None:
    """Extract the only database in ``compressed`` to the new file ``target``."""
    names = []

    def target_of(name: str, header: bytes) -> Path | None:
        if not _is_database(header):
            return None
        names.append(name)
        return target if len(names) == 1 else None

    extract(compressed, target.parent, target_of)
    if not names:
        raise NotADatabase(
            f"{compressed}: contains no etcd database", hint=DamagedData.HINT
        )
    if len(names) > 1:
        raise OpsError(
            f"{compressed}: contains {len(names)} databases, including {names[0]!r}",
            hint="extract it yourself, and pass the database that you want",
        )


def names_in(compressed: Path) -> Iterator[str]:
    with _decompression_errors(compressed, "read"):
        for name, _ in _files_in(compressed):
            yield name


def extract(
    compressed: Path,
    directory: Path,
    target_of: Callable[[str, bytes], Path | None],
    on_hard_link: Callable[[str, str], object] | None = None,
) -> None:
    """Extract selected files from ``compressed``.

    ``target_of`` receives the name and the first bytes of each file. It returns the new
    path in ``directory`` to write the file to, or None to skip it.

    A tar file stores hard-linked content only once, under its first name. Each further
    name is passed to ``on_hard_link`` instead, followed by that first name.
    """
    with _decompression_errors(compressed, f"decompressed into {directory}"):
        for name, stream in _files_in(compressed, on_hard_link):
            header = stream.read(BBOLT_MAGIC_OFFSET + len(BBOLT_MAGIC))
            if target := target_of(name, header):
                _copy(header, stream, compressed, target)


@contextmanager
def _decompression_errors(compressed: Path, action: str) -> Iterator[None]:
    with file_errors(compressed, action):
        try:
            yield
        except DECOMPRESSION_ERRORS as error:
            raise DamagedData(
                f"{compressed}: could not decompress: {error}",
                hint="copy it again, or decompress it yourself",
            ) from None


def _files_in(
    compressed: Path, on_hard_link: Callable[[str, str], object] | None = None
) -> Iterator[tuple[str, BufferedIOBase]]:
    """Yield the name and a stream for each file in ``compressed``."""
    header = _first_bytes(compressed)
    if header.startswith(ZIP_MAGIC):
        yield from _files_in_zip(compressed)
        return
    is_gzip = header.startswith(GZIP_MAGIC)
    with gzip.open(compressed) if is_gzip else compressed.open("rb") as stream:
        is_tar = _is_tar(stream.read(TAR_MAGIC_OFFSET + len(TAR_MAGIC)))
        stream.seek(0)
        if not is_tar:
            yield compressed.stem, stream
            return
        with tarfile.open(fileobj=stream, mode="r|", tarinfo=_LimitedHeader) as tar:
            while member := tar.next():
                tar.members.clear()  # type: ignore[attr-defined]  # bound memory use
                if member.isfile() and (file := tar.extractfile(member)):
                    yield member.name, cast(BufferedIOBase, file)
                elif member.islnk() and on_hard_link:
                    on_hard_link(member.name, member.linkname)
        # Read to the end, where gzip stores what may be the only checksum.
        while stream.read(CHUNK):
            pass


def _files_in_zip(compressed: Path) -> Iterator[tuple[str, BufferedIOBase]]:
    with zipfile.ZipFile(compressed) as archive:
        for entry in archive.infolist():
            if entry.compress_type not in ZIP_METHODS:
                raise zipfile.BadZipFile(
                    "it uses a compression method other than deflate"
                )
            with archive.open(entry) as content:
                yield entry.filename, cast(BufferedIOBase, content)


def _copy(header: bytes, rest: BufferedIOBase, compressed: Path, target: Path) -> None:
    """Write ``header`` and ``rest`` to ``target``, without filling the disk.

    Count the bytes as they are written, since an archive can misstate a file's size.
    """
    space = int(shutil.disk_usage(target.parent).free * USABLE_SPACE_FRACTION)
    with create_private(target) as file:
        size = file.write(header)
        while chunk := rest.read1(CHUNK):
            size += len(chunk)
            if size > space:
                raise OpsError(
                    f"{compressed}: decompresses to more than the {format_size(space)}"
                    f" available in {target.parent.parent}",
                    hint="free up space there, or decompress it on another disk",
                )
            file.write(chunk)


def _first_bytes(path: Path) -> bytes:
    return next(read_chunks(path, TAR_MAGIC_OFFSET + len(TAR_MAGIC)), b"")


def _is_tar(header: bytes) -> bool:
    return header.startswith(TAR_MAGIC, TAR_MAGIC_OFFSET)


def _is_database(header: bytes) -> bool:
    return header.startswith(BBOLT_MAGIC, BBOLT_MAGIC_OFFSET)
