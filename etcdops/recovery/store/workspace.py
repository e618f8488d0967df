"""Manage workspaces: private temporary directories in which runs prepare snapshots.

A run holds a lock on its workspace. An unlocked workspace was left by a killed run, and
the next run deletes it.
"""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import file_errors
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.recovery.store.hung_directory import HungDirectory, require_response
from etcdops.tolerated import report_tolerated, tolerate

WORKSPACE_PREFIX = ".work-"
LOCK_TIMEOUT = 60.0  # seconds; another run may be copying its backup to this disk

PROJECT_WORK_DIR = ".etcdops/work"

_in_use: set[Path] = set()  # the workspaces of this process


def workspace_for(config: Config) -> AbstractContextManager[Path]:
    """Return a context manager that creates a workspace in the configured location.

    It is normally in backup.dir, since it may need as much space as a backup. If
    backups are encrypted, that directory may be shared or synced, so unencrypted
    snapshots are kept in the project directory instead.
    """
    directory = config.resolve(config.backup.dir)
    if config.backup.age:
        # A run that was killed before backup.age was set may have left an unencrypted
        # snapshot. The cleanup is best-effort.
        with tolerate(OSError, HungDirectory):
            require_response(directory)
            _delete_unused(directory)
        directory = config.resolve(PROJECT_WORK_DIR)
    require_response(directory)
    return workspace(directory)


@contextmanager
def workspace_with_fallback(config: Config) -> Iterator[Path]:
    """Create a workspace like ``workspace_for``, or else in the project directory.

    Fall back if backup.dir is unavailable, hung or read-only, or has less free space,
    because none of that should prevent a restore.
    """
    directory = config.resolve(config.backup.dir)
    project_work_dir = config.resolve(PROJECT_WORK_DIR)
    with ExitStack() as stack:
        try:
            require_response(directory)
            directory.stat()  # only a backup may create it
            work = stack.enter_context(workspace_for(config))
        except (OpsError, OSError) as error:
            report_tolerated(error)
            work = stack.enter_context(workspace(project_work_dir))
        with tolerate(OpsError, OSError):  # keep the first workspace if this fails
            if _has_more_space(config.resolve("."), work):
                work = stack.enter_context(workspace(project_work_dir))
        yield work


def _has_more_space(directory: Path, other: Path) -> bool:
    is_same_disk = directory.stat().st_dev == other.stat().st_dev
    return not is_same_disk and (
        shutil.disk_usage(directory).free > shutil.disk_usage(other).free
    )


@contextmanager
def workspace(directory: Path) -> Iterator[Path]:
    """Create a workspace in ``directory``, and delete it on exit.

    First delete any workspaces that killed runs left there.
    """
    atomic_file.create_secret_dir(directory, needs_chmod=False)
    _delete_unused(directory)
    with ExitStack() as lock:
        path = _create_locked_dir(directory, lock)
        _in_use.add(path)
        try:
            yield path
        finally:
            shutil.rmtree(path, ignore_errors=True)
            _in_use.discard(path)
            # Otherwise, a power cut could bring unencrypted snapshots back.
            with suppress(OSError):
                atomic_file.sync(directory)


def delete_own_workspaces() -> None:
    """Delete this process's workspaces, before exiting with a backup still running."""
    for path in list(_in_use):
        shutil.rmtree(path, ignore_errors=True)


def _delete_unused(directory: Path) -> None:
    for old in directory.glob(f"{WORKSPACE_PREFIX}*"):
        # Skip any workspace that is locked, since its run is still alive.
        with tolerate(OpsError), atomic_file.locked(old, 0):
            shutil.rmtree(old, ignore_errors=True)


def _create_locked_dir(directory: Path, lock: ExitStack) -> Path:
    """Create a private directory in ``directory``, locked until ``lock`` is closed.

    Before it is locked, another run may mistake it for an abandoned workspace and
    delete it. In that case, retry with a new one.
    """
    while True:
        with file_errors(directory):
            path = Path(tempfile.mkdtemp(prefix=WORKSPACE_PREFIX, dir=directory))
        try:
            lock.enter_context(atomic_file.locked(path, LOCK_TIMEOUT))
        except OpsError:
            if local_files.exists(path):
                path.rmdir()
                raise
        if local_files.exists(path):
            return path
