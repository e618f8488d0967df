"""Backups avoid a member that has skipped writes, without hashing all members."""

import json
from functools import partial

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import scheduled_backups
from tests.support.cluster.hashes import hash_counts
from tests.support.cluster.skipped_writes import SKIPPED, skip_writes
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

DIFFERS = f"etcd01 holds {phrase('different data from the majority')}"


def scheduled_backup_source(hosts: Hosts, turn: str) -> str:
    """Run the scheduled backup on the turn of one member, and return who took it."""
    source = scheduled_backups.on_turn_of(hosts, turn)
    if source != turn:
        assert phrase("holds different data") in scheduled_backups.said(hosts, turn)
    hosts.each("systemctl reset-failed")
    return source


def make_etcd01_leader(cluster: Project) -> None:
    (status,) = json.loads(cluster.etcdctl("etcd01", "endpoint status -w json"))
    id_ = status["Status"]["header"]["member_id"]
    for name in ("etcd02", "etcd03"):  # only the leader accepts this
        cluster.etcdctl(name, f"move-leader {id_:x} || true")
    (status,) = json.loads(cluster.etcdctl("etcd01", "endpoint status -w json"))
    assert status["Status"]["leader"] == id_


@pytest.mark.slow
def test_member_that_skipped_writes_is_named_until_it_is_replaced(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = project()
    cluster.config["backup"] = {"continuous": {"keep": "7d", "every": "6h"}}
    cluster.write()
    cluster.inv("deploy").ok()
    scheduled_backups.schedule_only(cluster)
    skip_writes(hosts, "etcd01", partial(cluster.etcdctl, "etcd02"))
    # A crash can also lose writes that the member's host has already recorded.
    record, reached = "systemctl start etcdops-times", "/var/lib/etcdops/times.reached"
    hosts.each(record)
    highest = hosts.sh("etcd02", f"cat {reached}")
    hosts.sh("etcd01", f"echo {highest} >{reached}; {record}")
    assert hosts.sh("etcd01", f"cat {reached}") == highest

    for task in ("status", "check-data", "doctor", "upkeep"):
        done = cluster.inv(task).failed(5)
        assert DIFFERS in done.stdout + done.stderr, done
        assert phrase("writes are missing") not in done.stdout + done.stderr
    assert DIFFERS in cluster.inv("backup").ok().stderr
    assert cluster.inv("keys", "--snapshot=latest").ok().lines == SKIPPED
    cluster.etcdctl("etcd02", "put /only-in-the-wal 1")
    cluster.inv("upkeep").failed(5, f"{phrase('reading the WAL from')} etcd02")
    cluster.inv("restore", "latest", "--dry-run").ok()
    assert scheduled_backup_source(hosts, "etcd01") != "etcd01"
    assert scheduled_backup_source(hosts, "etcd02") == "etcd02"
    cluster.inv("replace-member", "etcd02", "--yes").failed(3, DIFFERS)

    hosts.sh("etcd01", "systemctl stop etcd")
    cluster.inv("backup").ok()
    cluster.inv("replace-member", "etcd01", "--yes").ok()
    cluster.inv("check-data").ok()
    cluster.inv("status").ok()


@pytest.mark.slow
def test_busy_cluster_is_compared_only_after_skipped_writes(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = project()
    cluster.inv("deploy").ok()
    make_etcd01_leader(cluster)
    before = hash_counts(cluster)
    with Writer(cluster):
        scheduled_backups.schedule_only(cluster)
        source = cluster.inv("backup", "--json").ok().json()["member"]
        for turn in NAMES:
            assert scheduled_backup_source(hosts, turn) == turn
        cluster.inv("status").ok()
        (witness,) = {"etcd02", "etcd03"} - {source}
        assert hash_counts(cluster) - before == {witness: 1}
        assert len(cluster.inv("snapshot.list", "--json").ok().json()["on_hosts"]) == 3
        verified = cluster.inv("snapshot.verify", "latest").ok()
        assert phrase("a newer backup than") in verified.stderr
        cluster.inv(
            "upkeep"
        ).ok()  # hashes one to collect, and one for the test restore
        hashed = hash_counts(cluster) - before
        assert (hashed.total(), hashed["etcd01"]) == (3, 0)

    skip_writes(hosts, "etcd01", partial(cluster.etcdctl, "etcd02"))
    with Writer(cluster) as writer:
        writer.goes_on()
        assert cluster.inv("backup", "--json").ok().json()["member"] != "etcd01"
        assert scheduled_backup_source(hosts, "etcd01") != "etcd01"
        make_etcd01_leader(cluster)
        assert scheduled_backup_source(hosts, "etcd01") != "etcd01"
