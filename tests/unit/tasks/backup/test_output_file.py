"""The file of --to is new, verified and private, or else it is not written."""

import stat
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import OpsError, UsageError
from etcdops.tasks.backup.output_file import (
    new_snapshot_path,
    verify_and_move,
    write_copy,
)
from tests.support.recordings.snapshots import content, put

SNAPSHOT = content("3.6.16")
DATABASE = SNAPSHOT[:-32]  # without the SHA-256


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("to", "error"),
    [
        ("", "--to is empty"),
        ("-", "not a file name"),
        ("new/", "not a file name"),
        ("old.db", "already exists"),
        ("missing/new.db", "does not exist"),
    ],
)
def test_target_must_be_a_new_file(to, error):
    put(Path("old.db"), b"old")
    with pytest.raises(UsageError, match=error):
        new_snapshot_path(to)


@pytest.mark.parametrize("raw", [False, True])
def test_copy_is_private(tmp_path, raw):
    data = DATABASE if raw else SNAPSHOT
    source = put(tmp_path / "source", data)
    target = new_snapshot_path("new.db")
    write_copy(SimpleNamespace(path=source, info=SimpleNamespace(raw=raw)), target)
    assert target.read_bytes() == source.read_bytes() == data
    assert stat.S_IMODE(target.stat().st_mode) == 0o600


def test_copy_does_not_pass_through_tmpdir(tmp_path, monkeypatch):
    """It may be on another file system, from which a rename fails."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    source = put(tmp_path / "source", SNAPSHOT)
    target = new_snapshot_path("new.db")
    write_copy(SimpleNamespace(path=source, info=SimpleNamespace(raw=False)), target)
    assert target.read_bytes() == SNAPSHOT


def test_snapshot_without_its_digest_is_not_moved_into_place(tmp_path):
    with pytest.raises(OpsError):
        verify_and_move(put(tmp_path / "download", DATABASE), tmp_path / "new.db")
    assert not (tmp_path / "new.db").exists()


def test_file_system_without_modes_is_accepted(tmp_path, monkeypatch):
    def chmod(*_):
        raise PermissionError

    monkeypatch.setattr(Path, "chmod", chmod)
    verify_and_move(put(tmp_path / "download", SNAPSHOT), tmp_path / "new.db")
    assert (tmp_path / "new.db").read_bytes() == SNAPSHOT
