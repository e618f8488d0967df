"""The private folder in which each run prepares its snapshots."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import file_errors
from etcdops.config.settings import Config
from etcdops.errors import OpsError

WORKSPACE_PREFIX = ".work-"
LOCK_TIMEOUT = 60.0  # seconds; another run may be copying its backup to this disk

PROJECT_WORK_DIR = ".etcdops/work"

_in_use: set[Path] = set()  # the workspaces of this process


def workspace_for(config: Config) -> AbstractContextManager[Path]:
    """The workspace of a run: on the disk of the backups, because it may need as much
    space as they do.

    If backups are encrypted, others may read that disk, or it is a synced folder. Then
    it is beside config.yaml.
    """
    directory = config.resolve(config.backup.dir)
    if config.backup.age:
        # a plain snapshot of a run that was killed before backup.age was set
        with suppress(OSError):
            _delete_unused(directory)
        directory = config.resolve(PROJECT_WORK_DIR)
    return workspace(directory)


@contextmanager
def workspace_with_fallback(config: Config) -> Iterator[Path]:
    """``workspace_for``, or one beside config.yaml if the disk of the backups is away,
    read-only or fuller. None of that may stop a restore."""
    project_work_dir = config.resolve(PROJECT_WORK_DIR)
    with ExitStack() as stack:
        try:
            config.resolve(config.backup.dir).stat()  # only a backup may create it
            work = stack.enter_context(workspace_for(config))
        except (OpsError, OSError):
            work = stack.enter_context(workspace(project_work_dir))
        with suppress(OpsError, OSError):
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
    """A private folder in ``directory`` for one run, deleted afterwards.

    Those of killed runs are deleted now.
    """
    atomic_file.create_secret_dir(directory)
    _delete_unused(directory)
    with ExitStack() as lock:
        path = _create_locked_dir(directory, lock)
        _in_use.add(path)
        try:
            yield path
        finally:
            shutil.rmtree(path, ignore_errors=True)
            _in_use.discard(path)


def delete_own_workspaces() -> None:
    """For a process that ends while another of its threads is making a backup."""
    for path in list(_in_use):
        shutil.rmtree(path, ignore_errors=True)


def _delete_unused(directory: Path) -> None:
    for old in directory.glob(f"{WORKSPACE_PREFIX}*"):
        # a run that is alive holds the lock
        with suppress(OpsError), atomic_file.locked(old, 0):
            shutil.rmtree(old, ignore_errors=True)


def _create_locked_dir(directory: Path, lock: ExitStack) -> Path:
    """A new private folder in ``directory``, locked until ``lock`` is closed.

    Until it is locked, another run may take it for one of a killed run and delete it.
    Then the next one is tried.
    """
    while True:
        with file_errors(directory):
            path = Path(tempfile.mkdtemp(prefix=WORKSPACE_PREFIX, dir=directory))
        try:
            lock.enter_context(atomic_file.locked(path, LOCK_TIMEOUT))
        except OpsError:
            if path.exists():
                path.rmdir()
                raise
        if path.exists():
            return path
