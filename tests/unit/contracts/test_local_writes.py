"""Every write on the control machine is durable, locked, and safe to repeat."""

import fcntl
import os
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from etcdops import atomic_file
from etcdops.errors import OpsError, Refused
from etcdops.pki import revocation
from etcdops.recovery.project_dir.directory import read_files
from etcdops.remote.runs.run import Run
from tests.support.builders.keystore import NOW, killed
from tests.unit.contracts import local_writers
from tests.unit.contracts.disk import Disk, visible_files
from tests.unit.contracts.local_writers import CONFIG, WRITERS

MAX_DISK_OPERATIONS = 100


@pytest.fixture
def project(tmp_path: Path) -> Path:
    return tmp_path / "project"


@pytest.mark.linux
@pytest.mark.parametrize("name", WRITERS)
def test_finished_write_survives_a_power_cut(
    name: str, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = WRITERS[name].prepare(project)
    before = visible_files(project)
    disk = Disk(project, monkeypatch)
    WRITERS[name].write(run)
    assert visible_files(project) != before
    assert disk.unsynced() == []


@pytest.mark.parametrize("name", [name for name in WRITERS if WRITERS[name].lock])
def test_files_change_only_under_the_lock(
    name: str, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer = WRITERS[name]
    run = writer.prepare(project)
    changed = []

    def require_lock(change: Callable[..., None], *paths: Path) -> None:
        if ".gitignore" not in str(paths[-1]):  # created along with the directory
            with pytest.raises(Refused), atomic_file.locked(project / writer.lock, 0):
                pass
            changed.append(paths)
        change(*paths)

    with monkeypatch.context() as patch:
        for function in ("replace", "rename", "unlink"):
            patch.setattr(os, function, partial(require_lock, getattr(os, function)))
        writer.write(run)
    assert changed


@pytest.mark.parametrize("name", WRITERS)
def test_killed_write_can_be_repeated(name: str, project: Path, tmp_path: Path) -> None:
    """The last round is not killed, so its repetition meets the complete result."""
    writer = WRITERS[name]
    writer.prepare(project)

    def write(directory: Path) -> dict[str, bytes]:
        writer.write(Run(directory / "config.yaml"))
        return visible_files(directory)

    first = write(shutil.copytree(project, tmp_path / "first"))
    second = write(shutil.copytree(project, tmp_path / "second"))
    reproducible = first.items() & second.items()  # all but new keys and certificates
    for step in range(1, MAX_DISK_OPERATIONS):
        directory = shutil.copytree(project, tmp_path / f"killed-{step}")
        was_killed = killed(step, partial(write, directory), "replace", "unlink")
        files = write(directory)
        # A certificate that was issued twice leaves a record of its serial number.
        assert files.keys() - {"pki/members/etcd01/serials"} == first.keys(), step
        assert files.items() >= reproducible, step
        if not was_killed:
            break
    assert not was_killed


def just_before_the_lock(
    monkeypatch: pytest.MonkeyPatch, other_run: Callable[[], object]
) -> None:
    """Let ``other_run`` finish while the next caller waits for a lock."""
    flock = fcntl.flock

    def wait(*arguments: int) -> None:
        monkeypatch.setattr(fcntl, "flock", flock)
        other_run()
        flock(*arguments)

    monkeypatch.setattr(fcntl, "flock", wait)


@pytest.mark.parametrize(
    "name",
    ["create_cas", "issue_certificates", "request_certificates", "accept_host_key"],
)
def test_keys_written_while_waiting_for_the_lock_are_kept(
    name: str, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = WRITERS[name].prepare(project)
    theirs = {}

    def other_run() -> None:
        WRITERS[name].write(Run(run.path))
        theirs.update(visible_files(project))

    just_before_the_lock(monkeypatch, other_run)
    WRITERS[name].write(run)
    assert visible_files(project) == theirs


def test_revocation_made_while_waiting_for_the_lock_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other_run = partial(revocation.add, tmp_path, [1], NOW, for_members=True)
    just_before_the_lock(monkeypatch, other_run)
    revocation.add(tmp_path, [2], NOW, for_members=False)
    assert revocation.read(tmp_path) == {1, 2}
    assert revocation.is_for_members((tmp_path / "revoked.crl").read_bytes())


def test_edit_made_while_waiting_for_the_lock_is_kept(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = local_writers.edit_configuration.prepare(project)
    edited = CONFIG.replace("prod", "shop")  # the size stays the same
    just_before_the_lock(monkeypatch, lambda: run.path.write_text(edited))
    with pytest.raises(Refused):
        local_writers.edit_configuration.write(run)
    assert run.path.read_text() == edited


def test_backup_stored_while_waiting_for_the_lock_is_kept(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = local_writers.add_backup.prepare(project)
    just_before_the_lock(monkeypatch, lambda: local_writers.add_backup.write(run))
    with pytest.raises(OpsError, match="already contains"):
        local_writers.add_backup.write(run)
    assert local_writers.store_of(run).manifests() == [local_writers.MANIFEST]


def test_pki_directory_is_read_only_after_the_other_run_has_finished(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = local_writers.revoke_certificate.prepare(project)
    just_before_the_lock(
        monkeypatch, lambda: local_writers.revoke_certificate.write(run)
    )
    assert "pki/revoked.crl" in read_files(run.config)


@pytest.mark.parametrize("old", [b"key 1\n", b"key 2", b"key 2\n\n", b"KEY 2\n", b""])
def test_slightly_different_file_is_outdated(tmp_path: Path, old: bytes) -> None:
    file = atomic_file.NewFile(tmp_path / "key", b"key 2\n", 0o600)
    file.path.write_bytes(old)
    assert atomic_file.outdated([file]) == [file]
