"""Query Git about config.yaml."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

TIMEOUT = 20  # seconds
MAX_COMMITS = 50  # how much history to search
NOT_TRACKED = 1  # the exit code of `git ls-files --error-unmatch`


def is_tracked(path: Path) -> bool:
    """Return whether Git tracks a file; if Git fails in a work tree, assume so."""
    path = path.resolve()
    if not any((directory / ".git").exists() for directory in path.parents):
        return False
    return _git(path, "ls-files", "--error-unmatch", "--", path.name)[0] != NOT_TRACKED


def earlier_versions(path: Path) -> Iterator[bytes]:
    """Yield the committed contents of a file, newest first."""
    path = path.resolve()
    _, commits = _git(path, "rev-list", f"-{MAX_COMMITS}", "HEAD", "--", path.name)
    for commit in commits.decode().split():
        yield _git(path, "cat-file", "blob", f"{commit}:./{path.name}")[1]


def _git(path: Path, *args: str) -> tuple[int | None, bytes]:
    """Return Git's exit code and output; the code is None if Git did not complete."""
    try:
        result = subprocess.run(
            ["git", "-C", str(path.parent), *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=TIMEOUT,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return None, b""
    return result.returncode, result.stdout
