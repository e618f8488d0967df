"""What is wrong between the hosts, told from their connections to each other.

A connection has two ends, and every host tries all others. So what several connections
have in common shows which host, or which way between two, is to blame.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain

from etcdops.etcd import cluster_health
from etcdops.health.checkup import Checkup, Connection
from etcdops.health.doctor_rules.rule import Finding

Link = tuple[str, str]  # two members, in the order of their names


def bad_links(cluster: Checkup, *states: str) -> list[Link]:
    """The pairs of hosts between which some connection is blocked or loses packets."""
    return sorted(
        {
            (min(name, other), max(name, other))
            for name, other, connection in _connections(cluster)
            if connection.state in (states or ("blocked", "lossy"))
        }
    )


def lost_packets(cluster: Checkup) -> Iterator[Finding]:
    """Small packets arrive, and large ones do not: writes of large values time out."""
    if links := bad_links(cluster, "lossy"):
        where = ", ".join(f"{one} and {other}" for one, other in links)
        yield Finding(
            "error",
            f"large packets get lost between {where}, although they connect",
            hint="set the same MTU on the whole way, and let ICMP through every"
            f" firewall{until_then(cluster, links)}",
        )


def slow_host(cluster: Checkup, limit: float) -> Iterator[Finding]:
    """The one host that answers every other one only after ``limit`` seconds, while
    these answer each other sooner."""
    answers = [
        # half of the time is for opening the connection
        (name, other, connection.seconds / 2)
        for name, other, connection in _connections(cluster)
        if connection.seconds is not None
    ]
    for name in cluster.hosts:
        own = [seconds for _, target, seconds in answers if target == name]
        others = [seconds for *ends, seconds in answers if name not in ends]
        if own and others and min(own) > limit > max(others):
            yield Finding(
                "warning",
                f"answers the other hosts after {1000 * min(own):.0f} ms or more, and"
                f" these answer each other within {1000 * max(others):.0f} ms",
                name,
                "check the network and the load of this host"
                f"{until_then(cluster, [[name]])}",
            )


def until_then(cluster: Checkup, trouble: Iterable[Iterable[str]]) -> str:
    """What helps until the network is mended: another leader, if that one has less
    ``trouble``. Each trouble is the names of the members that have it."""
    count = Counter(chain.from_iterable(trouble))
    views = cluster.views
    leader = cluster_health.find_leader(views)
    best = min(cluster_health.voters(views), key=count.__getitem__, default=leader)
    return (
        f"; until then: inv move-leader {best}" if count[leader] > count[best] else ""
    )


def _connections(cluster: Checkup) -> Iterator[tuple[str, str, Connection]]:
    """From each host to each other one that answers."""
    for name, host in cluster.hosts.items():
        for (other, _), connection in host.connections.items():
            if other in cluster.hosts:
                yield name, other, connection
