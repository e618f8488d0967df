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

WORKSPACE = ".work-"
LOCK_TIMEOUT = 60.0  # seconds; another run may be copying its backup to this disk

BESIDE_CONFIG = ".etcdops/work"

_in_use: set[Path] = set()  # the workspaces of this process


def workspace_for(config: Config) -> AbstractContextManager[Path]:
    """The workspace of a run: on the disk of the backups, because it may need as much
    space as they do.

    If backups are encrypted, others may read that disk, or it is a synced folder. Then
    it is beside config.yaml.
    """
    folder = config.resolve(config.backup.dir)
    if config.backup.age:
        # a plain snapshot of a run that was killed before backup.age was set
        with suppress(OSError):
            _delete_unused(folder)
        folder = config.resolve(BESIDE_CONFIG)
    return workspace(folder)


@contextmanager
def roomiest_workspace(config: Config) -> Iterator[Path]:
    """``workspace_for``, or one beside config.yaml if the disk of the backups is away,
    read-only or fuller. None of that may stop a restore."""
    beside_config = config.resolve(BESIDE_CONFIG)
    with ExitStack() as stack:
        try:
            config.resolve(config.backup.dir).stat()  # only a backup may create it
            work = stack.enter_context(workspace_for(config))
        except (OpsError, OSError):
            work = stack.enter_context(workspace(beside_config))
        with suppress(OpsError, OSError):
            if _has_more_room(config.resolve("."), work):
                work = stack.enter_context(workspace(beside_config))
        yield work


def _has_more_room(folder: Path, other: Path) -> bool:
    is_same_disk = folder.stat().st_dev == other.stat().st_dev
    return not is_same_disk and (
        shutil.disk_usage(folder).free > shutil.disk_usage(other).free
    )


@contextmanager
def workspace(folder: Path) -> Iterator[Path]:
    """A private folder in ``folder`` for one run, deleted afterwards.

    Those of killed runs are deleted now.
    """
    atomic_file.secret_folder(folder)
    _delete_unused(folder)
    with ExitStack() as lock:
        own = _new_folder(folder, lock)
        _in_use.add(own)
        try:
            yield own
        finally:
            shutil.rmtree(own, ignore_errors=True)
            _in_use.discard(own)


def delete_own_workspaces() -> None:
    """For a process that ends while another of its threads is making a backup."""
    for own in list(_in_use):
        shutil.rmtree(own, ignore_errors=True)


def _delete_unused(folder: Path) -> None:
    for old in folder.glob(f"{WORKSPACE}*"):
        # a run that is alive holds the lock
        with suppress(OpsError), atomic_file.locked(old, 0):
            shutil.rmtree(old, ignore_errors=True)


def _new_folder(folder: Path, lock: ExitStack) -> Path:
    """A new private folder in ``folder``, locked until ``lock`` is closed.

    Until it is locked, another run may take it for one of a killed run and delete it.
    Then the next one is tried.
    """
    while True:
        with file_errors(folder):
            own = Path(tempfile.mkdtemp(prefix=WORKSPACE, dir=folder))
        try:
            lock.enter_context(atomic_file.locked(own, LOCK_TIMEOUT))
        except OpsError:
            if own.exists():
                own.rmdir()
                raise
        if own.exists():
            return own
