"""Opens the snapshot that `keys` and `get` read. A file needs no config.yaml."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from etcdops.atomic_file import file_errors, read_chunks
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd_files.bbolt import PAGE_SIZES
from etcdops.formats.etcd_files.verify import AGE, verify_snapshot
from etcdops.recovery.execution.latest import find_snapshot
from etcdops.recovery.repository.find import folder_error, open_backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.stored import Backup, LocalFile, parse_stored
from etcdops.recovery.store import unpack
from etcdops.remote.runs.run import Run


@contextmanager
def open_snapshot(run: Run, word: str) -> Iterator[Snapshot]:
    """The verified snapshot that ``word`` names: a file, a backup, or latest."""
    stored = parse_stored(word)
    if isinstance(stored, Backup) and not run.path.exists():
        stored = LocalFile(word, Path(word))  # there is no store
    if isinstance(stored, LocalFile) and not _first_bytes(stored).startswith(AGE):
        with _unchanged(stored.path), _unpacked(stored.path) as path:
            yield _verified(run, word, path)
        return
    with open_backups(run) as backups:
        snapshot = find_snapshot(backups, stored)
        run.ui.line(f"from {snapshot.name}")
        yield snapshot


def _first_bytes(file: LocalFile) -> bytes:
    if file.path.is_dir():
        raise folder_error(file.word, file.path)
    if file.path.exists() and not file.path.is_file():
        raise UsageError(
            f"{file.word} is a pipe or a device", hint="save the snapshot in a file"
        )
    return next(read_chunks(file.path, len(AGE)), b"")


def _verified(run: Run, name: str, path: Path) -> Snapshot:
    has_only_pages = path.stat().st_size % min(PAGE_SIZES) == 0
    info = verify_snapshot(path, raw=has_only_pages)
    if info.raw:
        run.ui.warn(
            f"{name} has no SHA-256 at its end, so a damaged value would not be noticed"
        )
    return Snapshot(name, path, info, None)


@contextmanager
def _unchanged(path: Path) -> Iterator[None]:
    """``OpsError`` if the file is written during the block. A running member reuses the
    pages of its database, so what was read may be wrong, or only seem to be damaged."""
    before = path.stat().st_mtime_ns
    try:
        yield
    finally:
        if path.exists() and path.stat().st_mtime_ns != before:
            raise OpsError(
                f"{path}: was changed while it was read",
                hint="if etcd runs on this file, read a copy of it, or a snapshot",
            )


@contextmanager
def _unpacked(path: Path) -> Iterator[Path]:
    """The database in ``path``. That of a compressed file is in a private folder."""
    if not unpack.is_compressed(path):
        yield path
        return
    with ExitStack() as cleanup:
        with file_errors(path, "decompressed into $TMPDIR"):
            folder = tempfile.TemporaryDirectory(prefix="etcdops-")
        database = Path(cleanup.enter_context(folder), "unpacked.db")
        unpack.unpack(path, database)
        try:
            yield database
        except OpsError as error:  # the user knows only the compressed file
            error.message = error.message.replace(str(database), str(path))
            raise
