"""The executable that the systemd units run, and that the archiver restarts with."""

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


def test_single_file_path_is_independent_of_the_cwd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "prod").mkdir()
    (tmp_path / "current").symlink_to("etcdops-0.2.0")  # an update may repoint it
    monkeypatch.chdir(tmp_path / "prod")
    monkeypatch.setattr(paths, "IS_INSTALLED", True)
    monkeypatch.setattr(paths, "IS_BUNDLED", True)
    monkeypatch.setattr(sys, "argv", ["../current"])
    assert paths.program() == tmp_path / "current"
