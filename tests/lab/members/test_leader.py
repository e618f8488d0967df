"""move-leader on real hosts."""

from __future__ import annotations

import pytest

from tests.support.clients.writer import Writer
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
