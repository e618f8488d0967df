"""What the lab keeps on this machine for the next time: base images, etcd archives,
lists of packages."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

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
def locked_dir(directory: Path, timeout: float, holder: str) -> Iterator[None]:
    """Make ``directory`` for its owner alone, and lock it as ``file_lock`` does."""
    directory.mkdir(parents=True, exist_ok=True)
    # or users of this machine could run set-uid programs of an image or a host
    directory.chmod(0o700)
    with file_lock(directory / "lock", timeout, holder):
        yield


def create_once(
    path: Path, timeout: float, what: str, create: Callable[[Path], Path]
) -> Path:
    """Return ``path``. If it does not exist, one process makes it, and the others wait
    for up to so many ``timeout``.

    ``create`` gets an empty folder for its work, and returns what becomes ``path``, when
    that is complete and on the disk.
    """
    if path.exists():
        return path
    directory = path.parent
    with locked_dir(directory, timeout, f"another run has been making {what}"):
        if path.exists():
            return path
        for unfinished in directory.glob("making-*"):  # left by a killed run
            overlay.remove(unfinished)
        work = Path(tempfile.mkdtemp(prefix="making-", dir=directory))
        try:
            create(work).rename(path)
        finally:
            overlay.remove(work)
    return path
