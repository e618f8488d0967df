"""Find the obsolete firewall rules that connected clients still need.

An open connection survives the removal of its rule, so the client would fail only when
it next connects, long after the task has succeeded.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cache
from ipaddress import ip_network
from typing import NamedTuple

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.remote.firewall.host_ports import HostPorts
from etcdops.remote.firewall.rules import (
    Firewall,
    Rule,
    client_ports,
    is_within,
    wanted_rules,
)
from etcdops.remote.hosts.connected_clients import Socket, parse_sockets
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

KEEP_CLIENTS_HINT = "if they need access, add them to firewall.clients in config.yaml"
# Prints each address with the interface through which the host reaches it, if known.
LIST_INTERFACES = r"""
for address; do
    ip -o route get "$address" | sed -n "s/.* dev \([^ ]*\).*/route\t$address\t\1/p"
done
"""


class RuleInUse(NamedTuple):
    """An obsolete rule on ``host``, without which ``clients`` cannot connect."""

    host: str
    rule: Rule
    clients: Sequence[str]

    def __str__(self) -> str:
        return (
            f"the firewall rule for {self.rule.source} on port {self.rule.port}"
            f" (connected now: {', '.join(self.clients)})"
        )


def find(run: Run, hosts: Mapping[str, HostPorts]) -> list[RuleInUse]:
    """Query the connections of ``hosts``, and return the rules that they need."""
    if not hosts:
        return []
    sockets = run.fleet.all(
        lambda host: parse_sockets(Report(host.run(host_scripts.ACCESS, "").stdout)),
        hosts,
    )
    suspects = compare(run.config, hosts, sockets)
    clients = sorted({client for used in suspects for client in used.clients})
    if not clients:
        return []
    # These may arrive on another interface with rules of its own, such as a VPN.
    interfaces = run.fleet.all(lambda host: _query_interfaces(host, clients), hosts)
    return [*compare(run.config, hosts, sockets, interfaces)]


def _query_interfaces(host: Host, clients: Sequence[str]) -> dict[str, str]:
    return dict(Report(host.run(LIST_INTERFACES, *clients).stdout).of_kind("route"))


def compare(
    config: Config,
    hosts: Mapping[str, HostPorts],
    sockets: Mapping[str, Sequence[Socket]],
    interfaces: Mapping[str, Mapping[str, str]] = {},
) -> Iterator[RuleInUse]:
    """Yield the rules in use. A client of any member needs all of them for failover.

    ``interfaces`` has the network interface of each client, by host.
    """
    clients = {
        socket.remote
        for name in hosts
        for socket in sockets[name]
        if socket.port in client_ports(config, name)
        and not ip_network(socket.remote).is_loopback
    }
    for name, host in hosts.items():
        # A firewall does not filter the connections from its own host.
        own = {socket.local for socket in sockets[name]}
        yield from _needed_on(
            config, name, host, clients - own, interfaces.get(name, {})
        )


def _needed_on(
    config: Config,
    name: str,
    host: HostPorts,
    clients: Collection[str],
    interfaces: Mapping[str, str],
) -> Iterator[RuleInUse]:
    firewall = host.firewall
    assert firewall
    wanted = wanted_rules(config, name, host.resolved)

    @cache
    def unmanaged_on(interface: str | None) -> Firewall:
        effective = firewall.for_interface(interface) if interface else firewall
        return effective.without_managed_rules()

    def needs(address: str, rule: Rule) -> bool:
        client = ip_network(address)
        unmanaged = unmanaged_on(interfaces.get(address))
        is_wanted = any(other.admits(client, rule.port) for other in wanted)
        has_operators_rule = all(
            is_within(client, unmanaged.allowed_sources(rule.port, after_boot=boot))
            for boot in (False, True)
        )
        return rule.admits(client, rule.port) and not (is_wanted or has_operators_rule)

    for rule in firewall.managed_rules():
        needing = sorted(client for client in clients if needs(client, rule))
        if needing and rule.port in client_ports(config, name):
            yield RuleInUse(name, rule, needing)
