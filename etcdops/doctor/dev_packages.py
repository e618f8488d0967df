"""Install the packages of requirements-dev.lock in a checkout, for `inv verify` and for
the tools in dev/."""

from __future__ import annotations

import importlib.util
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from etcdops.errors import OpsError, UsageError
from etcdops.paths import ROOT

if TYPE_CHECKING:
    from etcdops.runs.run import Run

DEV_LOCK = ROOT / "requirements-dev.lock"
# --no-deps: the lock files have every package
LOCKED = ("--quiet", "--no-deps", "--require-hashes", "-r")
UV = (sys.executable, "-m", "uv", "pip")


def install(run: Run) -> None:
    """Install the packages of requirements-dev.lock in this environment, unless it has
    them."""
    if sys.prefix == sys.base_prefix:
        raise UsageError(
            "the test tools are only installed in .venv",
            hint="run ./inv instead, which makes it",
        )
    # a copy of the lock file, written when all its packages are installed
    stamp = Path(sys.prefix) / DEV_LOCK.name
    wanted = DEV_LOCK.read_bytes()
    if stamp.exists() and stamp.read_bytes() == wanted:
        return
    run.ui.step(f"Install the test tools from {DEV_LOCK.name}")
    _install(wanted.decode())
    stamp.write_bytes(wanted)


def _install(lock: str) -> None:
    """Install all packages of a lock file. pip only installs uv, which takes two
    seconds instead of nearly a minute.

    If uv does not find the packages, pip installs them all: uv does not read the
    settings of pip.
    """
    if importlib.util.find_spec("pip") is None:  # uv has made .venv, without pip
        call([sys.executable, "-m", "ensurepip"])
    pip = [
        sys.executable,
        "-m",
        "pip",
        "install",
        "--disable-pip-version-check",
        *LOCKED,
    ]
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as uv_alone:
        uv_alone.writelines(re.findall(r"^uv==.*\n(?:[ #].*\n)*", lock, re.MULTILINE))
        uv_alone.flush()
        call([*pip, uv_alone.name])
    if subprocess.run(
        [*UV, "install", "--python", sys.executable, *LOCKED, DEV_LOCK]
    ).returncode:
        call([*pip, str(DEV_LOCK)])


def call(argv: Sequence[str], stdout: TextIO | None = sys.stderr) -> None:
    """Run a tool, and show its output. ``OpsError`` if it fails."""
    code = subprocess.run(argv, cwd=ROOT, stdout=stdout, check=False).returncode
    if code:
        name = " ".join(word for word in argv[:4] if word not in {sys.executable, "-m"})
        raise OpsError(
            f"'{name} ...' ended with {code}", hint="its output above says why"
        )
