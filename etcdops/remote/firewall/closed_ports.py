"""Decide which ports are closed, or will be after a boot, and what opens them.

A member with closed ports looks healthy, because it connects to the others itself. But
no client reaches it, and two such members lose each other.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort
from etcdops.errors import Reason
from etcdops.remote.firewall.host_ports import HostPorts, Target
from etcdops.remote.firewall.rules import Firewall, addresses_of, due_commands, overlap

Hosts = Mapping[str, HostPorts]  # those that answer


@dataclass(frozen=True)
class ClosedPort:
    """A port that the members ``sources`` do not reach.

    ``does_harm``: False for a client port that may be closed to the members on purpose,
    and open to the clients. ``deploy_opens``: a rule of etcdops is missing.
    """

    target: Target
    reason: Reason
    is_for_peers: bool
    sources: Collection[str]
    does_harm: bool
    deploy_opens: bool

    def concerns(self, name: str) -> bool:
        return name == self.reason.host or (self.is_for_peers and name in self.sources)


def find(config: Config, hosts: Hosts) -> Iterator[ClosedPort]:
    for name in hosts:
        member = config.member(name)
        yield from _peer_port(config, hosts, member)
        yield from _client_port(config, hosts, member)


def attempts(hosts: Hosts, target: Target) -> dict[str, str]:
    """The other members that have tried this port, each with its error, or ''."""
    name, _ = target
    tried = {
        source: host.connections[target]
        for source, host in hosts.items()
        if target in host.connections
    }
    own = tried.pop(name, None)
    # Some firewalls answer as if nobody listened.
    failures = {"blocked", "refused"} if own and own.state == "open" else {"blocked"}
    return {
        source: connection.why if connection.state in failures else ""
        for source, connection in tried.items()
        if connection.state != "unseen"
    }


def _peer_port(config: Config, hosts: Hosts, member: Member) -> Iterator[ClosedPort]:
    at = member.for_peers
    if any(attempts(hosts, (member.name, at.port)).values()):
        yield _closed(config, hosts, member, at, does_harm=True)


def _client_port(config: Config, hosts: Hosts, member: Member) -> Iterator[ClosedPort]:
    """Nobody knows where the clients are. They count as shut out if no member reaches
    the port, and either no rule opens it, or that of another member is reached."""

    def errors(name: str) -> list[str]:
        port = config.member(name).for_clients.port
        return [*attempts(hosts, (name, port)).values()]

    at = member.for_clients
    firewall = hosts[member.name].firewall
    has_no_rule = firewall is not None and not firewall.admitted(at.port)
    own = errors(member.name)
    if any(own):
        differs = any("" in errors(name) for name in hosts)
        does_harm = all(own) and (has_no_rule or differs)
        yield _closed(config, hosts, member, at, does_harm=does_harm)
    elif not own and has_no_rule and not _has_only_local_clients(config):
        yield _closed(config, hosts, member, at, does_harm=True)


def _has_only_local_clients(config: Config) -> bool:
    return config.firewall is not None and not config.firewall.clients


def _closed(
    config: Config, hosts: Hosts, member: Member, at: HostPort, *, does_harm: bool
) -> ClosedPort:
    name = member.name
    host = hosts[name]
    target = (name, at.port)
    tried = attempts(hosts, target)
    sources = [source for source, error in tried.items() if error]
    firewall = _firewall_without_rule(config, host, at.port, sources)
    if firewall:
        whom = f" to {', '.join(sources)}" if firewall.admitted(at.port) else ""
        message = f"{firewall.name} keeps port {at.port} closed{whom}"
    else:
        message = f"{', '.join(sources)} cannot reach {at}: {tried[sources[0]]}"
    return ClosedPort(
        target,
        Reason(message, way_to_open(config, host, target, sources), name),
        is_for_peers=at == member.for_peers,
        sources=sources,
        does_harm=does_harm,
        deploy_opens=lacks_rules(config, name, host),
    )


def _firewall_without_rule(
    config: Config, host: HostPorts, port: int, sources: Collection[str]
) -> Firewall | None:
    """The firewall of ``host``, if that is why ``sources`` do not reach ``port``."""
    if host.firewall is None:
        return None
    admitted = host.firewall.admitted(port)
    have_rule = (
        overlap(addresses_of(config.member(source), host.resolved), admitted)
        for source in sources
    )
    return None if admitted and all(have_rule) else host.firewall


def lacks_rules(config: Config, name: str, host: HostPorts) -> bool:
    return bool(due_commands(config, name, host.firewall, host.resolved).add)


def way_to_open(
    config: Config, host: HostPorts, target: Target, sources: Collection[str]
) -> str:
    """What helps if the members ``sources`` do not reach this port of ``host``."""
    name, port = target
    if _firewall_without_rule(config, host, port, sources):
        return _way_in_firewall(config, host, target)
    way = (
        f"open port {port} of {name} to the other members in every firewall between"
        " them"
    )
    if host.firewall:
        return f"{way}, and look for a rule of {host.firewall.name} that denies it"
    return (
        f"{way} (nftables: tcp dport {port} accept, or iptables -I INPUT -p tcp --dport"
        f" {port} -j ACCEPT)"
    )


def _way_in_firewall(config: Config, host: HostPorts, target: Target) -> str:
    assert host.firewall
    name, port = target
    if lacks_rules(config, name, host):
        return "to add the rules: `inv deploy`"
    way = f"on that host: `{host.firewall.command_to_open(port)}`"
    if config.firewall:
        return way
    if len(config.members) == 1:
        way += "; or, if all clients run there: `inv config firewall.clients '[]'`"
    return f"{way}; or let etcdops keep the rules: docs/hosts.md#firewalls"


def after_boot(config: Config, name: str, host: HostPorts) -> Iterator[Reason]:
    """The ports of the member ``name`` that somebody reaches only until its host
    boots."""
    firewall = host.firewall
    if firewall is None:
        return
    member = config.member(name)
    peers = [
        [*addresses_of(other, host.resolved)]
        for other in config.members
        if other.name != name
    ]
    clients = [[source] for source in firewall.admitted(member.for_clients.port)]
    # A rule for everybody is one for IPv4 and one for IPv6, and either may be unused.
    everybody = [source for [source] in clients if source.prefixlen == 0]
    clients = [everybody, *(one for one in clients if one[0] not in everybody)]
    for at, callers in ((member.for_peers, peers), (member.for_clients, clients)):
        now = firewall.admitted(at.port)
        later = firewall.admitted(at.port, after_boot=True)
        if any(overlap(one, now) and not overlap(one, later) for one in callers):
            yield Reason(
                f"{firewall.name} will close port {at.port} at the next boot, because a"
                " permanent rule is missing",
                _way_in_firewall(config, host, (name, at.port)),
                name,
            )
