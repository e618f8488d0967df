"""Tests for telling missing paths from unreadable ones."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops import local_files
from etcdops.errors import UsageError
from etcdops.pki import extra_cas
from etcdops.pki.ca_rollover import current_stage
from etcdops.pki.layout import PkiDir

CHECKS = local_files.exists, local_files.is_file, local_files.is_dir


@pytest.mark.parametrize(
    "name", [".", "file", "none", "file/below", "dangling", "loop", "a\0b"]
)
def test_checks_agree_with_pathlib_on_readable_paths(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to("none")
    (tmp_path / "loop").symlink_to("loop")
    path = tmp_path / name
    expected = [path.exists(), path.is_file(), path.is_dir()]
    assert [check(path) for check in CHECKS] == expected
    assert local_files.is_missing(path) != path.exists()


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO, errno.ESTALE])
def test_other_errors_do_not_mean_missing(number: int) -> None:
    path = Mock(stat=Mock(side_effect=OSError(number, "failed")))
    for check in CHECKS:
        with pytest.raises(OSError, match="failed"):
            check(path)
    assert not local_files.is_missing(path)


@pytest.mark.parametrize("pattern", ["*", "[!.]*", "*/ca.pem", "*/*", "none/*"])
def test_glob_agrees_with_pathlib(tmp_path: Path, pattern: str) -> None:
    (tmp_path / "old").mkdir()
    for name in ("ca.pem", ".hidden", "old/ca.pem", "old/key"):
        (tmp_path / name).touch()
    assert local_files.glob(tmp_path, pattern) == sorted(tmp_path.glob(pattern))


def test_unreadable_new_cas_do_not_look_like_a_finished_rotation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "next").mkdir()
    monkeypatch.setattr(Path, "iterdir", Mock(side_effect=PermissionError))
    with pytest.raises(PermissionError):
        current_stage(tmp_path)


def test_unreadable_extra_cas_do_not_look_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "trusted").mkdir()
    denied = OSError(errno.EACCES, "Permission denied", tmp_path / "trusted")
    monkeypatch.setattr(Path, "iterdir", Mock(side_effect=denied))
    with pytest.raises(UsageError, match="trusted: Permission denied"):
        extra_cas.read_all(PkiDir(tmp_path), "trusted")
