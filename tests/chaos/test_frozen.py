"""A member frozen by SIGSTOP: its connections stay open, but it never responds."""

import contextlib
from collections.abc import Iterator

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.deployment import settled
from tests.support.cluster.outages import away_from_the_others
from tests.support.cluster.restarts import in_turn
from tests.support.hosts import NAMES, Hosts, Project


@contextlib.contextmanager
def frozen(project: Project, name: str) -> Iterator[None]:
    project.hosts.sh(name, "systemctl kill --signal=STOP etcd")
    try:
        yield
    finally:
        project.hosts.sh(name, "systemctl kill --signal=CONT etcd")


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_cluster_tolerates_a_frozen_member(
    cluster: Project, hosts: Hosts, who: str
) -> None:
    """Faults 7 and 16: the others keep serving, and the member catches up later."""
    first, _, led = in_turn(cluster)
    name = led if who == "leader" else first
    other = min(set(NAMES) - {name})
    with Writer(cluster) as writer:
        writer.goes_on()
        with frozen(cluster, name):
            writer.goes_on()
            away_from_the_others(cluster, name, other)
        hosts.eventually(lambda: cluster.inv("health").code == 0)
        writer.goes_on()
    assert writer.lost() == {}
    cluster.inv("deploy").ok()
    settled(cluster)
