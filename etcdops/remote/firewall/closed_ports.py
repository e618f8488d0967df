"""Determine which ports are closed, or will be after a reboot, and how to fix it.

A member with closed ports can look healthy, because it opens connections to its peers
itself. But no client can reach it, and two such members cannot reach each other.
"""

from collections.abc import Collection, Iterator, Mapping

from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort
from etcdops.errors import Reason
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.output.markup import TaskHint
from etcdops.remote.firewall.host_ports import HostPorts, Target
from etcdops.remote.firewall.rules import (
    Firewall,
    addresses_of,
    overlap,
    pending_commands,
)

Hosts = Mapping[str, HostPorts]  # reachable hosts only
LISTED_HOSTS = "each host listed"


def find(config: Config, hosts: Hosts) -> Iterator[ClosedPort]:
    for name in hosts:
        member = config.member(name)
        yield from _peer_port(config, hosts, member)
        yield from _client_port(config, hosts, member)


def attempts(hosts: Hosts, target: Target) -> dict[str, str]:
    """Return the connection error, or '', for each other member that tried a port."""
    name, _ = target
    results = {
        source: host.connections[target]
        for source, host in hosts.items()
        if target in host.connections
    }
    own = results.pop(name, None)
    # Some firewalls reject a connection as if nothing were listening, so a refusal
    # counts as a failure if the host can reach its own port.
    failures = {"blocked", "refused"} if own and own.state == "open" else {"blocked"}
    return {
        source: connection.why if connection.state in failures else ""
        for source, connection in results.items()
        if connection.state != "unseen"
    }


def _peer_port(config: Config, hosts: Hosts, member: Member) -> Iterator[ClosedPort]:
    endpoint = member.peer_endpoint
    if any(attempts(hosts, (member.name, endpoint.port)).values()):
        yield _closed_port(config, hosts, member, endpoint, is_harmful=True)


def _client_port(config: Config, hosts: Hosts, member: Member) -> Iterator[ClosedPort]:
    """Yield the member's client port if it appears to be closed.

    The clients' locations are unknown. They are assumed to be blocked if no member can
    reach the port, and either no rule opens it or another member's client port is
    reachable.
    """

    def errors(name: str) -> list[str]:
        port = config.member(name).client_endpoint.port
        return [*attempts(hosts, (name, port)).values()]

    endpoint = member.client_endpoint
    firewall = hosts[member.name].firewall
    has_no_rule = firewall is not None and not firewall.allowed_sources(endpoint.port)
    own = errors(member.name)
    if any(own):
        differs = any("" in errors(name) for name in hosts)
        is_harmful = all(own) and (has_no_rule or differs)
        yield _closed_port(config, hosts, member, endpoint, is_harmful=is_harmful)
    elif not own and has_no_rule and not _has_only_local_clients(config):
        yield _closed_port(config, hosts, member, endpoint, is_harmful=True)


def _has_only_local_clients(config: Config) -> bool:
    return config.firewall is not None and not config.firewall.clients


def _closed_port(
    config: Config,
    hosts: Hosts,
    member: Member,
    endpoint: HostPort,
    *,
    is_harmful: bool,
) -> ClosedPort:
    name = member.name
    host = hosts[name]
    target = (name, endpoint.port)
    results = attempts(hosts, target)
    sources = [source for source, error in results.items() if error]
    firewall = _firewall_without_rule(config, host, endpoint.port, sources)
    if firewall:
        sources_note = (
            f" for {', '.join(sources)}"
            if firewall.allowed_sources(endpoint.port)
            else ""
        )
        message = f"{firewall.name} blocks port {endpoint.port}{sources_note}"
    else:
        message = f"{', '.join(sources)} cannot reach {endpoint}: {results[sources[0]]}"
    hint = open_port_hint(config, host, target, sources)
    return ClosedPort(
        target,
        Reason(message, hint, name, kind="closed-port"),
        is_for_peers=endpoint == member.peer_endpoint,
        sources=sources,
        is_harmful=is_harmful,
        opened_by_deploy=is_missing_rules(config, name, host),
        rule_hint=_firewall_hint(config, host, target, name) if firewall else "",
    )


def _firewall_without_rule(
    config: Config, host: HostPorts, port: int, sources: Collection[str]
) -> Firewall | None:
    """Return the host's firewall if it has no rule for ``sources`` on ``port``."""
    if host.firewall is None:
        return None
    allowed_sources = host.firewall.allowed_sources(port)
    have_rule = (
        overlap(addresses_of(config.member(source), host.resolved), allowed_sources)
        for source in sources
    )
    return None if allowed_sources and all(have_rule) else host.firewall


def is_missing_rules(config: Config, name: str, host: HostPorts) -> bool:
    return bool(pending_commands(config, name, host.firewall, host.resolved).add)


def open_port_hint(
    config: Config,
    host: HostPorts,
    target: Target,
    sources: Collection[str],
    where: str = LISTED_HOSTS,
) -> str:
    """Return a hint on how to open this port of ``host`` to the members ``sources``.

    The hint calls the host ``where``. The default lets identical problems on several
    hosts share one line.
    """
    name, port = target
    if _firewall_without_rule(config, host, port, sources):
        return _firewall_hint(config, host, target, where)
    hint = (
        f"open port {port} of {name} to the other members in every firewall between"
        " them, with a permanent rule"
    )
    if host.firewall:
        return f"{hint}, and look for a {host.firewall.name} rule that denies it"
    return hint


def _firewall_hint(
    config: Config, host: HostPorts, target: Target, where: str = LISTED_HOSTS
) -> str:
    assert host.firewall
    name, port = target
    if is_missing_rules(config, name, host):
        return TaskHint.of("to add the rules", "inv deploy")
    hint = f"on {where}: `{host.firewall.command_to_open(port)}`"
    if config.firewall:
        return hint
    if len(config.members) == 1:
        hint += "; or, if all clients run there: `inv config firewall.clients '[]'`"
    return (
        f"{hint}; or let etcdops manage the rules: docs/hosts.md#manage-firewall-rules"
    )


def after_boot(config: Config, name: str, host: HostPorts) -> Iterator[Reason]:
    """Yield a reason for each of the member's ports that a reboot would close."""
    firewall = host.firewall
    if firewall is None:
        return
    member = config.member(name)
    peers = [
        [*addresses_of(other, host.resolved)]
        for other in config.members
        if other.name != name
    ]
    clients = [
        [source] for source in firewall.allowed_sources(member.client_endpoint.port)
    ]
    # Allowing any source takes an IPv4 and an IPv6 rule. Either may be unused, so treat
    # the two as one group.
    any_source = [source for [source] in clients if source.prefixlen == 0]
    clients = [
        any_source,
        *(networks for networks in clients if networks[0] not in any_source),
    ]
    for endpoint, callers in (
        (member.peer_endpoint, peers),
        (member.client_endpoint, clients),
    ):
        allowed_now = firewall.allowed_sources(endpoint.port)
        allowed_after_boot = firewall.allowed_sources(endpoint.port, after_boot=True)
        if any(
            overlap(networks, allowed_now) and not overlap(networks, allowed_after_boot)
            for networks in callers
        ):
            yield Reason(
                f"{firewall.name} will close port {endpoint.port} at the next boot,"
                " because a permanent rule is missing",
                _firewall_hint(config, host, (name, endpoint.port)),
                name,
            )
