"""Running without a user name, a home directory or a writable cache directory."""

import getpass
import os
import pwd
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

import pytest

from etcdops import paths
from etcdops.cli.task import complete_environment

NAMES = ("LOGNAME", "USER", "LNAME", "USERNAME")


@pytest.fixture
def unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate a user ID that has no passwd entry."""

    def getpwuid(number: int) -> NoReturn:
        raise KeyError(f"getpwuid(): uid not found: {number}")

    monkeypatch.setattr(pwd, "getpwuid", getpwuid)
    monkeypatch.setattr(os, "environ", os.environ.copy())
    for name in (*NAMES, "HOME", "XDG_CACHE_HOME"):
        os.environ.pop(name, None)


def test_unknown_user_id_gets_a_name_home_and_cache(
    unknown: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    complete_environment()
    assert (getpass.getuser(), Path.home()) == (str(os.getuid()), Path("/"))
    assert os.environ["XDG_CACHE_HOME"] == f"{paths.PROJECT}/.etcdops/cache"


def test_existing_variables_are_not_changed(unknown: None, tmp_path: Path) -> None:
    there = {"USER": "ops", "HOME": str(tmp_path)}
    os.environ.update(there)
    before = dict(os.environ)
    complete_environment()
    assert dict(os.environ) == before


def test_writable_cache_is_used_in_a_read_only_home(
    unknown: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda path, mode: Path(path).name == ".cache")
    complete_environment()
    assert "XDG_CACHE_HOME" not in os.environ


def test_windows_error_suggests_wsl() -> None:
    """Some standard modules do not exist on Windows.

    Invoke works without them, and etcdops must not import them before the check.
    """
    code = """
import invoke.program, sys
for name in ("fcntl", "grp", "pwd", "resource", "termios"):
    sys.modules[name] = None
sys.argv = ["etcdops", "status"]
from etcdops.cli import main
sys.platform = "win32"
main()
"""
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=paths.ROOT, capture_output=True, text=True
    )
    assert (done.returncode, done.stdout) == (1, "")
    assert (
        done.stderr
        == "error: etcdops needs Linux or macOS; on Windows, run it in WSL\n"
    )
