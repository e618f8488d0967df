"""Rotation of leaf certificates, in healthy and in unavailable clusters."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.certificates import (
    PID,
    SSL,
    expire,
    issued,
    serial,
    shown,
)
from tests.support.cluster.members import killed_at
from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase


@contextmanager
def rotated(project: Project) -> Iterator[None]:
    """Assert that the block replaces every leaf certificate without a restart.

    The cluster can be shared again afterwards.
    """
    hosts, before, pids = project.hosts, issued(project), project.hosts.each(PID)
    own = serial(project.directory / "pki/client.pem")
    yield
    after = shown(project)
    assert after == issued(project)
    assert set(after.values()).isdisjoint(before.values())
    assert serial(project.directory / "pki/client.pem") != own
    assert hosts.each(PID) == pids
    assert not (project.directory / "pki/rotating").exists()
    project.healthy()
    assert project.inv("deploy").ok().stdout.startswith(phrase("nothing to do"))
    project.adopt()


def test_all_leaf_certificates_rotate_without_a_failed_handshake(
    cluster: Project, hosts: Hosts
) -> None:
    """The control machine's clock is two hours ahead during the rotation."""
    before = hosts.listing(), shown(cluster), issued(cluster)
    lines = cluster.inv("rotate-certs", "--dry-run").ok().lines
    assert (
        len([line for line in lines if line.split()[:2] == ["here", phrase("renew")]])
        == 10
    )
    assert ["etcd02", f"{SSL}/peer.pem"] in [line.split()[:2] for line in lines]
    assert (hosts.listing(), shown(cluster), issued(cluster)) == before
    with rotated(cluster), Writer(cluster, fresh=True) as writer:
        with cluster.wrong_clock(7200):
            cluster.inv("rotate-certs").ok()
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
    print(f"{len(writer.acknowledged)} writes, a handshake for each")
    assert writer.failures == []
    assert writer.lost() == {}


@pytest.mark.slow
def test_killed_rotation_resumes_without_issuing_again(
    cluster: Project, hosts: Hosts
) -> None:
    with rotated(cluster):
        held = hosts.hold("etcd02", "install", when='[ "$2" = 600 ]')
        killed_at(cluster, held, "install", cluster.start("rotate-certs"))
        made = issued(cluster)
        assert shown(cluster) != made
        findings = cluster.inv("doctor", "--json").failed(5).json()["findings"]
        (advice,) = [finding["do"] for finding in findings if finding["check"] == "pki"]
        assert advice.endswith("inv rotate-certs")
        cluster.inv("rotate-certs").ok()
        assert issued(cluster) == made


@pytest.mark.slow
def test_rotation_is_incomplete_while_a_member_is_down(
    cluster: Project, hosts: Hosts
) -> None:
    """The member's new certificates are installed, but cannot be verified."""
    hosts.sh("etcd03", "systemctl stop etcd")
    before = issued(cluster)
    cluster.inv("rotate-certs").failed(
        5,
        phrase("installed, but not tested"),
        "etcd03",
        "inv start",
        "inv rotate-certs",
    )
    made = issued(cluster)
    assert set(made.values()).isdisjoint(before.values())
    cluster.inv("start").ok()
    cluster.inv("rotate-certs").ok()
    assert issued(cluster) == shown(cluster) == made
    cluster.adopt()


@pytest.mark.slow
@pytest.mark.parametrize("signal_", [None, signal.SIGKILL], ids=["in one go", "killed"])
def test_expired_leaves_of_a_cluster_that_is_down_are_replaced(
    cluster: Project, hosts: Hosts, signal_: signal.Signals | None
) -> None:
    expire(cluster)
    hosts.eventually(lambda: cluster.inv("health").code == 5)
    with rotated(cluster):
        if signal_:
            held = hosts.hold("etcd02", "install", when='[ "$2" = 600 ]')
            killed_at(cluster, held, "install", cluster.start("rotate-certs"))
        cluster.inv("rotate-certs").ok()
