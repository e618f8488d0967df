"""Tests for detecting closed ports, without mistaking a slow host for a firewall."""

from collections.abc import Sequence

import pytest

from etcdops.errors import HostsFailed
from etcdops.remote.firewall import closed_ports, host_ports, ports
from etcdops.remote.firewall.host_ports import Connection, HostPorts
from etcdops.remote.firewall.rules import Firewall
from etcdops.remote.firewall.ufw import Ufw
from tests.support.builders.cluster_state import NAMES, config
from tests.support.fakes.hosts import FakeHosts
from tests.unit.remote.firewall.samples import firewalld, keeping, rich_rule, zone

UNIFORM = config(uniform=True)  # for hosts that share one set of firewall rules
BLOCKED = Connection("blocked", "No route to host")
FOR_APPLICATIONS = rich_rule("10.1.0.0/16", 2379)
NO_ROUTE = "echo trying; echo 'bash: connect: No route to host'; exit 1"


def harm(
    closed: Sequence[str],
    port: int,
    firewall: Firewall | None = None,
    result: Connection = BLOCKED,
) -> list[str]:
    """Return the problems reported if connections to ``closed`` end in ``result``."""
    hosts = {}
    for source in NAMES:
        connections = {(name, port): Connection("open") for name in NAMES}
        connections |= {(name, port): result for name in closed if name != source}
        hosts[source] = HostPorts(connections, firewall)
    return [*map(str, ports.harmful(closed_ports.find(UNIFORM, hosts)))]


def test_each_member_is_tested_at_its_own_ports() -> None:
    ours = config()
    reached = {
        (member.name, endpoint.port): Connection("open")
        for member in ours.members
        for endpoint in (member.client_endpoint, member.peer_endpoint)
    }
    blocked = reached | {("etcd02", 2479): BLOCKED, ("etcd03", 2580): BLOCKED}
    hosts = dict.fromkeys(NAMES, HostPorts(blocked))
    closed = {port.target: port.is_for_peers for port in closed_ports.find(ours, hosts)}
    assert closed == {("etcd02", 2479): False, ("etcd03", 2580): True}


def test_hint_has_the_firewalld_command_that_opens_the_port() -> None:
    assert harm(["etcd02"], 2380, firewalld(zone(FOR_APPLICATIONS))) == [
        "etcd02: firewalld blocks port 2380; on each host listed: `firewall-cmd --zone=public"
        " --add-port=2380/tcp && firewall-cmd --permanent --zone=public"
        " --add-port=2380/tcp`; or let etcdops manage the rules:"
        " docs/hosts.md#manage-firewall-rules"
    ]


def test_hint_has_the_ufw_command_that_opens_the_port() -> None:
    problems = harm(["etcd02"], 2380, Ufw('DEFAULT_INPUT_POLICY="DROP"'))
    assert any("`ufw allow 2380/tcp`" in problem for problem in problems)


def test_a_firewall_with_a_rule_is_not_blamed() -> None:
    (said,) = harm(["etcd02"], 2380, firewalld(zone(ports="2379-2380/tcp")))
    assert said.startswith("etcd02: etcd01, etcd03 cannot reach 192.0.2.12:2380: No ")


def test_refused_connection_counts_as_closed_if_etcd_is_listening() -> None:
    assert harm(["etcd02"], 2380, result=Connection("refused", "Connection refused"))


def test_client_ports_may_be_closed_to_the_members_on_purpose() -> None:
    assert not harm(NAMES, 2379)
    assert not harm(NAMES, 2379, firewalld(zone(FOR_APPLICATIONS)))
    assert len(harm(NAMES, 2379, firewalld(zone()))) == 3
    assert len(harm(["etcd02"], 2379)) == 1


def test_one_member_may_have_only_local_clients() -> None:
    alone = config(members=("etcd01",))
    hosts = {"etcd01": HostPorts(firewall=firewalld(zone()))}
    assert any(closed_ports.find(alone, hosts))
    assert not any(closed_ports.find(keeping(alone), hosts))


@pytest.mark.parametrize(
    ("running", "permanent", "closing"),
    [
        (zone(), zone(), 0),
        (zone(ports="2379-2380/tcp"), zone(), 2),
        ("", zone(), 2),
        (zone(ports="2380/tcp"), zone(services="etcd-server"), 0),
        (zone(ports="2380/tcp"), zone(rich_rule("192.0.2.12/32", 2380)), 1),
        (zone(ports="2379/tcp"), zone(FOR_APPLICATIONS), 0),
        (zone(FOR_APPLICATIONS), zone(rich_rule("192.0.2.0/24", 2379)), 1),
    ],
)
def test_after_boot_finds_ports_that_a_reboot_would_close(
    running: str, permanent: str, closing: int
) -> None:
    host = HostPorts(firewall=firewalld(running, permanent))
    assert len([*closed_ports.after_boot(config(), "etcd01", host)]) == closing


def test_after_boot_checks_the_members_own_ports() -> None:
    host = HostPorts(firewall=firewalld(zone(ports="2479-2480/tcp"), zone()))
    assert len([*closed_ports.after_boot(config(), "etcd02", host)]) == 2


@pytest.mark.linux
@pytest.mark.parametrize(
    ("bash", "is_closed"),
    [
        (NO_ROUTE, True),
        ("echo trying; exit 124", True),
        ("exit 124", False),
        ("echo trying; echo connected; exit 124", False),
        (f'mkdir "/run/$3.$4" 2>/dev/null || exit 0; {NO_ROUTE}', False),
    ],
    ids=["rejected", "dropped", "slow start", "slow end", "only the first try"],
)
def test_script_reports_only_rejected_or_dropped_connections(
    fake_hosts: FakeHosts, monkeypatch: pytest.MonkeyPatch, bash: str, is_closed: bool
) -> None:
    monkeypatch.setattr(host_ports, "CONNECT_TIMEOUT", 60)
    fake_hosts["etcd01"].program("bash", bash)
    assert bool(ports.find_closed(fake_hosts.run(), NAMES[:2])) == is_closed


@pytest.mark.linux
def test_unresponsive_firewalld_skips_the_check_but_fails_the_plan(
    fake_hosts: FakeHosts, capsys: pytest.CaptureFixture[str]
) -> None:
    host = fake_hosts["etcd01"]
    host.program("systemctl", "echo ActiveState=active")
    host.program("firewall-cmd", "echo 'Error: no reply' >&2; exit 1")
    said = "etcd01: could not list firewalld's rules: Error: no reply"
    run = fake_hosts.run()
    assert not ports.find_closed(run, ["etcd01"])
    assert f"ports not tested: {said}" in capsys.readouterr().err
    with pytest.raises(HostsFailed):
        ports.plan_rules(run.with_config(keeping(run.config)), ["etcd01"])
