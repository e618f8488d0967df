"""A task that reports a success along with a failure has really done that part."""

import inspect
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pyrage
import pytest

from etcdops.cli.tasks import backup as backup_command
from etcdops.errors import HostError, NeedsAttention, OpsError, Reason
from etcdops.recovery.repository import new_backup, repository
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import backup as backup_task
from etcdops.tasks.backup.backup import NotStored, backup
from etcdops.tasks.restore.swap_data import DataSwap
from etcdops.tasks.space import space
from tests.support.builders.cluster_state import NAMES
from tests.support.fakes.fleet import PresetFleet
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings.snapshots import manifest, put
from tests.unit.contracts.local_writers import CONFIG, SNAPSHOT


def fail(*_: object) -> None:
    raise HostError("connection lost")


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    def take_snapshot(run, views, path):
        return manifest(put(path, SNAPSHOT).read_bytes(), taken=datetime.now(UTC))

    monkeypatch.setattr(new_backup, "snapshot_cluster", take_snapshot)
    return Run(put(tmp_path / "config.yaml", CONFIG.encode()), _fleet=PresetFleet({}))


def saved(run: Run, directory: str = "backups") -> list[bytes]:
    """Return the content of each complete backup in ``directory``."""
    store = LocalStore(run.config.resolve(directory))
    return [b"".join(store.read(backup.file)) for backup in store.manifests()]


@pytest.mark.parametrize("later_step", ["send_records", "expire", "record"])
@pytest.mark.parametrize("for_repair", [False, True])
def test_backup_and_its_copy_survive_a_later_failure(
    run, monkeypatch, tmp_path, later_step, for_repair
):
    monkeypatch.setattr(backup_task, later_step, Mock(side_effect=HostError("lost")))
    with nullcontext() if for_repair else pytest.raises(OpsError, match="lost"):
        backup(run, str(tmp_path / "copy.db"), for_repair=for_repair)
    assert saved(run) == [SNAPSHOT]
    assert (tmp_path / "copy.db").read_bytes() == SNAPSHOT


def test_stale_directory_still_takes_its_backup(run, monkeypatch):
    monkeypatch.setattr(backup_command, "synced", lambda *_: nullcontext())
    run.sync.stale = Reason("this directory is stale", "")
    with pytest.raises(NeedsAttention, match="the backup is complete, but"):
        inspect.unwrap(backup_command.backup)(run)
    assert saved(run) == [SNAPSHOT]


@pytest.mark.parametrize("can_download", [True, False])
def test_backup_is_stored_even_if_the_identity_cannot_read_it(
    run, monkeypatch, tmp_path, can_download
):
    key = pyrage.x25519.Identity.generate()
    (tmp_path / "other.txt").write_text(str(pyrage.x25519.Identity.generate()))
    age = f"{{recipients: [{key.to_public()}], identity: other.txt}}"
    run.path.write_text(f"{CONFIG}backup: {{age: {age}}}")
    read = LocalStore.read

    def read_only_manifests(store, name):
        return fail() if name.endswith(".db.age") else read(store, name)

    with monkeypatch.context() as patch:
        if not can_download:
            patch.setattr(LocalStore, "read", read_only_manifests)
        with pytest.raises(OpsError, match="the backup is stored, but"):
            backup(run, str(tmp_path / "copy.db"))
    files = [*saved(run), (tmp_path / "copy.db.age").read_bytes()]
    assert [pyrage.decrypt(file, [key]) for file in files] == [SNAPSHOT, SNAPSHOT]


def test_space_is_freed_after_a_local_backup_if_the_store_is_down(
    run, monkeypatch, tmp_path
):
    store = LocalStore(tmp_path / "backups")
    store.add = fail
    monkeypatch.setattr(repository, "store_of", lambda _: store)
    full = {"etcd01": Mock(share=1)}
    monkeypatch.setattr(space, "_inspect_databases", lambda run: (full, True))
    monkeypatch.setattr(space, "read_databases", lambda run: full)
    monkeypatch.setattr(space, "defrag_order", lambda run, names: names)
    done = []

    def recorder(step):
        return lambda *_: done.append((step, saved(run, repository.RESCUE_DIR)))

    steps = ["_compact", "defragment_members", "_clear_alarm"]
    for step in steps:
        monkeypatch.setattr(space, step, recorder(step))
    with pytest.raises(NotStored, match="the repair is complete, but"):
        space.space(run)
    assert done == [(step, [SNAPSHOT]) for step in steps]


@pytest.mark.linux
@pytest.mark.parametrize("error", [HostError("disk full"), KeyboardInterrupt()])
def test_failed_restore_deletes_only_its_staged_files(fake_hosts: FakeHosts, error):
    database = "/var/lib/etcd/default.etcd/db"
    for name in NAMES:
        fake_hosts[name].put(database, "old")
        fake_hosts[name].put("/var/lib/etcd/restore-1/snapshot.db", "new")
    swap = DataSwap(fake_hosts.run(), None, None, "1", "", 0, {})
    with pytest.raises(type(error)), swap.discard_on_error():
        raise error
    for name in NAMES:
        assert fake_hosts[name].files() == {database: "old"}
