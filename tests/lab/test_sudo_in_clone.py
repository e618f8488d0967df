"""A clone in which both its owner and root run ./inv, as with `sudo ./inv lab.demo`."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.newcomer import Newcomer, copy_project

NOBODY = 65534
# the quickest task that installs the test tools
WITH_TOOLS = "./inv dev.format"

pytestmark = pytest.mark.slow


@pytest.fixture
def folder() -> Iterator[Path]:
    """Unlike those of pytest, every user can enter it."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def root(folder: Path) -> Newcomer:
    return Newcomer(folder / "root")


@pytest.fixture
def owner(folder: Path) -> Newcomer:
    return Newcomer(folder / "owner", NOBODY)


@pytest.fixture
def clone(owner: Newcomer) -> Path:
    """Its test tools are only the two that ``WITH_TOOLS`` needs."""
    clone = copy_project(owner.home / "etcdops")
    lock = clone / "requirements-dev.lock"
    tools = re.findall(r"(?m)^(?:ruff|uv)==.*\n(?:[ #].*\n)*", lock.read_text())
    lock.write_text("".join(tools))
    owner.is_given(clone)
    return clone


def test_the_owner_goes_on_with_what_root_has_set_up(
    root: Newcomer, owner: Newcomer, clone: Path
) -> None:
    root.types("./inv --list", clone).ok()
    owner.types(WITH_TOOLS, clone).ok()

    # after a `git pull`, the owner replaces a .venv in which root has compiled modules
    root.types("PYTHONDONTWRITEBYTECODE= ./inv status --help", clone).ok()
    owner.types("echo >>requirements.lock && ./inv --list", clone).ok()

    root.types(WITH_TOOLS, clone).ok()
    owner.types(f"echo >>requirements-dev.lock && {WITH_TOOLS}", clone).ok()
    assert root.types("find . ! -user root").ok().stdout == ""


def test_a_venv_that_belongs_to_root_is_named_with_the_way_out(
    root: Newcomer, owner: Newcomer, clone: Path
) -> None:
    """Earlier releases have left it so."""
    root.types("./inv --list && chown -hR 0:0 .venv .venv.lock", clone).ok()
    (line,) = owner.types(WITH_TOOLS, clone).failed(2).stderr.splitlines()
    root.types(line.partition(": sudo ")[2]).ok()
    owner.types(WITH_TOOLS, clone).ok()
