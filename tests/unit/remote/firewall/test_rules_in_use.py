"""Which obsolete firewall rules the connected clients still need."""

from unittest.mock import Mock

import pytest

from etcdops import host_scripts
from etcdops.host_results import HostResults
from etcdops.remote.firewall import ports, rules_in_use
from etcdops.remote.firewall.host_ports import HostPorts
from etcdops.remote.firewall.ufw import HEX_COMMENT, Ufw
from etcdops.remote.hosts.connected_clients import Socket
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.unit.remote.firewall.samples import firewalld, keeping, rich_rule, zone

OLD = "192.0.2.0/24"
HERE = "192.0.2.11"
CLIENT = Socket(HERE, 2379, "192.0.2.50")
RICH = [rich_rule(OLD, port) for port in (2379, 2380)]
OPEN = zone(*RICH, ports="2379/tcp")


def ufw(*others):
    ours = [
        f"tcp {port} 0.0.0.0/0 any {OLD} in comment={HEX_COMMENT}"
        for port in (2379, 2380)
    ]
    lines = [f"### tuple ### allow {rule}" for rule in (*ours, *others)]
    return Ufw("\n".join(lines), ["eth0"])


def needing(firewall, socket=CLIENT, clients=()):
    """Return the hosts whose old rule is needed if only etcd01 has a connection."""
    sockets = {"etcd01": [socket], "etcd02": []}
    hosts = dict.fromkeys(sockets, HostPorts(firewall=firewall))
    found = rules_in_use.compare(
        keeping(config(uniform=True), *clients), hosts, sockets
    )
    return [used.host for used in found]


@pytest.mark.parametrize("firewall", [ufw(), firewalld(zone(*RICH))])
def test_rule_is_needed_only_by_a_client_that_no_other_rule_admits(firewall):
    assert needing(firewall, clients=["10.0.8.0/24"]) == ["etcd01", "etcd02"]
    for source in (OLD, "192.0.0.0/16", CLIENT.remote):
        assert not needing(firewall, clients=[source])
    for remote in (HERE, "192.0.2.13", "127.0.0.1", "10.9.9.9", "fd00::1"):
        assert not needing(firewall, CLIENT._replace(remote=remote))
    for port in (22, 2380):
        assert not needing(firewall, CLIENT._replace(port=port))


@pytest.mark.parametrize(
    ("firewall", "is_needed"),
    [
        (ufw("tcp 2379 0.0.0.0/0 any 192.0.2.50 in"), False),
        (ufw("tcp 2379 0.0.0.0/0 any 192.0.2.51 in"), True),
        (ufw("any any 0.0.0.0/0 any 0.0.0.0/0 in_eth0"), False),
        (ufw("any any 0.0.0.0/0 any 0.0.0.0/0 in_wg0"), True),
        (firewalld(OPEN), False),
        (firewalld(OPEN, permanent=zone(*RICH)), True),
        (firewalld(zone(*RICH), permanent=OPEN), True),
    ],
)
def test_operators_own_rule_can_replace_ours(firewall, is_needed):
    assert bool(needing(firewall)) == is_needed


@pytest.mark.parametrize("may_lock_out", [False, True])
def test_needed_rule_is_kept_unless_the_caller_asks(monkeypatch, may_lock_out):
    hosts = HostResults({"etcd01": HostPorts(firewall=ufw())})
    monkeypatch.setattr(ports, "read_firewalls", lambda *_: hosts)
    run = build_run(config=keeping(config()), fleet=Mock(), ui=Mock())
    run.fleet.all.side_effect = [{"etcd01": [CLIENT]}, {}, {}]
    rules = ports.plan_rules(run, hosts, may_lock_out=may_lock_out)
    removed = [line.split()[-1] for line in rules.remove.lines]
    assert removed == (["2379", "2380"] if may_lock_out else ["2380"])
    assert bool(rules.in_use) == may_lock_out != run.ui.warn.called
    for (warning,), _ in run.ui.warn.call_args_list:
        assert warning.startswith("etcd01: keeping ") and "inv deploy" in warning
    rules.remove.do()
    assert run.fleet.all.call_args.args[1] == ["etcd01"]


def test_restore_keeps_a_needed_rule(monkeypatch):
    hosts = HostResults({"etcd01": HostPorts(firewall=ufw())})
    monkeypatch.setattr(ports, "read_firewalls", lambda *_: hosts)
    run = build_run(config=keeping(config()), fleet=Mock(), ui=Mock())
    run.fleet.all.side_effect = [{"etcd01": [CLIENT]}, {}]
    rules = ports.for_restore(run, {"etcd01": serving("etcd01")})
    assert [line.split()[-1] for line in rules.remove.lines] == ["2380"]


def test_only_the_given_hosts_are_queried_for_their_clients():
    host = Mock()
    host.run.return_value.stdout = "socket\t0B0200C0:094B\t330200C0:C000\t1\nsocket\t0B0200C0:094B\t320200C0:C000\t1"
    run = build_run(config=keeping(config()), fleet=FakeFleet(lambda _: host))
    (used,) = rules_in_use.find(run, {"etcd01": HostPorts(firewall=ufw())})
    assert "192.0.2.50, 192.0.2.51" in str(used)
    assert [call.args for call in host.run.call_args_list] == [
        (host_scripts.ACCESS, ""),
        (rules_in_use.LIST_INTERFACES, *used.clients),
    ]


@pytest.mark.parametrize("interface", ["eth0", "wg0", "wg1"])
def test_trusted_interface_admits_only_its_own_clients(interface):
    host = Mock()
    host.run.return_value.stdout = (
        f"socket\t0B0200C0:094B\t320200C0:C000\t1\nroute\t{CLIENT.remote}\t{interface}"
    )
    run = build_run(config=keeping(config()), fleet=FakeFleet(lambda _: host))
    trusted = zone(name="trusted", target="ACCEPT", interfaces="wg0")
    for firewall in (
        ufw("any any 0.0.0.0/0 any 0.0.0.0/0 in_wg0"),
        firewalld(zone(*RICH) + trusted),
    ):
        in_use = rules_in_use.find(run, {"etcd01": HostPorts(firewall=firewall)})
        assert bool(in_use) == (interface != "wg0")


def test_member_with_a_host_name_needs_no_old_rule():
    settings = config(members=("etcd01", {"name": "etcd02", "address": "kv.example"}))
    host = HostPorts(firewall=ufw(), resolved={"kv.example": [CLIENT.remote]})
    found = rules_in_use.compare(
        keeping(settings), {"etcd01": host}, {"etcd01": [CLIENT]}
    )
    assert not [*found]
