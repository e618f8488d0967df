"""Install requirements/dev.lock into a checkout's virtual environment."""

import importlib.util
import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from etcdops.errors import OpsError, UsageError
from etcdops.output import spinner
from etcdops.paths import ROOT

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run

DEV_LOCK = "requirements/dev.lock"  # relative to the checkout
# --no-deps is safe because the lock files list every package.
LOCKED_INSTALL_FLAGS = ("--quiet", "--no-deps", "--require-hashes", "-r")
UV = (sys.executable, "-m", "uv", "pip")


def install(run: Run) -> None:
    """Install the development packages unless they are already up to date."""
    if sys.prefix == sys.base_prefix:
        raise UsageError(
            "the test tools can only be installed in .venv",
            hint="run the clone's ./inv script instead, which creates it",
        )
    venv = Path(sys.prefix)
    # The stamp is a copy of the lock file, written after a successful installation.
    stamp = venv / "requirements-dev.lock"
    wanted = (ROOT / DEV_LOCK).read_bytes()
    if stamp.exists() and stamp.read_bytes() == wanted:
        return
    if not os.access(venv, os.W_OK):
        remove = shlex.join(["sudo", "rm", "-rf", str(venv), f"{venv}.lock"])
        raise UsageError(
            f"the test tools cannot be installed: {venv} belongs to another user",
            hint=f"delete it before you retry: {remove}",
        )
    run.ui.step(f"Install the test tools from {DEV_LOCK}")
    with _preserving_ownership(venv):
        _install(wanted.decode())
        stamp.write_bytes(wanted)


@contextmanager
def _preserving_ownership(venv: Path) -> Iterator[None]:
    """Give the new files to the owner of ``venv`` if root is installing into it.

    Otherwise, the owner could not replace them later. ./inv does the same when it
    creates a .venv.
    """
    owner = venv.stat()
    is_foreign_venv = os.geteuid() == 0 and owner.st_uid != 0
    if is_foreign_venv:
        # With hard links, chown would also affect the files in root's uv cache.
        os.environ["UV_LINK_MODE"] = "copy"
    try:
        yield
    finally:
        if is_foreign_venv:
            subprocess.run(["chown", "-hR", f"{owner.st_uid}:{owner.st_gid}", venv])


def _install(lock: str) -> None:
    """Install all packages in the lock file, whose text is ``lock``.

    pip installs uv, and uv installs the rest, which takes two seconds instead of nearly
    a minute. If uv fails, fall back to pip: the packages may only be reachable with
    pip's configuration, which uv does not read.
    """
    if importlib.util.find_spec("pip") is None:  # uv creates .venv without pip
        call([sys.executable, "-m", "ensurepip"])
    pip = [
        sys.executable,
        "-m",
        "pip",
        "install",
        "--disable-pip-version-check",
        *LOCKED_INSTALL_FLAGS,
    ]
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as uv_requirements:
        uv_requirements.writelines(
            re.findall(r"^uv==.*\n(?:[ #].*\n)*", lock, re.MULTILINE)
        )
        uv_requirements.flush()
        call([*pip, uv_requirements.name])
    try:
        call(
            [
                *UV,
                "install",
                "--python",
                sys.executable,
                *LOCKED_INSTALL_FLAGS,
                DEV_LOCK,
            ],
            None,
        )
    except OpsError:
        call([*pip, DEV_LOCK])


@spinner.paused()
def call(argv: Sequence[str], stdout: TextIO | None = sys.stderr) -> None:
    """Run a command without capturing its output, and raise ``OpsError`` on failure."""
    code = subprocess.run(argv, cwd=ROOT, stdout=stdout, check=False).returncode
    if code:
        name = " ".join(word for word in argv[:4] if word not in {sys.executable, "-m"})
        raise OpsError(
            f"'{name} ...' exited with status {code}", hint="see its output above"
        )
