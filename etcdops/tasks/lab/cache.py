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


def _cache() -> Path:
    if os.geteuid() == 0:
        return Path("/var/cache/etcdops-lab")
    return Path(
        os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "etcdops-lab"
    )


CACHE = _cache()


@contextmanager
def locked_folder(folder: Path, seconds: float, holder: str) -> Iterator[None]:
    """Make ``folder`` for its owner alone, and lock it as ``file_lock`` does."""
    folder.mkdir(parents=True, exist_ok=True)
    # or users of this machine could run set-uid programs of an image or a host
    folder.chmod(0o700)
    with file_lock(folder / "lock", seconds, holder):
        yield


def make_once(
    path: Path, seconds: float, what: str, make: Callable[[Path], Path]
) -> Path:
    """Return ``path``. If it does not exist, one process makes it, and the others wait
    for up to so many ``seconds``.

    ``make`` gets an empty folder for its work, and returns what becomes ``path``, when
    that is complete and on the disk.
    """
    if path.exists():
        return path
    folder = path.parent
    with locked_folder(folder, seconds, f"another run has been making {what}"):
        if path.exists():
            return path
        for unfinished in folder.glob("making-*"):  # left by a killed run
            overlay.remove(unfinished)
        work = Path(tempfile.mkdtemp(prefix="making-", dir=folder))
        try:
            make(work).rename(path)
        finally:
            overlay.remove(work)
    return path
