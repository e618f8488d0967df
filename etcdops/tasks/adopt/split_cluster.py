"""Recognize hosts that were meant to form one cluster, but have formed several.

A member that first starts with only itself in initial-cluster creates its own cluster,
and keeps it when the setting is corrected. Both sides then accept writes. Its member
list looks complete, while the others list it as a member that has never started.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain, permutations

from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.runtime import MANUAL_REJOIN
from etcdops.tasks.adopt.running_etcd import RunningMember, host_of


def hosts_to_inspect(members: Sequence[RunningMember]) -> list[str]:
    """Return the addresses at which the other side of a split may be running.

    A host that only initial-cluster names may have been removed long ago, so it is
    contacted only if a member is rejecting peers.
    """
    addresses = _listed_peers(members)
    if any(member.rejects_peers for member in members):
        addresses |= _unlisted_peers(members)
    return sorted(addresses - {member.address for member in members})


def refusals(
    members: Sequence[RunningMember], user: str | None = None
) -> Iterator[Refused]:
    """Yield a refusal if one cluster expects a peer that belongs to another."""
    by_cluster = defaultdict(list)
    for member in sorted(members, key=lambda member: member.name):
        if member.view.status:
            by_cluster[member.view.status.cluster_id].append(member)
    sides = sorted(by_cluster.values(), key=len, reverse=True)
    if not any(_expects(side, other) for side, other in permutations(sides, 2)):
        return
    largest, *others = sides
    snapshots = "; ".join(
        f"to save its writes, on {member.name}: `{_snapshot_command(member, user)}`"
        for member, *_ in others
    )
    yield Refused(
        "the cluster is split into different clusters, each with its own data:"
        f" {' and '.join(f'({_names(side)})' for side in sides)}",
        hint=(
            f"{snapshots}; then join {_names([*chain(*others)])} to {_names(largest)},"
            f" following {MANUAL_REJOIN}"
        ),
        kind="different-clusters",
    )


def suspicion(members: Sequence[RunningMember]) -> Reason | None:
    """Return a warning about signs of a split that removed members also cause."""
    adoptable = [member for member in members if not member.is_ours]
    # Just after a repair, all but the rejoined member still have recent log lines.
    if adoptable and all(member.rejects_peers for member in adoptable):
        sign = f"etcd on {_names(adoptable)} is logging 'cluster ID mismatch'"
    elif unlisted := sorted(_unlisted_peers(adoptable)):
        sign = f"initial-cluster has hosts that are not members: {', '.join(unlisted)}"
    else:
        return None
    return Reason(
        f"the cluster may be split, because {sign}",
        "this is harmless if the other hosts were removed on purpose; otherwise see"
        f" {MANUAL_REJOIN}",
    )


def _expects(side: Sequence[RunningMember], other: Sequence[RunningMember]) -> bool:
    """Return whether ``side`` expects one of the ``other`` hosts to be its peer."""
    peers = _listed_peers(side) | _unlisted_peers(side)
    peers -= {member.address for member in side}  # each may call itself localhost
    return any({member.address, member.host} & peers for member in other)


def _listed_peers(members: Sequence[RunningMember]) -> set[str]:
    return {
        host_of(listed.peer_urls[0])
        for member in members
        for listed in member.view.members or ()
    }


def _unlisted_peers(members: Sequence[RunningMember]) -> set[str]:
    """Return the hosts in initial-cluster that match no member by name or address."""
    addresses = set()
    for member in members:
        names = {listed.name for listed in member.view.members or ()}
        for entry in member.settings.get("initial-cluster", "").split(","):
            name, _, url = entry.strip().partition("=")
            if names and url and name not in names:
                addresses.add(host_of(url))
    return addresses - _listed_peers(members)


def _snapshot_command(member: RunningMember, user: str | None) -> str:
    flags = member.tls_flags.replace("=/", f"={member.root}/").split()
    if user:
        flags.append(f"--user={user}")
    client = [member.etcdctl, f"--endpoints={member.client_url}", *flags]
    return shlex.join([*client, "snapshot", "save", "/root/etcd-split.db"])


def _names(members: Sequence[RunningMember]) -> str:
    return ", ".join(member.name for member in members)
