"""Query Git about config.yaml."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

TIMEOUT = 20  # seconds
# Git sets these for a hook, where they may describe a different directory.
HOOK_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR")


def commits(path: Path) -> dict[str, int]:
    """Return the time of each commit that changed a file, newest first.

    Return none if Git fails.
    """
    # By default, Git omits the side of a merge whose version was discarded.
    options = ("--full-history", "--topo-order", "--timestamp")
    output = _git(path, "rev-list", *options, "HEAD", "--", path.name)
    lines = map(str.split, output.decode().splitlines())
    return {commit[:16]: int(time) for time, commit in lines}


def content(path: Path, commit: str) -> bytes:
    return _git(path, "cat-file", "blob", f"{commit}:./{path.name}")


def _git(path: Path, *args: str) -> bytes:
    if not any((directory / ".git").exists() for directory in path.parents):
        return b""
    environment = {
        name: value for name, value in os.environ.items() if name not in HOOK_VARIABLES
    }
    try:
        return subprocess.run(
            ["git", "-C", str(path.parent), *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=TIMEOUT,
            env=environment,
            check=False,
        ).stdout
    except (OSError, subprocess.TimeoutExpired):
        return b""
