"""Detecting writes that only one member has, by comparing the members' WALs."""

import re
from dataclasses import replace

import pytest

from etcdops import host_scripts
from etcdops.errors import HostError, OpsError, Unreachable
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.protobuf import message
from etcdops.recovery.lost_writes import diverged_member
from etcdops.recovery.plan.member_wal import WALS
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    member,
    silent,
    status,
    view,
)
from tests.support.builders.host_wals import (
    Record,
    commit,
    committed,
    new_member,
    put,
    snapshot,
    write,
)
from tests.support.fakes.hosts import FakeHosts
from tests.unit.recovery.lost_writes.fake_cluster import FakeCluster

OTHERS = [*committed(1, 5), put(6, term=2), put(7, term=2), commit(7)]
# Field numbers of InternalRaftRequest.
DELETE, COMPACTION, USER_ADD, USER_GET = 5, 7, 1100, 1102


def of_kind(index: int, field: int) -> Record:
    request = message((field, message((1, b"x") if field != COMPACTION else (1, 9))))
    return wal.ENTRY, message((1, 0), (2, 1), (3, index), (4, request))


def rewritten(first: int, last: int) -> list[Record]:
    """Return committed entries that differ from those of ``committed``."""
    return [*(put(index, term=2) for index in range(first, last + 1)), commit(last)]


def missing_writes(cluster: FakeCluster) -> int:
    """Return the number of writes that ``find`` reports for etcd03."""
    views = query_members(cluster.run, also=[WALS])
    reason = diverged_member.find(cluster.run, views, "etcd03")
    if reason is None:
        return 0
    assert reason.host == "etcd03"
    return int(re.findall(r"(\d+) acknowledged write", reason.message)[0])


@pytest.fixture
def diverged(cluster: FakeCluster) -> FakeCluster:
    """A cluster that is missing two writes of the stopped etcd03."""
    cluster.views["etcd03"] = silent()
    cluster.add_wal("etcd01", OTHERS)
    cluster.add_wal("etcd03", committed(1, 1), aside="aside-1")
    cluster.add_wal("etcd03", committed(1, 7))
    return cluster


@pytest.mark.parametrize(
    ("views", "expected"),
    [
        ({}, 2),
        ({"etcd02": Unreachable("no route")}, 2),
        ({"etcd03": view("etcd03", healthy=False)}, 2),
        ({"etcd03": view("etcd03", status=None)}, 2),
        ({"etcd03": view("etcd01", status=status("etcd03", leader="etcd03"))}, 2),
        (
            {
                "etcd02": silent(),
                "etcd03": view("etcd01", status=status("etcd03", leader="etcd02")),
            },
            2,
        ),
        ({"etcd03": view("etcd03")}, 0),
        ({"etcd03": silent(waits_for_disk=True)}, 0),
        ({"etcd03": Unreachable("no route")}, 0),
        ({"etcd01": view("etcd01", healthy=False)}, 0),
        ({"etcd01": view("etcd01", status=status("etcd01", cluster_id=7))}, 0),
    ],
)
def test_wal_is_compared_with_serving_members_that_it_does_not_follow(
    diverged: FakeCluster, views, expected: int
) -> None:
    diverged.views |= views
    assert missing_writes(diverged) == expected


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ([committed(1, 5)], 0),
        ([committed(1, 9)], 4),
        ([[*committed(1, 5), put(6)]], 0),
        ([[*committed(1, 5), of_kind(6, DELETE), of_kind(7, USER_ADD), commit(7)]], 2),
        ([[*committed(1, 5), of_kind(6, COMPACTION), commit(6)]], 0),
        ([[*committed(1, 5), of_kind(6, USER_GET), new_member(7), commit(7)]], 0),
        ([committed(1, 6), committed(7, 9), [], []], 3),
        ([committed(1, 9), [], [], []], 0),
    ],
)
def test_only_committed_writes_in_the_newest_file_with_any_are_counted(
    cluster: FakeCluster, files, expected: int
) -> None:
    cluster.views["etcd03"] = silent()
    cluster.add_wal("etcd01", OTHERS)
    cluster.add_wal("etcd03", *files)
    assert missing_writes(cluster) == expected


@pytest.mark.parametrize(
    ("wals", "expected"),
    [
        ({}, 0),
        ({5: rewritten(5, 9)}, 3),
        ({0: committed(1, 6)}, 1),
        ({0: committed(1, 5)}, 2),
        ({8: rewritten(8, 9)}, 0),
        ({0: [snapshot(20), *committed(21, 22)]}, 0),
        ({0: rewritten(1, 3), 6: rewritten(6, 7)}, 3),
        ({0: committed(1, 3), 6: rewritten(6, 7)}, 1),
    ],
)
def test_writes_that_no_other_wal_covers_are_not_counted(
    cluster: FakeCluster, wals, expected: int
) -> None:
    """``wals`` has the WALs of the serving members, keyed by their first entry."""
    cluster.views["etcd03"] = silent()
    cluster.add_wal("etcd03", committed(1, 7))
    for name, (first, records) in zip(NAMES, wals.items(), strict=False):
        cluster.add_wal(name, records, first=first)
    assert missing_writes(cluster) == expected


def test_unreadable_wal_is_only_a_warning(diverged: FakeCluster) -> None:
    diverged.fetch_errors["etcd03"] = HostError("I/O error")
    assert missing_writes(diverged) == 0
    assert len(diverged.warnings) == 1


def test_local_error_is_not_mistaken_for_an_unreadable_wal(
    diverged: FakeCluster,
) -> None:
    diverged.fetch_errors["etcd03"] = OpsError("the disk is full")
    with pytest.raises(OpsError, match="the disk is full"):
        missing_writes(diverged)


@pytest.mark.parametrize(
    ("names", "count"), [([], 0), (["etcd02"], 0), (["etcd02", "etcd03"], 1)]
)
def test_restore_warns_of_each_diverged_member(diverged, names, count) -> None:
    diverged_member.warn(diverged.run, names)
    assert len(diverged.warnings) == count


@pytest.mark.parametrize(
    ("listed", "error", "hosts"),
    [
        (NAMES, None, []),
        (NAMES[:2], None, ["etcd03"]),
        (NAMES[:2], OpsError("read-only file system"), []),
    ],
)
def test_former_members_are_those_that_the_others_do_not_list(
    diverged: FakeCluster, listed, error, hosts
) -> None:
    members = tuple(map(member, listed))
    diverged.views = {name: view(name, members=members) for name in NAMES[:2]}
    diverged.views["etcd03"] = view("etcd01", status=status("etcd03", leader="etcd03"))
    diverged.fetch_errors["etcd03"] = error
    views = query_members(diverged.run, NAMES[::-1] if error else NAMES, also=[WALS])
    reasons = diverged_member.find_in_former_members(diverged.run, views)
    assert [reason.host for reason in reasons] == hosts
    assert len(diverged.warnings) == bool(error)


@pytest.mark.parametrize(
    ("wal_id", "has_quorum", "expected"),
    [(7, True, True), (7, False, False), (CLUSTER_ID, True, False), (0, True, False)],
)
def test_data_is_from_an_older_cluster_if_no_serving_member_has_its_id(
    cluster: FakeCluster, wal_id: int, has_quorum: bool, expected: bool
) -> None:
    cluster.views = {name: view(name, healthy=has_quorum) for name in NAMES}
    cluster.views["etcd03"] = view("etcd01", status=status("etcd03", cluster_id=wal_id))
    if wal_id:
        cluster.add_wal("etcd03", [], cluster=wal_id)
    views = query_members(cluster.run, also=[WALS])
    assert diverged_member.is_from_older_cluster(views, "etcd03") is expected


def test_find_counts_the_writes_that_only_the_member_has(fake_hosts: FakeHosts) -> None:
    write(fake_hosts["etcd01"], OTHERS)
    write(fake_hosts["etcd02"], committed(1, 9))
    run = fake_hosts.run()
    leader = view("etcd01")
    answers = {"etcd01": leader, "etcd02": silent()}

    def with_log(host: Host) -> object:
        logs = WALS.parse(Report(host.run(host_scripts.MEMBER_WALS).stdout))
        return replace(answers[host.name], probed={WALS: logs})

    reason = diverged_member.find(run, run.fleet.all(with_log, answers), "etcd02")
    assert "4 acknowledged writes" in reason.message
