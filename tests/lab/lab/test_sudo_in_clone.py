"""A clone in which both its owner and root run ./inv, as with `sudo ./inv lab.demo`."""

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.machines.newcomer import Newcomer, copy_project

NOBODY = 65534
# The fastest task that installs the test tools.
WITH_TOOLS = "./inv dev.format"

pytestmark = pytest.mark.slow


@pytest.fixture
def directory() -> Iterator[Path]:
    """Yield a directory that every user can enter, unlike pytest's tmp_path."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def root(directory: Path) -> Newcomer:
    return Newcomer(directory / "root")


@pytest.fixture
def owner(directory: Path) -> Newcomer:
    return Newcomer(directory / "owner", NOBODY)


@pytest.fixture
def clone(owner: Newcomer) -> Path:
    """Create a clone that locks only the two test tools that ``WITH_TOOLS`` needs."""
    clone = copy_project(owner.home / "etcdops")
    lock = clone / "requirements/dev.lock"
    tools = re.findall(r"(?m)^(?:ruff|uv)==.*\n(?:[ #].*\n)*", lock.read_text())
    lock.write_text("".join(tools))
    owner.is_given(clone)
    return clone


def test_owner_can_use_and_update_a_venv_created_by_root(
    root: Newcomer, owner: Newcomer, clone: Path
) -> None:
    root.types("./inv --list", clone).ok()
    owner.types(WITH_TOOLS, clone).ok()

    # After a `git pull`, the owner replaces a .venv that has root's compiled modules.
    root.types("PYTHONDONTWRITEBYTECODE= ./inv status --help", clone).ok()
    owner.types("echo >>requirements.lock && ./inv --list", clone).ok()

    root.types(WITH_TOOLS, clone).ok()
    owner.types(f"echo >>requirements/dev.lock && {WITH_TOOLS}", clone).ok()
    assert root.types("find . ! -user root").ok().stdout == ""


def test_root_owned_venv_is_reported_with_a_working_fix(
    root: Newcomer, owner: Newcomer, clone: Path
) -> None:
    """Earlier releases left .venv owned by root."""
    root.types("./inv --list && chown -hR 0:0 .venv .venv.lock", clone).ok()
    (line,) = owner.types(WITH_TOOLS, clone).failed(2).stderr.splitlines()
    root.types(line.partition(": sudo ")[2]).ok()
    owner.types(WITH_TOOLS, clone).ok()
