"""Which program the systemd units and the archiver's restart run."""

from __future__ import annotations

import sys
import sysconfig
from pathlib import Path

import pytest

from etcdops import paths


@pytest.mark.parametrize(
    ("environment", "has_script", "expected"),
    [
        ("clone/.venv", True, "clone/inv"),
        ("editable", True, "editable/bin/etcdops"),
        ("other", False, "clone/inv"),
    ],
)
def test_checkout_keeps_the_environment_it_is_installed_in(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    environment: str,
    has_script: bool,
    expected: str,
) -> None:
    scripts = tmp_path / environment / "bin"
    scripts.mkdir(parents=True)
    if has_script:
        (scripts / "etcdops").touch()
    monkeypatch.setattr(paths, "ROOT", tmp_path / "clone")
    monkeypatch.setattr(sys, "prefix", str(scripts.parent))
    monkeypatch.setattr(sysconfig, "get_path", lambda _: str(scripts))
    assert paths.program() == tmp_path / expected


def test_path_of_the_single_file_does_not_depend_on_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "prod").mkdir()
    (tmp_path / "current").symlink_to("etcdops-0.2.0")  # an update may redirect it
    monkeypatch.chdir(tmp_path / "prod")
    monkeypatch.setattr(paths, "IS_INSTALLED", True)
    monkeypatch.setattr(paths, "IS_BUNDLED", True)
    monkeypatch.setattr(sys, "argv", ["../current"])
    assert paths.program() == tmp_path / "current"
