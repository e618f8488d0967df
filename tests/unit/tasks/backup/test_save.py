"""Where a backup is saved when the store fails."""

import json
from datetime import UTC, datetime

import pyrage
import pytest

from etcdops.errors import HostError, OpsError
from etcdops.recovery.execution.open_snapshot import open_snapshot
from etcdops.recovery.repository import new_backup, repository
from etcdops.recovery.snapshots.snapshot_ref import parse_snapshot_ref
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import backup as backup_task
from etcdops.tasks.backup import save
from etcdops.tasks.backup.backup import NotStored, backup
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings.snapshots import config, content, manifest, put

WHOLE = content("3.6.16")
CONFIG = """
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 192.0.2.1}]
backup: {dir: store, keep: {last: 1}}
"""


def fail(*_):
    raise HostError("connection lost", hint="check the server")


@pytest.fixture
def run(tmp_path, monkeypatch):
    def take(run, views, path):
        put(path, WHOLE)
        return manifest(WHOLE, taken=datetime.now(UTC))

    monkeypatch.setattr(new_backup, "snapshot_cluster", take)
    monkeypatch.chdir(tmp_path)  # a mutant may write to a relative path
    path = put(tmp_path / "config.yaml", CONFIG.encode())
    return Run(path, json=True, _fleet=PresetFleet({}))


@pytest.fixture(params=["files", "add"], ids=["listing", "upload"])
def store_is_down(request, tmp_path, monkeypatch):
    store = LocalStore(tmp_path / "store")
    setattr(store, request.param, fail)
    monkeypatch.setattr(repository, "store_of", lambda _: store)


def test_plain_backup_fails_and_suggests_a_file(run, store_is_down, tmp_path):
    with pytest.raises(HostError) as raised:
        backup(run)
    assert raised.value.hint.startswith("check the server; ")
    assert raised.value.hint.endswith("`inv backup FILE`")
    assert not [*tmp_path.rglob("*.db")]


def test_file_is_written_without_the_store(run, store_is_down, tmp_path, capsys):
    file = tmp_path / "copy.db"
    with pytest.raises(NotStored, match="connection lost"):
        backup(run, str(file))
    assert file.read_bytes() == WHOLE
    document = json.loads(capsys.readouterr().out)
    expected = {"file": str(file), "store": "", "stored": False, "pruned": []}
    assert document.items() >= expected.items()


@pytest.mark.parametrize("store_is_down", ["files"], indirect=True)
def test_empty_mount_point_of_a_failed_store_stays_empty(run, store_is_down, tmp_path):
    (tmp_path / "store").mkdir()
    with pytest.raises(NotStored):
        backup(run, str(tmp_path / "copy.db"))
    assert not [*(tmp_path / "store").iterdir()]


def test_file_is_encrypted_without_the_store(run, store_is_down, tmp_path):
    key = pyrage.x25519.Identity.generate()
    age = f"age: {{recipients: [{key.to_public()}]}}, keep:"
    run.path.write_text(CONFIG.replace("keep:", age))
    with pytest.raises(NotStored):
        backup(run, str(tmp_path / "copy.db"))
    assert pyrage.decrypt((tmp_path / "copy.db.age").read_bytes(), [key]) == WHOLE
    assert not [*tmp_path.rglob("*.db")]


@pytest.mark.parametrize("compress", [False, True])
def test_encrypted_file_is_readable_by_itself(run, store_is_down, tmp_path, compress):
    key = pyrage.x25519.Identity.generate()
    put(tmp_path / "age.txt", str(key).encode())
    age = f"age: {{recipients: [{key.to_public()}], identity: age.txt}}"
    settings = f"{age}, compress: {json.dumps(compress)}, keep:"
    run.path.write_text(CONFIG.replace("keep:", settings))
    with pytest.raises(NotStored):
        backup(run, str(tmp_path / "copy.db"))
    (file,) = tmp_path.glob("copy.*")
    with open_snapshot(run, parse_snapshot_ref(str(file))) as snapshot:
        assert (snapshot.name, snapshot.path.read_bytes()) == (file.name, WHOLE)
    assert not [*tmp_path.rglob("*.db")]

    file.write_bytes(file.read_bytes()[:-1])
    with (
        pytest.raises(OpsError, match=f"{file.name}: cannot be decrypted"),
        open_snapshot(run, parse_snapshot_ref(str(file))),
    ):
        pass


def test_backup_for_a_repair_is_kept_locally(run, store_is_down, tmp_path):
    with pytest.raises(NotStored):
        backup(run, for_repair=True)
    (kept,) = (tmp_path / repository.RESCUE_DIR).glob("*.db")
    assert kept.read_bytes() == WHOLE
    assert not repository.Repository(run).local_rescues()  # not a way to undo a restore


def test_failure_after_the_upload_does_not_stop_a_repair(run, monkeypatch, capsys):
    monkeypatch.setattr(backup_task, "send_records", fail)
    backup(run, for_repair=True)
    assert "connection lost; the repair continues" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("remote", "has_failed", "is_used"),
    [
        ({}, False, True),
        ({}, True, False),
        ({"s3": {"bucket": "backups"}}, True, True),
        ({"sftp": {"host": "127.0.0.1", "path": "/backups"}}, True, True),
    ],
)
def test_backup_dir_is_the_workspace_unless_it_is_the_failed_store(
    tmp_path, remote, has_failed, is_used
):
    (tmp_path / "store").mkdir()
    error = OpsError("the store has failed") if has_failed else None
    attempt = save.StoreAttempt(is_required=False, error=error)
    settings = config(tmp_path, dir="store", **remote)
    with save._fallback_workspace(settings, attempt) as work:
        assert work.is_relative_to(tmp_path / "store") == is_used
