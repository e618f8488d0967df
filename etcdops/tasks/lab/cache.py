"""The lab's cache of base images, etcd archives and package lists."""

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import file_lock
from etcdops.tasks.lab import overlay


def _cache_dir() -> Path:
    if os.geteuid() == 0:
        return Path("/var/cache/etcdops-lab")
    return Path(
        os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "etcdops-lab"
    )


CACHE = _cache_dir()


@contextmanager
def locked_dir(directory: Path, timeout: float, busy_message: str) -> Iterator[None]:
    """Create ``directory`` with mode 0700 and lock it.

    ``timeout`` and ``busy_message`` are passed to ``file_lock``.
    """
    directory.mkdir(parents=True, exist_ok=True)
    # Keep other local users from running the setuid binaries in an image or a host.
    directory.chmod(0o700)
    with file_lock(directory / "lock", timeout, busy_message):
        yield


def create_once(
    path: Path, timeout: float, what: str, create: Callable[[Path], Path]
) -> Path:
    """Return ``path``, creating it first if it does not exist.

    Only one process creates it, while the others wait.

    Args:
        timeout: How long to wait for another process, in seconds.
        what: Describes ``path`` in the timeout error, as in "the base image".
        create: Takes an empty work directory, and returns the file or directory to
            rename to ``path``. The result must be complete and synced to disk.
    """
    if local_files.exists(path):
        return path
    directory = path.parent
    busy_message = f"another run has been creating {what} for {timeout:.0f} s"
    with locked_dir(directory, timeout, busy_message):
        if local_files.exists(path):
            return path
        for unfinished in directory.glob("making-*"):  # left by a killed run
            overlay.remove(unfinished)
        work = Path(tempfile.mkdtemp(prefix="making-", dir=directory))
        try:
            create(work).rename(path)
        finally:
            overlay.remove(work)
    return path
