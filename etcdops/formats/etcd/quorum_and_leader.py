"""Derive the quorum, leader, membership and alarms from the views of all members."""

from collections.abc import Collection, Iterable, Mapping

from etcdops.formats.etcd.etcdctl_output import (
    Alarm,
    ClusterMember,
    EndpointStatus,
    View,
)
from etcdops.host_results import HostResults

Views = HostResults[View]


def has_quorum(views: Mapping[str, View]) -> bool:
    """Return whether any member can reach a quorum."""
    return any(view.has_quorum for view in views.values())


def statuses_of(views: Mapping[str, View]) -> dict[str, EndpointStatus]:
    """Return the status of each member that reported one."""
    return {name: view.status for name, view in views.items() if view.status}


def cluster_id_of(views: Mapping[str, View]) -> str:
    """Return the cluster ID in hexadecimal, or '' if no member reported it."""
    return next(iter(cluster_ids_of(views).values()), "")


def cluster_ids_of(views: Mapping[str, View]) -> dict[str, str]:
    """Return the hexadecimal cluster ID of each member that reported one."""
    statuses = statuses_of(views)
    return {name: f"{status.cluster_id:x}" for name, status in statuses.items()}


def member_list(views: Mapping[str, View]) -> tuple[ClusterMember, ...]:
    """Return the first member list that any member reported, or an empty tuple."""
    for view in views.values():
        if view.members:
            return view.members
    return ()


def voters(views: Mapping[str, View]) -> Mapping[str, EndpointStatus]:
    """Return the status of each voter that can commit."""
    return {
        name: view.status
        for name, view in views.items()
        if view.can_commit and view.status
    }


def members_without_quorum(views: Views) -> list[str]:
    """Return the members that cannot reach a quorum or whose hosts are unreachable."""
    serving = [name for name, view in views.items() if view.has_quorum]
    return [name for name in views.names if name not in serving]


def has_lost_quorum(views: Views) -> bool:
    """Return whether the cluster is known to have lost its quorum.

    That requires a response from every host, or a status from at least one running
    member. The result is False if any host has never been deployed.
    """
    if views.errors and not any(view.status for view in views.values()):
        return False
    return not has_quorum(views) and not any(view.is_new for view in views.values())


def is_corrupt(views: Mapping[str, View]) -> bool:
    return any(view.corrupt for view in views.values())


def raised_alarms(views: Mapping[str, View]) -> list[Alarm]:
    """Return the cluster's alarms, which every responding member knows about."""
    statuses = statuses_of(views).values()
    return sorted({alarm for status in statuses for alarm in status.alarms})


def find_leader(views: Mapping[str, View]) -> str:
    """Return the name of the leader, or '' if no member claims to be the leader."""
    for name, view in views.items():
        if view.is_leader:
            return name
    return ""


def followed_leader(views: Mapping[str, View]) -> ClusterMember | None:
    """Return the leader that all voters follow, even if its own view is missing."""
    followed = {status.leader for status in voters(views).values()}
    leaders = (member for member in member_list(views) if followed == {member.id})
    return next(leaders, None)


def leader_last(names: Iterable[str], views: Mapping[str, View]) -> list[str]:
    """Sort members for a rolling restart, with the leader last.

    Leadership then moves only once, and to a member that has already restarted.
    """
    return sorted(names, key=lambda name: views[name].is_leader)


def quorum_loss_reason(
    names: Collection[str], views: Mapping[str, View], name: str
) -> str:
    """Explain why stopping ``name`` would lose the quorum, or return ''.

    A cluster with only one member is exempt.
    """
    voters = len(names)
    healthy = [other for other, view in views.items() if view.healthy]
    if name not in healthy or voters == 1 or can_stop_one(voters, len(healthy)):
        return ""
    return (
        f"{len(healthy)} of {voters} members are healthy, and {quorum(voters)} are"
        f" needed: stopping {name} would lose the quorum"
    )


def quorum(voters: int) -> int:
    """Return the number of voters that form a majority."""
    return voters // 2 + 1


def can_stop_one(voters: int, healthy: int) -> bool:
    """Return whether a quorum remains after stopping one of the ``healthy`` voters."""
    return healthy - 1 >= quorum(voters)


def even_size_warning(members: int) -> str:
    """Return a warning if the number of members is even, otherwise ''."""
    if members % 2:
        return ""
    text = "an even number of members tolerates no more failures than one member fewer"
    return f"{text}, so 2 members tolerate none" if members == 2 else text
