"""Which directories the cleanup of workspaces deletes."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from etcdops import atomic_file
from etcdops.errors import OpsError
from etcdops.recovery.store import workspace as workspaces
from etcdops.recovery.store.hung_directory import HungDirectory
from etcdops.recovery.store.workspace import (
    delete_own_workspaces,
    workspace,
    workspace_for,
)
from tests.support.recordings.snapshots import config

AGE = {"recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"]}


def test_cleanup_does_not_wait_for_a_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    timeouts = []

    @contextmanager
    def locked(_: Path, seconds: float) -> Iterator[None]:
        timeouts.append(seconds)
        yield

    monkeypatch.setattr(atomic_file, "locked", locked)
    (tmp_path / ".work-other").mkdir()
    with workspace(tmp_path):
        assert timeouts == [0, workspaces.LOCK_TIMEOUT]


@pytest.mark.parametrize(
    ("path", "is_kept"),
    [
        (".work-killed/a/snapshot.db", False),
        (".work-file", True),
        (".work/snapshot.db", True),
        ("work-1/snapshot.db", True),
        ("wal/.work-nested/segment", True),
        ("prod-20261122T200000Z-r36.db", True),
    ],
)
def test_cleanup_deletes_only_workspaces(tmp_path: Path, path: str, is_kept: bool):
    file = tmp_path / path
    file.parent.mkdir(parents=True, exist_ok=True)
    file.touch()
    with workspace(tmp_path):
        assert file.exists() is is_kept


def test_cleanup_does_not_follow_a_symlink(tmp_path: Path) -> None:
    (tmp_path / "backups").mkdir()
    (tmp_path / "backups/a.db").touch()
    (tmp_path / ".work-link").symlink_to("backups")
    with workspace(tmp_path):
        assert (tmp_path / "backups/a.db").exists()


def test_process_deletes_only_the_workspaces_that_it_is_using(tmp_path: Path) -> None:
    with workspace(tmp_path) as finished:
        pass
    with workspace(tmp_path) as work:
        finished.mkdir()  # another run has been given the same name
        delete_own_workspaces()
        delete_own_workspaces()
        assert not work.exists()
        assert finished.exists()


def test_workspace_that_cannot_be_locked_is_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    errors = [OpsError("locking is not supported")]

    def fail(*_: object) -> None:
        raise errors.pop()

    monkeypatch.setattr(atomic_file, "locked", fail)
    with pytest.raises(OpsError), workspace(tmp_path):
        pass
    assert list(tmp_path.glob(".work-*")) == []


@pytest.mark.parametrize(
    "error", [OSError(errno.ESTALE, "Stale file handle"), HungDirectory("no response")]
)
def test_unreadable_store_does_not_prevent_an_encrypted_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def delete_unused(directory: Path) -> None:
        if directory.name == "share":
            raise error

    monkeypatch.setattr(workspaces, "_delete_unused", delete_unused)
    with workspace_for(config(tmp_path, dir="share", age=AGE)) as work:
        assert work.is_dir()


def test_error_names_the_directory_that_has_no_room_for_a_workspace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(**_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("tempfile.mkdtemp", fail)
    with pytest.raises(OpsError, match=tmp_path.name), workspace(tmp_path):
        pass


def test_failed_sync_of_the_deletion_does_not_fail_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: Path) -> None:
        raise OSError(errno.EIO, "Input/output error")

    with workspace(tmp_path) as work:
        monkeypatch.setattr(atomic_file, "sync", fail)
    assert not work.exists()
