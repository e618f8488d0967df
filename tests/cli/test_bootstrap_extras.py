"""./inv keeps the installed extras when it recreates .venv."""

from __future__ import annotations

import os
import re
import shutil
import signal
from collections.abc import Collection
from pathlib import Path

import pytest

from tests.support.machine import PYTHON, ROOT, SET_UP, UV, Machine

EXTRAS = ["boto3", "pyrage"]
# "Installs" the extras in a lock file. The file `fails-X` or `hangs-X` makes it do that
# for a lock file that has the package X.
INSTALLER = """
import os, pathlib, re, sys, sysconfig, time
state = pathlib.Path(os.environ["STATE"])
lock = pathlib.Path(sys.argv[-1]).read_text()
packages = re.findall(r"(?m)^(boto3|pyrage|fabric)==", lock)
for package in packages:
    if (state / f"fails-{package}").exists():
        sys.exit(1)
    if (state / f"hangs-{package}").exists():
        print("hangs", file=open(os.environ["LOG"], "a"), flush=True)
        time.sleep(30)
for package in packages:
    pathlib.Path(sysconfig.get_path("purelib"), package).mkdir(exist_ok=True)
"""
UV_PIP = '[ "$1" != pip ] || exec "$5" "$STATE/pip.py" "$@"'
VENV_WITH_PIP = """
if [ "$1 $2" = '-m venv' ]; then
    {real} -m venv --without-pip "$3" && cp "$STATE/pip.py" "$3"/lib/*/site-packages
    exit
fi
"""


@pytest.fixture(params=["uv", "pip"])
def clone(machine: Machine, request: pytest.FixtureRequest) -> Machine:
    """A clone with the real lock files, and a .venv without extras."""
    shutil.copytree(ROOT / "requirements", machine.root / "requirements")
    shutil.copy(ROOT / "requirements.lock", machine.lock)
    (machine.state / "pip.py").write_text(INSTALLER)
    if request.param == "uv":
        machine.put("uv", UV_PIP + UV)
    else:
        machine.put("uv", "exit 127")
        machine.put("python3", VENV_WITH_PIP + PYTHON)
        (machine.state / "python3-venv").touch()
    assert machine.inv("x") == (0, "x\n", SET_UP)
    return machine


def site_packages(clone: Machine) -> Path:
    (path,) = clone.venv.glob("lib/*/site-packages")
    return path


def installed(clone: Machine) -> list[str]:
    return [name for name in EXTRAS if (site_packages(clone) / name).exists()]


def pull(clone: Machine, extras: Collection[str] = ()) -> None:
    """Install ``extras``, and then change the lock file."""
    for name in extras:
        (site_packages(clone) / name).mkdir()
    clone.lock.write_text(clone.lock.read_text() + "# changed\n")


@pytest.mark.parametrize("extras", [[], ["boto3"], ["pyrage"], EXTRAS])
def test_exactly_the_installed_extras_are_kept(
    clone: Machine, extras: list[str]
) -> None:
    pull(clone, extras)
    assert clone.inv("x") == (0, "x\n", SET_UP)
    assert installed(clone) == extras


def test_pyrage_is_installed_with_all_of_its_hashes(clone: Machine) -> None:
    pull(clone, ["pyrage"])
    clone.inv()
    entry = (clone.venv / "pyrage.lock").read_text()
    assert re.fullmatch(r"pyrage==\S+( \\\n +--hash=\S+)+\n", entry)
    assert entry in (ROOT / "requirements/extras.lock").read_text()


def test_uninstalled_extra_does_not_return(clone: Machine) -> None:
    pull(clone, EXTRAS)
    clone.inv()
    (site_packages(clone) / "boto3").rmdir()
    pull(clone)
    clone.inv()
    assert installed(clone) == ["pyrage"]


def test_extras_are_kept_if_the_old_python_is_gone(clone: Machine) -> None:
    pull(clone, EXTRAS)
    site_packages(clone).parent.rename(clone.venv / "lib/python3.10")
    (clone.venv / "bin/python").unlink()
    assert clone.inv("x") == (0, "x\n", SET_UP)
    assert installed(clone) == EXTRAS


def test_extras_are_kept_after_failed_setups(clone: Machine) -> None:
    pull(clone, EXTRAS)
    (clone.state / "fails-fabric").touch()
    assert [clone.inv("x")[0] for _ in range(2)] == [2, 2]
    (clone.state / "fails-fabric").unlink()
    assert clone.inv("x") == (0, "x\n", SET_UP)
    assert installed(clone) == EXTRAS


@pytest.mark.parametrize("package", ["fabric", *EXTRAS])
def test_extras_are_kept_after_a_killed_setup(clone: Machine, package: str) -> None:
    pull(clone, EXTRAS)
    (clone.state / f"hangs-{package}").touch()
    killed = clone.start("x")
    clone.wait_for("hangs")
    os.killpg(killed.pid, signal.SIGKILL)
    killed.communicate(timeout=30)
    (clone.state / f"hangs-{package}").unlink()
    assert clone.inv("x")[:2] == (0, "x\n")
    assert installed(clone) == EXTRAS


@pytest.mark.parametrize("package", EXTRAS)
@pytest.mark.parametrize("repair", ["command", "next setup"])
def test_failed_extra_is_a_warning_with_a_working_command(
    clone: Machine, package: str, repair: str
) -> None:
    pull(clone, EXTRAS)
    (clone.state / f"fails-{package}").touch()
    code, out, err = clone.inv("x")
    assert (code, out) == (0, "x\n")
    (warning,) = err.removeprefix(SET_UP).splitlines()
    assert warning.startswith(f"warning: could not reinstall {package}, so ")
    assert {*installed(clone)} == {*EXTRAS} - {package}

    (clone.state / f"fails-{package}").unlink()
    if repair == "command":
        command = warning.partition(" until you run: ")[2]
        assert clone.inv("-c", command, program="/bin/sh")[0] == 0
    else:
        pull(clone)
        clone.inv()
    assert installed(clone) == EXTRAS
