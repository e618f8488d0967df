"""Power cuts and full or one-way network partitions while clients are writing."""

import contextlib

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.deployment import settled
from tests.support.cluster.held_commands import AT_RESTART
from tests.support.cluster.members import address, cut_off
from tests.support.cluster.outages import away_from_the_others, nothing_half_written
from tests.support.cluster.restarts import PROCESS, in_turn
from tests.support.hosts import NAMES, Hosts, Project


def impatient(project: Project) -> contextlib.AbstractContextManager[None]:
    """Shorten the command timeout, so that tasks give up on a lost host sooner."""
    return project.changed("ssh", command_timeout=12)


@pytest.mark.parametrize("fault", ["off", "cut"])
def test_rolling_restart_stops_when_another_member_is_lost(
    cluster: Project, hosts: Hosts, fault: str
) -> None:
    """Fault 7: the run stops before the next restart, and a later run continues."""
    first, second, led = in_turn(cluster)
    before = hosts.each(PROCESS)
    with (
        cluster.changed("cluster", settings={"snapshot-count": 9100}),
        impatient(cluster),
        Writer(cluster) as writer,
    ):
        held = hosts.hold(first, "timeout", when=AT_RESTART)
        run = cluster.start("deploy")
        held.reached()
        (hosts.lab.off if fault == "off" else hosts.lab.cut)(second)
        held.release()
        run.end().failed(5, f"{second}: ", "inv deploy")
        assert hosts.sh(led, PROCESS) == before[led]
        writer.goes_on()
        (hosts.lab.on if fault == "off" else hosts.lab.heal)(second)
        hosts.sh(first, "rm /usr/local/sbin/timeout")
        hosts.eventually(lambda: cluster.inv("health").code == 0)
        cluster.inv("deploy").ok()
        settled(cluster)
    assert writer.lost() == {}
    cluster.inv("deploy").ok()


def test_deploy_resumes_after_connection_loss_during_a_command(
    cluster: Project, hosts: Hosts
) -> None:
    """Fault 8: no file is half-written, the run fails, and the next one continues."""
    first, second, led = in_turn(cluster)
    before = hosts.each(PROCESS)
    with (
        cluster.changed("cluster", settings={"snapshot-count": 9200}),
        impatient(cluster),
        Writer(cluster) as writer,
    ):
        held = hosts.hold(
            first, "mv", when="case $* in *etcd.conf*) true ;; *) false ;; esac"
        )
        run = cluster.start("deploy")
        held.reached()
        hosts.lab.cut(first)
        held.release()
        run.end().failed(4, f"error: {first}: ")
        assert hosts.each(PROCESS, (second, led)) == {
            name: before[name] for name in (second, led)
        }
        writer.goes_on()
        nothing_half_written(hosts)
        hosts.lab.heal(first)
        hosts.sh(first, "rm /usr/local/sbin/mv")
        hosts.eventually(lambda: cluster.inv("health").code == 0)
        cluster.inv("deploy").ok()
        settled(cluster)
    assert writer.lost() == {}
    cluster.inv("deploy").ok()


def leads_elsewhere(project: Project, name: str) -> bool:
    other = min(set(NAMES) - {name})
    return "is healthy" in project.etcdctl(
        other, "--command-timeout=1s endpoint health 2>&1; true"
    )


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_cluster_tolerates_a_member_that_cannot_reach_its_peers(
    cluster: Project, hosts: Hosts, who: str
) -> None:
    """Faults 7 and 16: the member is reachable, but its own view is not trusted."""
    first, _, led = in_turn(cluster)
    name = led if who == "leader" else first
    other = min(set(NAMES) - {name})
    with Writer(cluster) as writer:
        writer.goes_on()
        with cut_off(hosts, name):
            hosts.eventually(lambda: leads_elsewhere(cluster, name))
            writer.goes_on()
            away_from_the_others(cluster, name, other)
            findings = cluster.inv("doctor", "--json").json()["findings"]
            reach = [
                finding
                for finding in findings
                if finding["check"] == "reach" and finding["level"] == "error"
            ]
            assert {finding["member"] for finding in reach} == set(NAMES)
        hosts.eventually(lambda: cluster.inv("health").code == 0)
        writer.goes_on()
    assert writer.lost() == {}
    cluster.inv("deploy").ok()
    settled(cluster)


def test_doctor_reports_a_member_that_its_peers_cannot_reach(
    cluster: Project, hosts: Hosts
) -> None:
    """Fault 7: Raft still works over the connections that the member opens."""
    first, second, led = in_turn(cluster)
    others = ", ".join(address(name) for name in (second, led))
    with Writer(cluster) as writer:
        hosts.firewall(first, f"ip saddr {{ {others} }} tcp dport 2380 drop")
        try:
            # The member keeps writing to its old connections until TCP times out.
            writer.goes_on(100, seconds=180)
            findings = cluster.inv("doctor", "--json").failed(5).json()["findings"]
            told = {
                finding["member"]
                for finding in findings
                if finding["check"] == "reach" and first in finding["found"]
            }
            assert told == {second, led}, findings
        finally:
            hosts.firewall(first, "")
        hosts.eventually(lambda: cluster.inv("health").code == 0)
        writer.goes_on()
    assert writer.lost() == {}
    settled(cluster)
