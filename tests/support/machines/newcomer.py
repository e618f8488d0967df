"""A new user with a copy of this project, Python, uv, and an empty home directory."""

import os
import shutil
import subprocess
import sys
import time
from contextlib import nullcontext
from pathlib import Path

from uv import find_uv_bin

from etcdops.paths import ROOT
from tests.support.namespaces import outside
from tests.support.process import Done

PYTHON = Path(sys.executable).resolve()  # such as python3.15, outside the virtualenv
FOLDERS = ("etcdops", "dev", "docs", "files", "requirements", "templates")
FILES = ("inv", "tasks.py", "pyproject.toml", "README.md", "LICENSE", "*.lock")
# These variables would point to the home or the tools of the user who runs the tests.
FOREIGN = ("ETCDOPS", "PYTHON", "VIRTUAL_ENV", "XDG_", "PIPX_", "UV_TOOL", "UV_CACHE")


def copy_project(directory: Path) -> Path:
    """Copy the project from the working tree, including uncommitted changes."""
    compiled = shutil.ignore_patterns("__pycache__")
    for name in FOLDERS:
        shutil.copytree(ROOT / name, directory / name, ignore=compiled)
    for pattern in FILES:
        for file in ROOT.glob(pattern):
            if not file.name.startswith("."):
                shutil.copy(file, directory)
    return directory


class Newcomer:
    """A user account. ``user`` is both its UID and its GID."""

    def __init__(self, home: Path, user: int = 0) -> None:
        self.home = home
        self.user = user
        programs = home / ".local/bin"
        programs.mkdir(parents=True)
        shutil.copy(find_uv_bin(), programs)
        (programs / PYTHON.name).symlink_to(PYTHON)
        self.is_given(home)
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(FOREIGN)
        }
        path = f"{programs}:/usr/bin:/bin"
        self.environment = {**kept, "HOME": str(home), "PATH": path}

    def is_given(self, directory: Path) -> None:
        owner = f"{self.user}:{self.user}"
        subprocess.run(["chown", "-hR", owner, directory], check=True, timeout=60)

    def types(
        self, lines: str, directory: Path | None = None, *, in_lab: bool = False
    ) -> Done:
        """Run a script with `sh -e` in ``directory``, by default the home directory.

        It can reach the package index, or with ``in_lab`` the test hosts instead.
        """
        began = time.monotonic()
        with nullcontext() if in_lab else outside():
            done = subprocess.run(
                ["sh", "-ec", lines],
                cwd=directory or self.home,
                env=self.environment,
                user=self.user,
                group=self.user,
                extra_groups=[],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=600,
            )
        return Done(done.returncode, done.stdout, done.stderr, time.monotonic() - began)
