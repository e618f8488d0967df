"""Most hosts revert to old data, as after a rollback to disk snapshots."""

import re

import pytest

from tests.support.cluster.scheduled_backups import one
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase

DATA, OLD = "/var/lib/etcd/default.etcd", "/var/tmp/old"
OTHERS = ("etcd01", "etcd02")
MISSING_WRITES = phrase("writes are missing")


@pytest.mark.slow
def test_member_with_the_only_copy_of_writes_is_protected(
    cluster: Project, hosts: Hosts
) -> None:
    cluster.inv("stop", "--yes").ok()
    hosts.each(f"rm -rf {OLD}; cp -a {DATA} {OLD}")
    cluster.inv("start").ok()
    # Write several times: a killed member may not know that the last one committed.
    for number in range(5):
        cluster.etcdctl("etcd01", f"put /late {number}")
    hosts.each("systemctl kill -s KILL etcd; systemctl stop etcd")
    hosts.each(f"rm -r {DATA}; mv {OLD} {DATA}; systemctl start etcd", OTHERS)
    # Force another election; otherwise etcd03 could still lead, and lose nothing.
    hosts.each("systemctl restart etcd", OTHERS)
    hosts.sh("etcd03", "systemctl start --no-block etcd")
    # On a busy machine, the members need some time to elect a leader.
    late = "get /late 2>/dev/null || echo not yet"
    hosts.eventually(lambda: cluster.etcdctl("etcd01", late) == "")

    hosts.eventually(lambda: MISSING_WRITES in cluster.inv("status").stderr)
    cluster.inv("status").failed(5, MISSING_WRITES, "inv restore --from-member=etcd03")
    for task in ("replace-member", "remove-member"):
        cluster.inv(task, "etcd03", "--yes").failed(3)
        assert "last-copy-of-writes" in cluster.refusal_kinds()
    cluster.inv("restore", "--from-member=etcd03", "--yes").ok()
    assert cluster.etcdctl("etcd01", "get /late") == "/late\n4"
    cluster.inv("status").ok()
    hosts.each(f"rm -rf {OLD}", NAMES)
    cluster.adopt()


@pytest.mark.slow
def test_rollback_of_all_disks_is_detected_from_a_backup(
    with_store: Project, hosts: Hosts
) -> None:
    """Only a local backup has the writes, and their revisions are soon reused."""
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
def test_rollback_is_detected_from_a_scheduled_backup(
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
    # Run this before status, which would record the rollback on the control machine.
    assert MISSING_WRITES in cluster.inv("backup").ok().stderr
    said = cluster.inv("status").failed(5, MISSING_WRITES).stderr
    advice = re.search(r"inv (restore test-[\w-]+)", said)
    assert advice
    assert advice[0] in of_latest
    cluster.inv("snapshot.verify", f"{advice[1].split()[1]}.db").ok()
    cluster.inv(*advice[1].split(), "--yes").ok()
    assert cluster.etcdctl("etcd01", "get /late") == "/late\n2"
    cluster.inv("snapshot.unschedule").ok()
