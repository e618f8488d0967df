"""move-leader on real hosts."""

import json

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.members import address
from tests.support.cluster.outages import without
from tests.support.cluster.restarts import leads
from tests.support.hosts import NAMES, Project
from tests.support.phrases import phrase


@pytest.mark.parametrize(
    "name",
    [NAMES[0], *(pytest.param(name, marks=pytest.mark.slow) for name in NAMES[1:])],
)
def test_leadership_moves_to_the_requested_member(cluster: Project, name: str) -> None:
    before = leads(cluster)
    done = cluster.inv("move-leader", f"--to={name}").ok()
    unchanged = phrase("is already the leader")
    assert (unchanged in done.stdout) == (before == name)
    assert leads(cluster) == name
    assert unchanged in cluster.inv("move-leader", f"--to={name}").ok().stdout
    assert leads(cluster) == name


def test_successor_is_chosen_and_no_write_is_lost(
    cluster: Project,
) -> None:
    before = leads(cluster)
    would = cluster.inv("move-leader", "--dry-run").ok().lines
    assert leads(cluster) == before
    assert would[0].startswith(f"{before}  etcdctl move-leader")
    with Writer(cluster) as writer:
        cluster.inv("move-leader").ok()
    assert leads(cluster) != before
    assert writer.lost() == {}


@pytest.mark.slow
def test_transfer_is_repeated_if_the_old_leader_returns(cluster: Project) -> None:
    before = leads(cluster)
    target = next(name for name in NAMES if name != before)
    (own,) = json.loads(cluster.etcdctl(before, "endpoint status --write-out=json"))
    wrapper = f"""#!/bin/sh
/usr/local/bin/etcdctl "$@" || exit
case $* in *move-leader*) rm "$0" ;; *) exit ;; esac
cd /etc/etcd/ssl && etcdctl --cacert=ca.pem --cert=client.pem --key=client-key.pem \\
    --endpoints=https://{address(target)}:2379 move-leader {own["Status"]["leader"]:x}
"""
    cluster.hosts.put(before, "/usr/local/sbin/etcdctl", wrapper)
    done = cluster.inv("move-leader", f"--to={target}").ok()
    assert phrase("lost the leadership right after the transfer") in done.stderr
    assert leads(cluster) == target


@pytest.mark.slow
def test_member_that_cannot_lead_is_refused(cluster: Project) -> None:
    with without("etcd02", "cut", cluster):
        before = leads_of_the_others(cluster)
        cluster.inv("move-leader", "--to=etcd02").failed(3, "198.18.40.102:22")
        assert "cannot-lead" in cluster.refusal_kinds()
        assert leads_of_the_others(cluster) == before
        cluster.inv("move-leader").ok()
        assert leads_of_the_others(cluster) != before
    cluster.inv("move-leader", "--to=etcd09").failed(2, "etcd09")


def leads_of_the_others(cluster: Project) -> str:
    """Return the leader while one member is unreachable."""
    rows = cluster.inv("status", "--json").failed(4).json()["members"]
    (leader,) = [row["member"] for row in rows if row["role"] == "leader"]
    return str(leader)


@pytest.mark.slow
def test_leadership_is_moved_off_a_host_without_ssh(cluster: Project) -> None:
    before = leads(cluster)
    cluster.hosts.firewall(before, "tcp dport 22 drop")
    try:
        done = cluster.inv("move-leader", before).ok()
        assert phrase("is already the leader") in done.stdout
        assert f"from {before}" in cluster.inv("move-leader").ok().stdout
    finally:
        cluster.hosts.firewall(before, "")
    assert leads(cluster) != before
