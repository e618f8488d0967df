"""Tests for reading firewalld and ufw rules, and for the commands that change them."""

from ipaddress import ip_network

import pytest
from pydantic import ValidationError

from etcdops.config.settings import FirewallSection
from etcdops.remote.firewall.ports import RuleChanges
from etcdops.remote.firewall.rules import (
    Rule,
    RuleCommands,
    pending_commands,
    wanted_rules,
)
from etcdops.remote.firewall.ufw import Ufw
from etcdops.remote.runs.steps import Step
from tests.support.builders.cluster_state import config, member
from tests.unit.remote.firewall.samples import firewalld, keeping, rich_rule, zone

RULE = Rule(ip_network("192.0.2.12"), 2380)
OURS = rich_rule("192.0.2.12/32", 2380)
TUPLE = "### tuple ### allow tcp 2380 0.0.0.0/0 any 192.0.2.12 in"


@pytest.mark.parametrize(
    ("zones", "is_open"),
    [
        (zone(), False),
        (zone(ports="2379-2380/tcp"), True),
        (zone(ports="2380/udp 23800/tcp"), False),
        (zone(services="etcd-server"), True),
        (zone(services="kube-control-plane"), True),
        (zone(target="ACCEPT"), True),
        (zone(OURS), True),
        (zone(OURS.replace("accept", "drop")), False),
        (zone(OURS.replace("tcp", "udp")), False),
        (zone('rule source ipset="peers" service name="etcd-server" accept'), True),
        (zone('rule family="ipv4" source address="192.0.2.0/24" accept'), True),
        (zone('rule protocol value="vrrp" accept'), False),
        (zone() + zone(name="docker", interfaces="docker0", target="ACCEPT"), False),
        (zone() + zone(name="home", interfaces="eth0", ports="2380/tcp"), True),
        (zone() + zone(name="trusted", sources="192.0.2.0/24", target="ACCEPT"), True),
    ],
)
def test_allowed_sources_follow_the_firewalld_zones(zones: str, is_open: bool) -> None:
    assert bool(firewalld(zones).allowed_sources(2380)) == is_open


@pytest.mark.parametrize(
    ("text", "is_open"),
    [
        ('DEFAULT_INPUT_POLICY="DROP"\n-A ufw-before-input -i lo -j ACCEPT', False),
        ('DEFAULT_INPUT_POLICY="ACCEPT"', True),
        (TUPLE, True),
        (TUPLE.replace("allow", "deny"), False),
        (TUPLE.replace(" in", " out"), False),
        (TUPLE.replace("tcp 2380", "any any"), True),
        (TUPLE.replace("2380", "22,2379:2380").replace(" in", " Etcd - in_eth0"), True),
        ("-A ufw-before-input -p tcp --dport 2380 -j ACCEPT", True),
    ],
)
def test_allowed_sources_follow_the_ufw_rules(text: str, is_open: bool) -> None:
    assert bool(Ufw(text).allowed_sources(2380)) == is_open


def test_only_managed_firewalld_rules_are_changed() -> None:
    theirs = OURS.replace(' priority="2379"', "")
    firewall = firewalld(zone(OURS, theirs), permanent=zone(theirs))
    assert firewall.commands([RULE]) == RuleCommands(
        [f"firewall-cmd --permanent --zone=public --add-rich-rule='{OURS}'"], []
    )
    assert firewall.commands([]) == RuleCommands(
        [], [f"firewall-cmd --zone=public --remove-rich-rule='{OURS}'"]
    )


@pytest.mark.parametrize(
    ("settings", "is_blocklist"),
    [
        ({"target": "DROP"}, True),
        ({"target": "%%REJECT%%", "sources": "ipset:banned"}, True),
        ({"target": "DROP", "sources": "10.0.0.0/8"}, True),
        ({}, True),
        ({"sources": "10.0.0.0/24"}, False),
        ({"target": "DROP", "services": "ssh"}, False),
        ({"target": "DROP", "ports": "53/udp", "name": "drop"}, False),
    ],
)
def test_managed_rule_is_removed_from_a_blocklist_zone(
    settings: dict[str, str], is_blocklist: bool
) -> None:
    ours = rich_rule("10.0.0.0/24", 2379)
    usual = {"name": "theirs", "services": "", "sources": "10.0.0.66"}
    firewall = firewalld(zone(ours) + zone(ours, **usual | settings))
    commands = firewall.commands([Rule(ip_network("10.0.0.0/24"), 2379)])
    assert (commands.add, bool(commands.remove)) == ([], is_blocklist)


def test_a_member_in_a_blocklist_gets_no_rule_and_loses_none() -> None:
    rule = Rule(RULE.source, RULE.port, is_for_peers=True)
    banned = {"name": "a", "services": "", "sources": "192.0.2.12", "target": "DROP"}
    for rules in ([], [OURS]):
        firewall = firewalld(zone(OURS) + zone(*rules, **banned))
        assert firewall.commands([rule]) == RuleCommands([], [])


@pytest.mark.parametrize(("text", "rules"), [("IPV6=yes", 2), ("IPV6=no", 1)])
def test_ufw_gets_no_ipv6_rule_if_ipv6_is_disabled(text: str, rules: int) -> None:
    one = keeping(config(members=("etcd01",)), "10.1.0.0/16", "fd00::/64")
    assert len(pending_commands(one, "etcd01", Ufw(text), {}).add) == rules


@pytest.mark.parametrize("theirs", [TUPLE, TUPLE.replace("allow", "deny")])
def test_ufw_keeps_the_operators_rule_for_the_same_port(theirs: str) -> None:
    assert (
        Ufw(theirs).commands([RULE]) == Ufw(theirs).commands([]) == RuleCommands([], [])
    )


def test_wanted_rules_allow_peers_and_configured_clients() -> None:
    gateway = {"listen-client-http-urls": "https://{address}:2382"}
    two = keeping(config(members=("etcd01", "etcd02"), settings=gateway), "10.1.0.0/16")
    assert [
        (str(rule.source), rule.port) for rule in wanted_rules(two, "etcd01", {})
    ] == [
        ("192.0.2.12/32", 2380),
        ("10.1.0.0/16", 2379),
        ("192.0.2.12/32", 2379),
        ("10.1.0.0/16", 2382),
        ("192.0.2.12/32", 2382),
    ]


def test_no_rule_is_removed_while_config_omits_another_member() -> None:
    five = [member(f"etcd0{n}") for n in range(1, 6)]
    four = five[:4]
    changes = RuleChanges(remove=Step(["etcd01  ufw delete ..."], lambda: None))
    assert not changes.without_unsafe_removals(config(), five, five[-1]).remove.lines
    assert changes.without_unsafe_removals(config(), four, four[-1]).remove.lines


def test_no_rule_is_removed_without_a_firewall_section_or_dns() -> None:
    named = config(members=("etcd01", {"name": "etcd02", "address": "b.example"}))
    firewall = firewalld(zone(OURS))
    moved = {"b.example": frozenset(["192.0.2.99"])}
    assert pending_commands(keeping(named), "etcd01", firewall, moved).remove
    assert not pending_commands(keeping(named), "etcd01", firewall, {}).remove
    assert pending_commands(named, "etcd01", firewall, moved) == RuleCommands()


@pytest.mark.parametrize(
    ("client", "advice"),
    [
        ("10.0.0.5/24", "write 10.0.0.0/24 for the network"),
        ("::", "write ::/0"),
        ("app.example", "is neither"),
        ("fe80::1%a;b", "is neither"),
    ],
)
def test_invalid_client_network_is_rejected_with_advice(
    client: str, advice: str
) -> None:
    with pytest.raises(ValidationError, match=advice):
        FirewallSection(clients=[client])
