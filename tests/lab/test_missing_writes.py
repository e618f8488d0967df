"""Old data comes back on most hosts, as with last night's snapshots of their disks."""

from __future__ import annotations

import re

import pytest

from tests.hosts import NAMES, Hosts, Project
from tests.lab.scheduled_backups import one
from tests.phrases import phrase

DATA, OLD = "/var/lib/etcd/default.etcd", "/var/tmp/old"
OTHERS = ("etcd01", "etcd02")
MISSING_WRITES = phrase("writes are missing")


def test_old_data_on_most_hosts(cluster: Project, hosts: Hosts) -> None:
    cluster.inv("stop", "--yes").ok()
    hosts.each(f"rm -rf {OLD}; cp -a {DATA} {OLD}")
    cluster.inv("start").ok()
    # a member that was killed knows of the last one only from the others
    for number in range(5):
        cluster.etcdctl("etcd01", f"put /late {number}")
    hosts.each("systemctl kill -s KILL etcd; systemctl stop etcd")
    hosts.each(f"rm -r {DATA}; mv {OLD} {DATA}; systemctl start etcd", OTHERS)
    # one more election, or etcd03 could still become the leader, and nothing is lost
    hosts.each("systemctl restart etcd", OTHERS)
    hosts.sh("etcd03", "systemctl start --no-block etcd")
    # on a busy machine, the members need some time to agree on a leader
    late = "get /late 2>/dev/null || echo not yet"
    hosts.eventually(lambda: cluster.etcdctl("etcd01", late) == "")

    hosts.eventually(lambda: MISSING_WRITES in cluster.inv("status").stderr)
    cluster.inv("status").failed(5, MISSING_WRITES, "inv restore etcd03")
    for task in ("replace-member", "remove-member"):
        cluster.inv(task, "etcd03", "--yes").failed(3)
        assert "last-copy-of-writes" in cluster.refusal_kinds()
    cluster.inv("restore", "etcd03", "--yes").ok()
    assert cluster.etcdctl("etcd01", "get /late") == "/late\n4"
    cluster.inv("status").ok()
    hosts.each(f"rm -rf {OLD}", NAMES)
    cluster.adopt()


@pytest.mark.slow
def test_whole_disks_come_back_and_clients_go_on(
    with_store: Project, hosts: Hosts
) -> None:
    """Only a backup on this machine knows of the writes, and soon the cluster has such
    revisions again."""
    cluster = with_store
    cluster.inv("stop", "--yes").ok()
    hosts.each(f"rm -rf {OLD}; cp -a {DATA} {OLD}")
    cluster.inv("start").ok()
    cluster.etcdctl("etcd01", "put /late 1")
    name = cluster.inv("backup", "--json").ok().json()["name"]
    cluster.inv("stop", "--yes").ok()
    hosts.each(f"rm -rf {DATA} /var/lib/etcdops/times*; mv {OLD} {DATA}")
    cluster.inv("start").ok()

    advice = (MISSING_WRITES, f"inv restore {name}")
    warning = cluster.inv("backup").ok().stderr
    assert all(words in warning for words in advice)
    for number in range(3):
        cluster.etcdctl("etcd01", f"put /other {number}")
    cluster.inv("status").failed(5, *advice)
    cluster.inv("upkeep").failed(5, *advice)
    cluster.inv("backup").ok()
    cluster.inv("snapshot.prune", "--keep=1").ok()
    said = cluster.inv("restore", name, "--yes").ok().stderr
    assert phrase("everything that is not in this snapshot") in said
    assert cluster.etcdctl("etcd01", "get /late") == "/late\n1"
    cluster.inv("status").ok()


@pytest.mark.slow
def test_only_a_scheduled_backup_has_the_writes(
    with_store: Project, hosts: Hosts
) -> None:
    cluster = with_store
    cluster.inv("snapshot.schedule").ok()
    cluster.inv("backup").ok()
    cluster.inv("stop", "--yes").ok()
    hosts.each(f"rm -rf {OLD}; cp -a {DATA} {OLD}")
    cluster.inv("start").ok()
    cluster.etcdctl("etcd01", "put /late 2")
    one(hosts)
    cluster.inv("stop", "--yes").ok()
    hosts.each(f"rm -r {DATA}; mv {OLD} {DATA}")
    cluster.inv("start").ok()

    of_latest = cluster.inv("restore", "latest", "--dry-run").ok().stderr
    # before status, which would remember it on this machine
    assert MISSING_WRITES in cluster.inv("backup").ok().stderr
    said = cluster.inv("status").failed(5, MISSING_WRITES).stderr
    advice = re.search(r"inv (restore test-[\w-]+)", said)
    assert advice
    assert advice[0] in of_latest
    cluster.inv("snapshot.verify", f"{advice[1].split()[1]}.db").ok()
    cluster.inv(*advice[1].split(), "--yes").ok()
    assert cluster.etcdctl("etcd01", "get /late") == "/late\n2"
    cluster.inv("snapshot.unschedule").ok()
