"""Limit the wait for a directory on the control machine whose mount may be hung.

A system call on such a mount never returns, so it is made on another thread. Until that
call does return, every later use of the directory fails at once.
"""

import os
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from pathlib import Path
from typing import Any

from etcdops.recovery.store.store import NoAccess
from etcdops.remote.ssh.background import Activity, in_background
from etcdops.tolerated import tolerate

MAX_SILENCE = 15.0  # seconds

_abandoned: dict[Path, Future[Any]] = {}


class HungDirectory(NoAccess):
    """A directory that does not respond."""


def unless_hung[T](
    directory: Path, work: Callable[[], T], activity: Activity | None = None
) -> T:
    """Return the result of ``work``, which only reads ``directory``.

    It may take any time as long as it records ``activity``.
    """
    earlier = _abandoned.get(directory)
    if not earlier or earlier.done():
        activity = activity or Activity()
        future = in_background(work)
        last_seen = None
        while last_seen != activity.last:
            last_seen = activity.last
            if wait([future], MAX_SILENCE).done:
                return future.result()
        _abandoned[directory] = future
    raise HungDirectory(
        f"{directory}: no response within {MAX_SILENCE:.0f} s",
        hint="repair its disk or mount",
    )


def require_response(directory: Path) -> None:
    """Raise ``HungDirectory`` if it is hung. Any other error is left to its user."""

    def probe() -> None:
        with suppress(OSError):
            os.statvfs(directory)  # unlike stat, this is never answered from a cache

    unless_hung(directory, probe)


def resolve(directory: Path) -> Path:
    """Return the directory without symbolic links, or unchanged if it is hung."""
    with tolerate(HungDirectory):
        return unless_hung(directory, directory.resolve)
    return directory
