"""A minority with different data: how it is diagnosed, and kept out of backups."""

from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from etcdops.errors import HostError, Refused
from etcdops.host_results import HostResults
from etcdops.recovery.lost_writes import last_copy, rollback
from etcdops.recovery.repository.last_seen import known_loss
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots import create, witness
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData, find_skipped_writes
from etcdops.remote.cluster.query_members import query_members
from tests.support.builders.cluster_state import CLUSTER_ID, NAMES, status, view
from tests.support.recordings.snapshots import manifest
from tests.unit.recovery.lost_writes.fake_cluster import FakeCluster

INTACT = MemberData(revision=41, keys=9, hash=1, compact_revision=-1)
DIFFERS = "etcd02 holds different data from the majority (etcd01, etcd03)"


@pytest.fixture
def data(monkeypatch: pytest.MonkeyPatch) -> dict[str, MemberData]:
    """Each member's response to a query for its hash."""
    data = dict.fromkeys(NAMES, INTACT)
    monkeypatch.setattr(
        compare_data, "query_member_data", lambda host, *_: data[host.name]
    )

    def take(host, _, path, **__):
        path.write_text(host.name)
        id_ = f"{status(host.name).member_id:x}"
        return manifest(member=host.name, member_id=id_, revision=41, cluster_id="c1")

    monkeypatch.setattr(create, "take", take)
    monkeypatch.setattr(
        witness, "hash_of_file", lambda path, *_: data[path.read_text()].hash
    )
    monkeypatch.setattr(create, "_recorded_times", lambda *_: [])
    return data


@pytest.fixture
def skipped(cluster: FakeCluster, data: dict[str, MemberData]) -> FakeCluster:
    """A cluster in which etcd02, the first choice for backups, is missing 3 writes."""
    cluster.views["etcd02"] = view("etcd02", status=status("etcd02", revision=38))
    data["etcd02"] = replace(INTACT, revision=38)
    return cluster


@pytest.fixture
def gap(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the revisions disagree, so that a backup compares the hashes."""
    monkeypatch.setattr(compare_data, "stays_behind", lambda *_: True)


def keep_writing(monkeypatch: pytest.MonkeyPatch, *gaps: int) -> None:
    """Apply ten writes before each query, and lower etcd02's revisions by ``gaps``."""
    writes, remaining = count(10, 10), iter(gaps)

    def query(host, *_):
        written = next(writes)
        missing = next(remaining, 0) if host.name == "etcd02" else 0
        applied, revision = status("etcd01").applied + written, 41 + written - missing
        return view(
            "etcd01", status=status(host.name, applied=applied, revision=revision)
        )

    monkeypatch.setattr("etcdops.remote.cluster.query_members.query_member", query)


def backup_source(cluster: FakeCluster, directory: Path) -> str:
    views = query_members(cluster.run)
    return create.snapshot_cluster(cluster.run, views, directory / "db").member


@pytest.mark.parametrize("is_one_down", [False, True])
def test_skipped_writes_are_not_a_rollback(skipped, tmp_path, is_one_down) -> None:
    if is_one_down:
        skipped.views["etcd03"] = HostError("no answer")
    run = skipped.run
    views = query_members(run, also=rollback.PROBES)
    backups = [manifest(revision=41, cluster_id="c1")]
    assert rollback.find(Repository(run), views, backups) is None
    assert known_loss(run.config) is None
    expected = "no majority agrees" if is_one_down else DIFFERS
    assert expected in find_skipped_writes(run, views).message
    assert backup_source(skipped, tmp_path) != "etcd02"


@pytest.mark.parametrize("backed_up", [38, 41])
def test_minority_ahead_is_a_rollback_only_with_evidence(skipped, backed_up) -> None:
    skipped.views["etcd03"] = view("etcd03", status=status("etcd03", revision=38))
    views = query_members(skipped.run, also=rollback.PROBES)
    backups = [manifest(revision=backed_up, cluster_id="c1")]
    message = rollback.find(Repository(skipped.run), views, backups).reason.message
    is_lost = backed_up > 38
    assert ("reverted" if is_lost else "etcd01 holds different data") in message
    assert bool(known_loss(skipped.run.config)) == is_lost
    skipped.data["etcd01"] = (CLUSTER_ID, 41)
    with pytest.raises(Refused, match="only copy"):
        last_copy.refuse_if_last_copy(skipped.run, "etcd01")
    assert find_skipped_writes(skipped.run, views) is None


def test_skipped_writes_are_found_after_the_others_have_compacted(skipped, data):
    data["etcd01"] = data["etcd03"] = MemberData(revision=41)
    views = query_members(skipped.run)
    assert DIFFERS in find_skipped_writes(skipped.run, views).message


def test_member_that_catches_up_is_not_reported(skipped, data) -> None:
    data["etcd02"] = INTACT
    assert find_skipped_writes(skipped.run, query_members(skipped.run)) is None


def test_lagging_member_is_not_even_hashed(cluster, data) -> None:
    data.clear()
    lagging = status("etcd02", revision=38, applied=status("etcd01").applied - 3)
    cluster.views["etcd02"] = view("etcd02", status=lagging)
    assert find_skipped_writes(cluster.run, HostResults(cluster.views)) is None


def test_only_the_differing_member_may_be_replaced(skipped) -> None:
    skipped.data["etcd02"] = (CLUSTER_ID, 38)
    assert last_copy.refuse_if_last_copy(skipped.run, "etcd02") == ""
    with pytest.raises(Refused, match="etcd02 holds different data"):
        last_copy.refuse_if_last_copy(skipped.run, "etcd03")


@pytest.mark.parametrize("gaps", [(), (1,), (1, 1)])
def test_busy_cluster_hashes_one_follower(cluster, data, tmp_path, monkeypatch, gaps):
    del data["etcd01"]
    keep_writing(monkeypatch, *gaps)
    views = HostResults(cluster.views)
    taken = create.snapshot_cluster(cluster.run, views, tmp_path / "db")
    assert (taken.member, taken.hash, taken.disputed) == ("etcd02", 1, False)
    assert not cluster.warnings


def test_new_writes_do_not_hide_a_skipped_one(cluster, data, tmp_path, monkeypatch):
    data["etcd02"] = replace(INTACT, hash=2)
    keep_writing(monkeypatch, *[1] * 10)
    views = HostResults(cluster.views)
    taken = create.snapshot_cluster(cluster.run, views, tmp_path / "db")
    assert taken.member == "etcd03"


def test_member_that_stops_responding_is_not_hashed(skipped, data, tmp_path) -> None:
    views = query_members(skipped.run)
    skipped.views["etcd02"] = view("etcd02", status=None)
    del data["etcd02"]
    assert create.snapshot_cluster(skipped.run, views, tmp_path / "db").hash


def test_snapshot_with_a_minority_hash_is_discarded(cluster, data, tmp_path) -> None:
    data["etcd02"] = replace(INTACT, hash=2)
    assert backup_source(cluster, tmp_path) == "etcd03"
    assert DIFFERS in cluster.warnings[-1]


def test_backup_only_warns_if_no_majority_agrees(cluster, data, tmp_path) -> None:
    data |= {"etcd02": replace(INTACT, hash=2), "etcd03": replace(INTACT, hash=3)}
    assert backup_source(cluster, tmp_path) == "etcd02"
    assert "no majority agrees" in cluster.warnings[-1]


@pytest.mark.parametrize("cause", ["compaction", "upgrade", "no hash"])
@pytest.mark.usefixtures("gap")
def test_incomparable_hashes_are_no_difference(cluster, data, tmp_path, cause) -> None:
    data["etcd02"] = replace(INTACT, hash=2)
    if cause == "compaction":
        data["etcd02"] = replace(data["etcd02"], compact_revision=30)
    elif cause == "no hash":
        data["etcd02"] = MemberData()
    else:
        cluster.views["etcd02"] = view(
            "etcd01", status=status("etcd02", version="3.5.13")
        )
    assert backup_source(cluster, tmp_path) == "etcd02"
    (warning,) = cluster.warnings
    assert "etcd02 could not be compared" in warning


@pytest.mark.parametrize("differs", [False, True])
@pytest.mark.usefixtures("gap")
def test_remaining_hashes_are_still_compared(cluster, data, tmp_path, differs) -> None:
    data["etcd01"] = replace(INTACT, hash=7, compact_revision=30)
    data["etcd02"] = replace(INTACT, hash=2 if differs else 1)
    views = query_members(cluster.run)
    taken = create.snapshot_cluster(cluster.run, views, tmp_path / "db")
    assert taken.disputed == bool(cluster.warnings) == differs
