"""When the rescue backup may wait, and when the old leader's database is enough."""

import shutil
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal_entries import last_entry_in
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
    "doubt",
    ["", "killed", "restarted", "follower ahead", "hash", "compaction", "revision"],
)
def test_leaders_database_is_used_only_without_doubt(
    tmp_path, monkeypatch, doubt: str
) -> None:
    source = snapshots.put(tmp_path / "db", snapshots.content("3.6.16"))
    info = verify_snapshot(source)
    entry = last_entry_in(source)
    hash_ = hash_of_file(source, info.revision)
    expected = MemberData(
        hash=hash_ + (doubt == "hash"),
        compact_revision=(info.compact_revision or 0) + (doubt == "compaction") or -1,
    )
    stops = dict.fromkeys(NAMES, ACTIVE.pid)
    stops["etcd03"] += doubt == "restarted"
    if doubt == "killed":
        del stops["etcd02"]
    entries = {"etcd02": entry - 1, "etcd03": entry + (doubt == "follower ahead")}
    monkeypatch.setattr(
        host_steps, "last_entry_set_aside", lambda host, _: entries[host.name]
    )
    monkeypatch.setattr(
        late_rescue, "fetch_file", lambda _, __, path, ___: shutil.copy(source, path)
    )
    monkeypatch.setattr(
        late_rescue,
        "build_manifest",
        lambda *args: snapshots.manifest().model_copy(update={"hash": args[-1].hash}),
    )
    run = build_run()
    run._fleet = FakeFleet(lambda name: SimpleNamespace(name=name, run=print))
    revision = info.revision + (doubt == "revision")
    rescue = LateRescue(OldCluster(three(serving)), {}, "etcd02", revision, expected)
    with pytest.raises(OpsError) if doubt else nullcontext():
        manifest = rescue._fetch(run, "ID", tmp_path / "copy", stops)
        assert (manifest.complete, manifest.entry, manifest.hash) == (
            True,
            entry,
            hash_,
        )
