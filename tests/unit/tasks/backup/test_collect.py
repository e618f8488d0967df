"""Collecting members' backups into the store, if they are intact and there is space."""

import gzip
import shutil
from contextlib import nullcontext
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import HostsFailed, OpsError, Refused, Unhealthy, Unreachable
from etcdops.host_results import HostResults
from etcdops.recovery.repository.last_seen import LastBackup
from etcdops.recovery.snapshots import backups_on_hosts, witness
from etcdops.recovery.store.fetch_file import MIN_FREE
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.backup import collect
from tests.support.fakes.fleet import FakeFleet, run_of
from tests.support.recordings.snapshots import NAMES, config, content, manifest

DATA = content(NAMES[0])
GOOD = manifest(DATA)


def host(name: str) -> Any:
    """Return a fake host. The backup on etcd02 is damaged, and etcd03 is down."""

    def run(script: str, *paths: str, relay: Any = None, **_: Any) -> CommandResult:
        if not relay:  # the host has no CA files
            return CommandResult(0, "", "", 0.1)
        if name == "etcd03":
            raise Unreachable("no answer", host=name)
        relay[0](b"plain %d\n" % len(DATA))
        relay[0](DATA if name == "etcd01" else DATA[:-1] + bytes([DATA[-1] ^ 1]))
        return CommandResult(0, "", "", 0.1)

    return SimpleNamespace(name=name, run=run)


@pytest.fixture(autouse=True)
def stopped_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collect, "query_members", lambda *_, **__: HostResults({}))


def collect_from(directory: Path, *names: str, **backup: Any) -> None:
    run = run_of(FakeFleet(host))  # type: ignore[arg-type]
    run.config = config(directory, **backup)
    collect.collect(run, [(name, GOOD) for name in names])


def test_failed_host_does_not_stop_the_others(tmp_path: Path) -> None:
    with pytest.raises(HostsFailed) as caught:
        collect_from(tmp_path, "etcd02", "etcd03", "etcd01")
    damaged, away = caught.value.reasons
    assert (damaged.host, away.host) == ("etcd02", "etcd03")
    assert f"delete {GOOD.name}.db" in damaged.hint
    assert (away.message, away.hint) == ("no answer", "")  # its backup may be intact
    assert (tmp_path / "backups" / GOOD.file).read_bytes() == DATA


def test_backup_that_several_hosts_have_is_fetched_once(tmp_path: Path) -> None:
    collect_from(tmp_path, "etcd01", "etcd03")  # etcd03 would fail
    assert (tmp_path / "backups" / GOOD.file).read_bytes() == DATA


@pytest.mark.parametrize(
    ("hashes", "is_disputed"),
    [
        ([1, 1, None], False),
        ([1, 2, 1], False),
        ([1, 2, 2], True),
        ([1, 2, None], True),
        ([None, None, None], False),
    ],
)
def test_backup_that_other_members_contradict_is_stored_as_disputed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hashes: list, is_disputed: bool
) -> None:
    data = {f"etcd0{n}": MemberData(hash=hash_) for n, hash_ in enumerate(hashes, 1)}
    monkeypatch.setattr(witness, "candidates", lambda *_: ["etcd02", "etcd03"])
    monkeypatch.setattr(witness, "query", lambda *_: HostResults(data))
    with pytest.raises(Unhealthy, match=GOOD.name) if is_disputed else nullcontext():
        collect_from(tmp_path, "etcd01")
    assert Manifest.read(tmp_path / "backups" / GOOD.document).disputed == is_disputed


def test_collected_backup_is_compressed(tmp_path: Path) -> None:
    collect_from(tmp_path, "etcd01", compress=True)
    (file,) = (tmp_path / "backups").glob("*.db*")
    assert file.name == f"{GOOD.name}.db.gz"
    assert gzip.decompress(file.read_bytes()) == DATA


def test_collecting_does_not_fill_the_local_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        shutil,
        "disk_usage",
        lambda path: SimpleNamespace(free=MIN_FREE + len(DATA) - 1),
    )
    with pytest.raises(OpsError, match="MiB free, "):
        collect_from(tmp_path, "etcd01")
    assert [*(tmp_path / "backups").glob("*.db")] == []


def test_full_local_disk_is_not_blamed_on_a_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fetch_file(host: Any, *_: object) -> None:
        raise OpsError("No space left on device", host=host.name)

    monkeypatch.setattr(backups_on_hosts, "fetch_file", fetch_file)
    with pytest.raises(OpsError) as caught:
        collect_from(tmp_path, "etcd01", "etcd02")
    assert str(caught.value) == "No space left on device"


def test_an_older_backup_does_not_become_the_last_one(tmp_path: Path) -> None:
    newer = manifest(taken=GOOD.taken + timedelta(hours=1))
    LastBackup(store="elsewhere", manifest=newer).write(config(tmp_path))
    collect_from(tmp_path, "etcd01")
    last = LastBackup.read(config(tmp_path))
    assert last
    assert last.manifest == newer


def test_nothing_is_stored_below_a_disk_that_is_not_mounted(tmp_path: Path) -> None:
    collect_from(tmp_path, "etcd01")
    shutil.rmtree(tmp_path / "backups")
    with pytest.raises(Refused, match="is no longer in"):
        collect_from(tmp_path, "etcd01")
    assert not (tmp_path / "backups").exists()
