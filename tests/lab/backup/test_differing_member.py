"""One member has different data from the other two, and etcd raises no alarm."""

from __future__ import annotations

from functools import partial

import pytest

from etcdops import paths
from tests.lab.conftest import NewProject
from tests.support.cluster import scheduled_backups
from tests.support.cluster.alarms import FLIP, UNLIKE
from tests.support.cluster.skipped_writes import SKIPPED, skip_writes
from tests.support.hosts import Hosts
from tests.support.phrases import phrase

DIFFERS = f"etcd01 holds {phrase('different data from the majority')}"


def scheduled_backup_succeeds(hosts: Hosts, name: str) -> bool:
    """Run a host's scheduled backup as if it were that member's turn."""
    hosts.sh(name, f"sed -i.orig 's/^turn=.*/turn=$me/' {paths.BACKUP}")
    _, made = scheduled_backups.run(hosts, (name,))
    if not made:
        assert phrase("holds different data") in scheduled_backups.said(hosts, name)
    hosts.sh(name, f"mv {paths.BACKUP}.orig {paths.BACKUP}; systemctl reset-failed")
    return bool(made)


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
    assert not scheduled_backup_succeeds(hosts, "etcd01")
    assert scheduled_backup_succeeds(hosts, "etcd02")
    cluster.inv("replace-member", "etcd02", "--yes").failed(3, DIFFERS)

    hosts.sh("etcd01", "systemctl stop etcd")
    cluster.inv("backup").ok()
    cluster.inv("replace-member", "etcd01", "--yes").ok()
    cluster.inv("check-data").ok()
    cluster.inv("status").ok()


@pytest.mark.slow
def test_member_with_a_flipped_byte_is_not_backed_up(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = project()
    cluster.config["cluster"]["settings"] = UNLIKE
    cluster.write()
    cluster.inv("deploy").ok()
    scheduled_backups.schedule_only(cluster)
    cluster.etcdctl("etcd02", "put /a the-truth-and")
    hosts.sh("etcd01", FLIP)

    assert DIFFERS in cluster.inv("backup").ok().stderr
    assert cluster.inv("get", "/a", "--snapshot=latest").ok().lines == ["the-truth-and"]
    assert not scheduled_backup_succeeds(hosts, "etcd01")
    assert scheduled_backup_succeeds(hosts, "etcd02")
