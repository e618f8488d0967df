"""When the rescue backup may wait, and when the old leader's database is enough."""

import shutil
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops import host_scripts
from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_state.hashkv import hash_of_file
from etcdops.host_results import HostResults
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.tasks.restore import host_steps, late_rescue
from etcdops.tasks.restore.late_rescue import LateRescue, can_wait
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import (
    ACTIVE,
    NAMES,
    interrupted,
    prepared,
    serving,
    status,
    three,
    view,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.support.recordings import snapshots
from tests.unit.recovery.data_dir.synthetic import record, write_snapshot


def with_status(name: str, **fields: object):
    return serving(name, view=view(name, status=status(name, **fields)))


DEGRADED = {
    "stopped": prepared("etcd03", data="wal"),
    "silent": serving("etcd03", view=View()),
    "other cluster": with_status("etcd03", cluster_id=0xC2),
    "different hash function": with_status("etcd03", version="3.5.13"),
    "container": serving("etcd03", runtime=Mock(in_container=True)),
    "interrupted restore": interrupted(serving("etcd03"), "20270101T000000Z-0badcafe"),
}


@pytest.mark.parametrize("fault", DEGRADED)
def test_only_a_healthy_cluster_can_wait(fault: str) -> None:
    assert can_wait(OldCluster(three(serving)))
    facts = HostResults({**three(serving), "etcd03": DEGRADED[fault]})
    assert not can_wait(OldCluster(facts))


def test_two_members_cannot_wait() -> None:
    assert not can_wait(OldCluster(three(serving).without(["etcd03"])))


@pytest.mark.parametrize(
    "fault", ["", "degraded", "no hash", "witness is down", "leader is down"]
)
def test_follower_is_the_witness_unless_the_backup_cannot_wait(monkeypatch, fault: str):
    data = MemberData(hash=None if fault == "no hash" else 7)

    def query(host, revision: int, size: int) -> MemberData:
        assert (host.name, revision, size) == ("etcd02", 40, status().db_size)
        if fault == "witness is down":
            raise HostError("down")
        return data

    def describe(host) -> dict[str, str]:
        if fault == "leader is down":
            raise HostError("down")
        return {"name": host.name}

    monkeypatch.setattr(late_rescue.compare_data, "query_member_data", query)
    monkeypatch.setattr(late_rescue, "describe_member", describe)
    third = DEGRADED["stopped"] if fault == "degraded" else serving("etcd03")
    old = OldCluster(three(serving, with_status("etcd02", revision=40), third))
    expected = LateRescue(old, {"name": "etcd01"}, "etcd02", 40, data)
    rescue = LateRescue.prepare(build_run(fleet=FakeFleet()), old)
    assert rescue == (None if fault else expected)


ENTRY = 20
DOUBTS = ["killed", "restarted", "follower ahead", "hash", "compaction", "revision"]


@pytest.mark.parametrize(
    ("doubt", "values", "compacted"),
    [
        ("", [b"1", b"2"], 0),
        ("", [b"1", b"2"], 2),
        ("", [b"1", b"2", b"written after the query"], 0),
        ("", [b"1", None], 0),
        *((doubt, [b"1", b"2"], 0) for doubt in [*DOUBTS, "no space"]),
    ],
)
def test_leaders_database_is_used_only_without_doubt(
    tmp_path, monkeypatch, doubt: str, values: list, compacted: int
) -> None:
    records = [record(n, value, value or b"1") for n, value in enumerate(values, 2)]
    source = write_snapshot(tmp_path / "db", records, entry=ENTRY, compacted=compacted)
    never = None if None in values else -1  # etcd omits it, or reports -1
    expected = MemberData(
        hash=hash_of_file(source.path, 3) + (doubt == "hash"),
        compact_revision=compacted + (doubt == "compaction") or never,
    )
    stops = dict.fromkeys(NAMES, ACTIVE.pid)
    stops["etcd03"] += doubt == "restarted"
    if doubt == "killed":
        del stops["etcd02"]
    entries = {"etcd02": ENTRY - 1, "etcd03": ENTRY + (doubt == "follower ahead")}

    def fetch_file(host, send, path, progress) -> None:
        assert host.name == "etcd01" and progress
        assert send() == (host_scripts.SEND_MEMBER_FILE, "ID", "db")
        shutil.copy(source.path, path)

    def build_manifest(host, cluster: str, report, info, data: MemberData):
        assert (host.name, report) == ("etcd01", rescue.report)
        assert data.compact_revision == expected.compact_revision
        assert data.revision == info.revision
        known = {"revision": info.revision, "keys": data.keys, "hash": data.hash}
        return snapshots.manifest(cluster=cluster, **known)

    monkeypatch.setattr(
        host_steps, "last_entry_set_aside", lambda host, id_: id_ and entries[host.name]
    )
    monkeypatch.setattr(late_rescue, "fetch_file", fetch_file)
    monkeypatch.setattr(late_rescue, "build_manifest", build_manifest)
    if doubt == "no space":
        monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=0))
    fleet = FakeFleet(lambda name: SimpleNamespace(name=name, run=lambda *args: args))
    run = build_run(fleet=fleet)
    revision = 3 + (doubt == "revision")
    old = OldCluster(three(serving))
    rescue = LateRescue(old, {"token": "t"}, "etcd02", revision, expected)
    with pytest.raises(OpsError) if doubt else nullcontext():
        manifest = rescue._fetch(run, "ID", tmp_path / "copy", stops)
    if not doubt:
        last = source.info.revision
        keys = 0 if None in values else len(values)
        assert (manifest.complete, manifest.entry) == (True, ENTRY)
        assert (manifest.revision, manifest.keys) == (last, keys)
        assert manifest.hash == (hash_of_file(source.path, last) if keys else None)
