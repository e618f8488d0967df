"""Query Git about config.yaml."""

import os
import subprocess
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

TIMEOUT = 20  # seconds
# The headers of the index formats that do not compress paths.
PLAIN_INDEX = (b"DIRC\0\0\0\2", b"DIRC\0\0\0\3")
# Git sets these for a hook, where they may describe a different directory.
HOOK_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR")


@dataclass
class FileHistory:
    """The commits of a file, which has none if it is not tracked.

    Attributes:
        error: Git's message if a query has failed. The results are then incomplete.
    """

    path: Path
    error: str = ""

    @cached_property
    def commits(self) -> dict[str, int]:
        """The time of each commit that changed the file, newest first."""
        if not _may_be_tracked(self.path) or not self._exists("HEAD"):
            return {}
        # By default, Git omits the side of a merge whose version was discarded.
        lines = self._rev_list("--full-history", "--topo-order", "--timestamp")
        return {commit[:16]: int(time) for time, commit in map(str.split, lines)}

    @cached_property
    def position(self) -> str:
        """A value that changes when the file is committed, pulled or checked out."""
        if not self.commits:
            return ""
        # The reflog reveals a commit that was followed by a checkout of its parent.
        visited = set(self._rev_list("--walk-reflogs"))
        return f"{next(iter(self.commits))}+{len(visited)}"

    def content(self, commit: str) -> bytes:
        """Return the file as a checkout would write it, or b'' if it did not exist."""
        name = f"{commit}:./{self.path.name}"
        return self._git("cat-file", "--filters", name) if self._exists(name) else b""

    def _exists(self, name: str) -> bool:
        return bool(self._git("rev-parse", "--quiet", "--verify", name))

    def _rev_list(self, *options: str) -> list[str]:
        output = self._git("rev-list", *options, "HEAD", "--", self.path.name)
        return output.decode().splitlines()

    def _git(self, *args: str) -> bytes:
        if self.error:
            return b""
        names = os.environ.keys() - HOOK_VARIABLES
        try:
            return subprocess.run(
                ["git", "-C", str(self.path.parent), *args],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=TIMEOUT,
                env={name: os.environ[name] for name in names},
                check=True,
            ).stdout
        except subprocess.CalledProcessError as error:
            is_unknown_name = error.returncode == 1 and not error.stderr
            if not is_unknown_name:
                message = error.stderr.decode(errors="replace") or str(error)
                self.error = " ".join(message.split())
        except (OSError, subprocess.TimeoutExpired) as error:
            self.error = str(error)
        return b""


def _may_be_tracked(path: Path) -> bool:
    """Return False if no index lists ``path``, which needs no working Git."""
    for directory in path.parents:
        repository = directory / ".git"
        try:
            index = (repository / "index").read_bytes()
        except FileNotFoundError:
            continue
        except OSError:  # .git is a linked worktree's file, or is not ours to read
            return True
        lists_all = index.startswith(PLAIN_INDEX) and not any(
            repository.glob("sharedindex.*")
        )
        if not lists_all or bytes(path.relative_to(directory)) in index:
            return True
    return False
