"""What works in a fresh clone, with only the packages that ./inv installs."""

from pathlib import Path

import pytest

from tests.support.hosts import members
from tests.support.machines.newcomer import Newcomer, copy_project
from tests.support.projects import NewProject


@pytest.mark.slow
def test_verify_needs_no_separate_installation(
    project: NewProject, tmp_path: Path
) -> None:
    user = Newcomer(copy_project(tmp_path / "home"))
    user.types("./inv --version").ok()
    new = project(members=members("etcd01")).deployed()
    new.own_python = True
    new.program = user.home / "inv"
    assert " passed" in new.inv("verify", "--", "-k", "test_service").ok().stdout
