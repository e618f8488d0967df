"""Rolling restarts of real hosts, and the canary that monitors writes."""

import json
import signal

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.outages import without
from tests.support.cluster.restarts import (
    CANARY,
    PROCESS,
    leader,
    left,
    one_at_a_time,
    watched,
)
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase

RESTART = '[ "$2" = systemctl ] && [ "$3" = restart ]'


def revoke_canary_lease(cluster: Project) -> None:
    """Revoke the lease of the canary's key; an earlier canary's may still exist."""
    answer = cluster.etcdctl("etcd01", f"get --prefix {CANARY} --write-out=json")
    (key,) = json.loads(answer)["kvs"]
    cluster.etcdctl("etcd01", f"lease revoke {key['lease']:x}")


@pytest.mark.slow
def test_restart_neither_loses_nor_fails_writes(cluster: Project, hosts: Hosts) -> None:
    led = leader(cluster)
    before = hosts.each(PROCESS)
    with Writer(cluster) as writer:
        done = cluster.inv("restart", "--canary", "--json")
    watched(done)
    assert done.json()["restarted"][-1] == led
    assert phrase("canary: ") in done.stderr
    assert not set(hosts.each(PROCESS).items()) & set(before.items())
    one_at_a_time(hosts, led)
    assert leader(cluster) != led  # leadership is not transferred back
    assert writer.lost() == {}
    assert left(cluster) == (0, 0)


@pytest.mark.slow
def test_restart_without_a_canary_writes_nothing(
    cluster: Project, hosts: Hosts
) -> None:
    def revision() -> int:
        return int(
            json.loads(cluster.etcdctl("etcd01", "endpoint status --write-out=json"))[
                0
            ]["Status"]["header"]["revision"]
        )

    before = revision()
    document = cluster.inv("restart", "--json").ok().json()
    assert document["canary"] is None
    assert sorted(document["restarted"]) == list(NAMES)
    assert revision() == before


@pytest.mark.slow
def test_restart_stops_when_writes_exceed_max_gap(
    cluster: Project, hosts: Hosts
) -> None:
    before = hosts.each(PROCESS)
    done = cluster.inv("restart", "--max-gap=0.001").failed(
        5, phrase("longer than --max-gap")
    )
    assert "inv restart --max-gap=0.001" in done.stderr
    # With such a low limit, the run stops before the first restart.
    assert hosts.each(PROCESS) == before
    assert left(cluster) == (0, 0)
    cluster.inv("restart", "--canary", "--max-gap=0").failed(2, "--max-gap")


@pytest.mark.slow
def test_restart_stops_between_members_when_a_lock_is_lost(
    cluster: Project, hosts: Hosts
) -> None:
    led, before = leader(cluster), hosts.each(PROCESS)
    first = next(name for name in NAMES if name != led)
    held = hosts.hold(first, "timeout", when=RESTART)
    run = cluster.start("restart", "--canary")
    held.reached()
    revoke_canary_lease(cluster)
    held.release()
    run.end().failed(5, "etcdserver: requested lease not found", "inv restart --canary")
    assert [
        name for name, process in hosts.each(PROCESS).items() if process != before[name]
    ] == [first]
    assert left(cluster) == (0, 0)
    hosts.sh(first, "rm /usr/local/sbin/timeout")


@pytest.mark.slow
def test_restart_is_refused_if_the_canary_cannot_write(
    cluster: Project, hosts: Hosts
) -> None:
    before = hosts.each(PROCESS)
    full = (
        'case "$*" in *"lease grant"*) echo "Error: no room for you" >&2; exit 1 ;;'
        " esac"
    )
    for name in NAMES:
        hosts.put(
            name,
            "/usr/local/sbin/etcdctl",
            f'#!/bin/sh\n{full}\nexec /usr/local/bin/etcdctl "$@"',
        )
    try:
        cluster.inv("restart", "--canary").failed(3, "no room for you", "--no-canary")
        assert "canary-cannot-write" in cluster.refusal_kinds()
    finally:
        hosts.each("rm /usr/local/sbin/etcdctl")
    assert hosts.each(PROCESS) == before


@pytest.mark.slow
def test_canary_continues_from_another_host(cluster: Project, hosts: Hosts) -> None:
    """The canary's host loses power while a different member is being restarted."""
    held = hosts.hold("etcd02", "timeout", when=RESTART)
    run = cluster.start("restart", "--canary", "--json")
    held.reached()
    with without("etcd01", "off", cluster):
        hosts.eventually(lambda: left(cluster, "etcd03")[0] == 2)
    held.release()
    canary = watched(run.end())
    assert canary["writes"] > 10
    assert left(cluster)[0] == 0
    hosts.sh("etcd02", "rm /usr/local/sbin/timeout")


@pytest.mark.slow
def test_killed_run_leaves_no_canary(cluster: Project, hosts: Hosts) -> None:
    held = hosts.hold("etcd02", "timeout", when=RESTART)
    run = cluster.start("restart", "--canary")
    held.reached()
    assert left(cluster)[0] == 1
    run.signal(signal.SIGKILL)
    hosts.eventually(lambda: left(cluster)[0] == 0)
    held.release()
    hosts.sh("etcd02", "rm /usr/local/sbin/timeout")
    hosts.eventually(lambda: cluster.inv("health").code == 0)
    run.end()


@pytest.mark.slow
def test_lost_canary_lease_is_not_reported_as_lost_writes(
    cluster: Project, hosts: Hosts
) -> None:
    held = hosts.hold("etcd02", "timeout", when=RESTART)
    run = cluster.start("restart", "etcd02", "--canary", "--max-gap=60")
    held.reached()
    revoke_canary_lease(cluster)
    hosts.eventually(lambda: left(cluster)[0] == 1)
    held.release()
    said = run.end().stderr
    hosts.sh("etcd02", "rm /usr/local/sbin/timeout")
    assert phrase("a lock was lost") in said
    assert phrase(" LOST") not in said
