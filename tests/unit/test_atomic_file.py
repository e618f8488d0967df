"""File operations on macOS, WSL drives and network shares, with simulated errors."""

import errno
import fcntl
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError
from etcdops.recovery.store import fetch_file
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.workspace import workspace
from etcdops.remote.runs.record import RunRecord
from etcdops.remote.ssh import CommandResult
from etcdops.remote.ssh.clock import boot_time_seconds
from etcdops.tasks.status.history import past_run
from tests.support.macos import remove_what_is_missing
from tests.support.recordings.snapshots import manifest, no_progress, put

FULL_SYNC = 51  # F_FULLFSYNC on macOS


def failing(number: int) -> Callable[..., None]:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    return fail


@pytest.fixture
def macos(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Simulate Python on macOS; the returned event is set on each F_FULLFSYNC."""
    synced = threading.Event()
    call = fcntl.fcntl

    def fake(handle: int, command: int, *rest: int) -> int:
        if command == FULL_SYNC:
            synced.set()
            return 0
        return call(handle, command, *rest)

    monkeypatch.setattr(sys, "platform", "darwin")
    remove_what_is_missing(monkeypatch)
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", FULL_SYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", fake)
    return synced


def test_backup_on_macos_uses_full_fsync(
    macos: threading.Event, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fetch_file, "SYNC_INTERVAL", 0.001)
    monkeypatch.setattr(os, "fsync", failing(errno.EIO))
    source = tmp_path / "source"

    def send(*, relay: Any, **_: Any) -> CommandResult:
        relay[0](b"plain 4\ndata")
        assert macos.wait(10)
        return CommandResult(0, "", "", 0.1)

    host: Any = SimpleNamespace(name="etcd01")
    fetch_file.fetch_file(host, send, source, no_progress)
    stored = LocalStore(tmp_path / "backups").add(
        source, manifest(b"data"), no_progress
    )
    assert LocalStore(tmp_path / "backups").manifests() == [stored]
    assert boot_time_seconds() > 0


def test_share_on_macos_falls_back_to_fsync(
    macos: threading.Event, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = []
    monkeypatch.setattr(fcntl, "fcntl", failing(errno.ENOTSUP))
    monkeypatch.setattr(os, "fsync", synced.append)
    atomic_file.write([NewFile(tmp_path / "a", b"data", 0o600)])
    assert len(synced) == 3  # the file, and its directory before and after the rename


def test_unsupported_directory_sync_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fsync", failing(errno.EINVAL))
    atomic_file.sync(tmp_path)
    monkeypatch.setattr(os, "fsync", failing(errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        atomic_file.sync(tmp_path)


@pytest.mark.parametrize(
    "number", [errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EXDEV]
)
def test_backup_works_without_hard_links(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    monkeypatch.setattr(os, "link", failing(number))
    store = LocalStore(tmp_path)
    with workspace(tmp_path) as work:
        stored = store.add(
            put(work / "source", b"data"), manifest(b"data"), no_progress
        )
    assert b"".join(store.read(stored.file)) == b"data"


def test_missing_lock_support_fails_locks_but_not_run_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fcntl, "flock", failing(errno.ENOTSUP))
    with (
        pytest.raises(OpsError, match=f"^{tmp_path}: cannot be locked: ") as caught,
        atomic_file.locked(tmp_path),
    ):
        pass
    assert "its file system may not support locks" in caught.value.hint
    with (
        pytest.raises(OpsError, match="cannot be locked"),
        atomic_file.file_lock(tmp_path / "lock", 0, "another run"),
    ):
        pass
    warnings: list[str] = []
    record = RunRecord(
        tmp_path, "1", lambda: {"at": 1, "task": "deploy"}, warnings.append
    )
    record.write("plan")
    record.close(code=0)
    run = past_run(tmp_path / "1.jsonl")
    assert run and (run.task, run.exit, warnings) == ("deploy", 0, [])


def test_secrets_are_not_written_without_unix_permissions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a Windows drive in WSL, a key would be readable by other users."""
    monkeypatch.setattr(os, "fchmod", failing(errno.EPERM))
    with pytest.raises(
        OpsError, match=f"^{tmp_path}/key: cannot be written: "
    ) as caught:
        atomic_file.write([NewFile(tmp_path / "key", b"secret", 0o600)])
    assert "/etc/wsl.conf" in caught.value.hint
    monkeypatch.setattr(Path, "chmod", failing(errno.EPERM))
    for _ in range(2):
        with pytest.raises(OpsError, match=f"^{tmp_path}/pki: cannot be written: "):
            atomic_file.write([NewFile(tmp_path / "pki" / "key", b"secret", 0o600)])
    with pytest.raises(OpsError, match="cannot be written"):
        atomic_file.make_private(put(tmp_path / "old", b"secret"))
    assert [path.name for path in tmp_path.iterdir()] == ["old"]


def test_chown_failure_is_ignored_only_for_the_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fchown", failing(errno.EPERM))
    path = tmp_path / "config.yaml"
    atomic_file.write([NewFile(path, b"new", 0o640, (os.geteuid(), os.getegid() + 1))])
    assert path.read_bytes() == b"new"
    with pytest.raises(OpsError, match="cannot be written: Operation not permitted"):
        atomic_file.write(
            [NewFile(path, b"newer", 0o640, (os.geteuid() + 1, os.getegid()))]
        )
    assert path.read_bytes() == b"new"


def test_secret_directories_are_ignored_by_git(tmp_path: Path) -> None:
    def offered() -> str:
        return subprocess.check_output(
            ["git", "-C", str(tmp_path), "status", "--short", "-uall"], text=True
        )

    subprocess.run(["git", "init", "-q", str(tmp_path)], check=True)
    (tmp_path / "prod").mkdir()
    (tmp_path / "prod" / "config.yaml").touch()
    for directory in ("prod/pki", "prod/pki/next", "prod"):
        atomic_file.create_secret_dir(tmp_path / directory)
        atomic_file.write(
            [atomic_file.NewFile(tmp_path / directory / "key.pem", b"secret", 0o600)]
        )
    # The parent's .gitignore is enough, and this directory is deleted later.
    assert not (tmp_path / "prod/pki/next/.gitignore").exists()
    assert offered() == "?? prod/config.yaml\n?? prod/key.pem\n"


@pytest.mark.root
def test_hint_returns_the_files_that_a_run_with_sudo_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    user = 65534
    project = tmp_path / "the project"
    for directory in ("pki/clients/shop", "backups"):
        (project / directory).mkdir(parents=True)
    key = put(project / "pki/clients/shop/client-key.pem", b"")
    backup = put(project / "backups/prod.json", b"")
    for own in (project, project / "pki", put(project / "config.yaml", b"")):
        os.chown(own, user, user)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    assert atomic_file.ownership_hint(tmp_path / "outside") == ""
    with pytest.raises(OpsError) as raised, atomic_file.file_errors(key):
        raise PermissionError(errno.EACCES, "Permission denied")
    assert raised.value.hint.startswith(f"{key} belongs to root; ")
    command = raised.value.hint.partition("`sudo ")[2].removesuffix("`")
    subprocess.run(["sh", "-c", command], check=True, timeout=60)
    assert {path.stat().st_uid for path in (key, backup)} == {user}
    assert atomic_file.ownership_hint(key) == ""
