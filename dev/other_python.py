"""inv test --python: set up a copy of the checkout with a different Python version.

A second virtualenv would not be enough, because many tests start ./inv, which always
uses the .venv next to it.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops.errors import OpsError, UsageError
from etcdops.paths import ROOT
from etcdops.tasks.lab.cache import CACHE

from .packages import DEV_LOCK, LOCKED_INSTALL_FLAGS, UV, call

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run


@contextmanager
def checkout_with(run: Run, version: str) -> Iterator[Path]:
    """Yield a temporary copy of the checkout, whose .venv has Python ``version``."""
    if sys.platform != "linux" or not re.fullmatch(r"3\.\d+", version):
        raise UsageError("--python needs Linux, and a version such as 3.15")
    run.ui.step(f"Set up a copy of the checkout with Python {version}")
    programs = _obtain(version)
    with tempfile.TemporaryDirectory(prefix="etcdops-") as temporary:
        copy = Path(temporary)
        copy.chmod(0o755)  # some tests switch to another user
        _copy_checkout(copy)
        # ./inv takes the first python3, and is faster if it finds the uv in our .venv.
        path = f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        call(["env", f"PATH={path}", str(copy / "inv"), "--version"])
        if not (copy / f".venv/lib/python{version}").is_dir():
            raise OpsError(f"./inv does not support Python {version}")
        python = str(copy / ".venv/bin/python")
        call([python, "-m", "ensurepip"])
        call([*UV, "install", "--python", python, *LOCKED_INSTALL_FLAGS, DEV_LOCK])
        yield copy


def _obtain(version: str) -> Path:
    """Install Python from conda-forge unless it is cached; return its bin directory."""
    directory = CACHE / f"python-{version}"
    if not directory.exists():
        install = [sys.executable, "-m", "dev.conda_forge", str(directory)]
        call([*install, f"python={version}"])
    return directory / "bin"


def _copy_checkout(copy: Path) -> None:
    """Copy the working tree without its ignored files, such as .venv and pki/."""
    call(["git", "clone", "--quiet", "--shared", "--no-checkout", ".", str(copy)])
    call(["git", "-C", str(copy), "read-tree", "HEAD"])
    argv = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(argv, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name, follow_symlinks=False)
