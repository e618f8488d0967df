"""Rules for the network between the hosts.

Every host tests its connections to all the others. A single failure could be caused by
either end, so the rules look for what the failures have in common to find the host or
link at fault.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain

from etcdops import paths
from etcdops.formats.etcd import quorum_and_leader
from etcdops.remote.firewall import closed_ports
from etcdops.remote.firewall.host_ports import Connection
from etcdops.remote.firewall.rules import pending_commands
from etcdops.remote.hosts import preflight
from etcdops.tasks.doctor.inspection import HostInspection, Inspection
from etcdops.tasks.doctor.rules import certificates
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, findings

Link = tuple[str, str]  # two member names, sorted


def bad_links(cluster: Inspection, *states: str) -> list[Link]:
    """Return the pairs of hosts that have a connection in one of ``states``.

    By default, look for connections that are blocked or lose packets.
    """
    return sorted(
        {
            (min(name, other), max(name, other))
            for name, other, connection in _connections(cluster)
            if connection.state in (states or ("blocked", "lossy"))
        }
    )


def lost_packets(cluster: Inspection) -> Iterator[Finding]:
    """Report links that drop large packets, which makes large writes time out."""
    if links := bad_links(cluster, "lossy"):
        where = ", ".join(f"{first} and {other}" for first, other in links)
        yield Finding(
            "error",
            f"large packets are dropped between {where}, although connections succeed",
            hint=(
                "the entire path needs the same MTU, and every firewall must allow"
                f" ICMP{move_leader_hint(cluster, links)}"
            ),
        )


def slow_host(cluster: Inspection, limit: float) -> Iterator[Finding]:
    """Report a host that responds slowly to all others, while the rest are fast.

    ``limit`` is the round-trip time that separates slow from fast, in seconds.
    """
    latencies = [
        # The measurement covers two round trips: one to connect and one to respond.
        (name, other, connection.seconds / 2)
        for name, other, connection in _connections(cluster)
        if connection.seconds is not None
    ]
    for name in cluster.hosts:
        own = [seconds for _, target, seconds in latencies if target == name]
        others = [seconds for *ends, seconds in latencies if name not in ends]
        if own and others and min(own) > limit > max(others):
            yield Finding(
                "warning",
                f"takes at least {1000 * min(own):.0f} ms to respond to the other"
                f" hosts, which respond to each other within"
                f" {1000 * max(others):.0f} ms",
                name,
                "check the network and the load of this host"
                f"{move_leader_hint(cluster, [[name]])}",
            )


def move_leader_hint(cluster: Inspection, problems: Iterable[Iterable[str]]) -> str:
    """Return a clause that suggests a less affected leader, or '' if there is none.

    Each item in ``problems`` holds the names of the members that one problem affects.
    The clause starts with a separator, so that it can be appended to a hint.
    """
    count = Counter(chain.from_iterable(problems))
    views = cluster.views
    leader = quorum_and_leader.find_leader(views)
    best = min(quorum_and_leader.voters(views), key=count.__getitem__, default=leader)
    return (
        f"; until then: `inv move-leader {best}`" if count[leader] > count[best] else ""
    )


def _connections(cluster: Inspection) -> Iterator[tuple[str, str, Connection]]:
    """Yield (source, target, connection) for the tests between reachable hosts."""
    for name, host in cluster.hosts.items():
        for (other, _), connection in host.connections.items():
            if other in cluster.hosts:
                yield name, other, connection


def reach(cluster: Inspection) -> FindingsAndSummary:
    """Report ports that a firewall blocks for other members, now or after a reboot.

    The check works whether or not etcd is running.
    """
    settings = cluster.config.cluster
    ports = f"{settings.client_port} and {settings.peer_port}"
    for name, host in cluster.hosts.items():
        yield from _blocked(cluster, host)
        yield from _firewall_rules(cluster, host)
        yield from _uncertified_sources(cluster, host)
        if len(cluster.hosts.names) > 1 and all(
            connection.state == "unseen" for connection in host.connections.values()
        ):
            yield Finding(
                "note",
                "could not test its connections to the other hosts: it may be unable"
                " to resolve their names, be too slow, or have no bash with /dev/tcp",
                name,
                f"test ports {ports} of the other hosts manually from this host",
            )
    yield from lost_packets(cluster)
    if len(cluster.hosts) > 1:
        yield f"all hosts reach each other on ports {ports}"
    elif cluster.hosts and len(cluster.config.members) == 1:
        yield "there is no other host to reach"


def _blocked(cluster: Inspection, host: HostInspection) -> Iterator[Finding]:
    config = cluster.config
    for (other, port), connection in host.connections.items():
        # The "hosts" rule already reports unreachable hosts.
        if connection.state != "blocked" or other not in cluster.hosts:
            continue
        ports = cluster.hosts[other].ports
        if cluster.is_new and closed_ports.is_missing_rules(config, other, ports):
            continue
        is_peer = port == config.member(other).peer_endpoint.port
        hint = closed_ports.open_port_hint(
            config, ports, (other, port), [host.name], where=other
        )
        yield Finding(
            "error" if is_peer else "warning",
            f"cannot reach {other} on port {port}: {connection.why}",
            host.name,
            hint + move_leader_hint(cluster, bad_links(cluster)),
        )


def _firewall_rules(cluster: Inspection, host: HostInspection) -> Iterator[Finding]:
    """Report firewall problems that the connection tests cannot reveal."""
    config = cluster.config
    name = host.name
    if host.is_firewall_unread:
        hint = "on that host: `firewall-cmd --list-all-zones`"
        yield Finding("warning", "could not read the firewalld rules", name, hint)
    if host.firewall is None:
        return
    due = pending_commands(config, name, host.firewall, host.resolved)
    if due.add or due.remove:
        yield Finding(
            "note" if cluster.is_new else "warning",
            f"the {host.firewall.name} rules do not match config.yaml yet",
            name,
            "to change them: `inv deploy`",
        )
        if cluster.is_new:
            return
    if len(config.members) == 1:
        closed = closed_ports.find(config, {name: host.ports})
        yield from findings(port.reason for port in closed)
    yield from findings(closed_ports.after_boot(config, name, host.ports))


def _uncertified_sources(
    cluster: Inspection, host: HostInspection
) -> Iterator[Finding]:
    """Report source addresses that the host's peer certificate will not cover.

    The other members reject peer connections from such an address.
    """
    config = cluster.config
    member = config.member(host.name)
    if not config.cluster.tls:
        return
    own = certificates.read(host.certificates.get(paths.PEER, ""))
    known = {*config.pki.names_for(member), *(own.sans if own else ())}
    # etcd also accepts an address that one of the certificate's DNS names resolves to.
    for fact in cluster.hosts.values():
        for dns_name in member.dns_names:
            known.update(fact.resolved.get(dns_name, ()))
    sources = {
        other: source
        for (other, port), source in host.sources.items()
        if port == config.member(other).peer_endpoint.port
    }
    yield from findings(
        preflight.tls.source_address_not_in_certificate(
            host.name, sources, known, needs_deploy=True
        )
    )
