"""Validate and write a snapshot file that the user has requested, as with --to.

The file is created atomically, only its owner can read it, and Git ignores it.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from etcdops import atomic_file, gitignore, local_files
from etcdops.errors import UsageError
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import temporary_dir
from etcdops.remote.runs.run import Run


def new_snapshot_path(to: str) -> Path:
    """Return the --to path, or raise ``UsageError`` if it cannot be a new file."""
    from etcdops.recovery.data_dir.source import parse_path_argument  # slow to import

    target = parse_path_argument(to, "--to")
    hint = "pass the path of a new file to --to"
    require_new_file(target, hint)
    if to == "-" or to.endswith("/"):
        raise UsageError(f"{to} is not a file name", hint=hint)
    gitignore.add(target)
    return target


def backup_copy_path(run: Run, name: str) -> Path:
    """Return the path to write for ``backup FILE``.

    If ``name`` is a directory, generate a file name in it. A name that ends with a
    slash or has no suffix is treated as a directory, and created if necessary. Raise
    ``UsageError`` if the file exists or its parent directory does not.
    """
    if "://" in name:
        raise UsageError(
            f"{name} is not a local file",
            hint="to store all backups in a bucket: `inv config backup.s3.bucket NAME`",
        )
    path = Path(name)
    with atomic_file.file_errors(path):
        if name.endswith("/") or not path.suffix:
            path.mkdir(mode=0o700, exist_ok=True)
            atomic_file.sync(path.parent)
        if local_files.is_dir(path):
            path /= f"{run.config.cluster.name}-{run.now():%Y%m%dT%H%M%SZ}.db"
        if run.config.backup.age:  # use the suffixes of the encrypted file in the store
            stem = path.name.removesuffix(".age")
            if run.config.backup.compress and not stem.endswith(".gz"):
                stem += ".gz"
            path = path.with_name(f"{stem}.age")
        require_new_file(path, "choose a different file name")
    gitignore.add(path)
    return path


def require_new_file(path: Path, hint_if_exists: str) -> None:
    """Raise ``UsageError`` if ``path`` exists or its parent directory does not."""
    if os.path.lexists(path):
        raise UsageError(f"{path} already exists", hint=hint_if_exists)
    if not local_files.is_dir(path.parent):
        hint = "create this directory first"
        raise UsageError(f"{path.parent} does not exist", hint=hint)


def write_copy(snapshot: Snapshot, target: Path) -> None:
    with temporary_dir(target.parent) as work:
        copy = work / target.name
        with atomic_file.file_errors(target):
            shutil.copyfile(snapshot.path, copy)
        verify_and_move(copy, target, raw=snapshot.info.raw)


def verify_and_move(path: Path, target: Path, *, raw: bool = False) -> None:
    """Verify the snapshot at ``path``, and move it to ``target``.

    Pass ``raw`` for a database file that has no trailing SHA-256.
    """
    verify_snapshot(path, raw=raw)
    with atomic_file.file_errors(target), path.open("rb") as file:
        with suppress(OSError):  # a share may reject this, and has its own permissions
            path.chmod(0o600)
        atomic_file.sync_file(file)
    atomic_file.move(path, target)
