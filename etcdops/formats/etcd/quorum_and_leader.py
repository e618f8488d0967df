"""What the answers of all members say together: who has a quorum, who leads, who is a
member, and which alarms are raised."""

from __future__ import annotations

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
    """Whether any member reaches a quorum."""
    return any(view.has_quorum for view in views.values())


def statuses_of(views: Mapping[str, View]) -> dict[str, EndpointStatus]:
    """The status of each member that has answered with one."""
    return {name: view.status for name, view in views.items() if view.status}


def cluster_id_of(views: Mapping[str, View]) -> str:
    """The id of the cluster, '' if no member tells it."""
    return next(iter(cluster_ids_of(views).values()), "")


def cluster_ids_of(views: Mapping[str, View]) -> dict[str, str]:
    """The id of the cluster of each member that tells it."""
    statuses = statuses_of(views)
    return {name: f"{status.cluster_id:x}" for name, status in statuses.items()}


def member_list(views: Mapping[str, View]) -> tuple[ClusterMember, ...]:
    """The member list of the first member that tells it; empty if none does."""
    for view in views.values():
        if view.members:
            return view.members
    return ()


def voters(views: Mapping[str, View]) -> Mapping[str, EndpointStatus]:
    """The status of each voter that can commit."""
    return {
        name: view.status
        for name, view in views.items()
        if view.can_commit and view.status
    }


def members_without_quorum(views: Views) -> list[str]:
    """The members that do not reach a quorum, or whose hosts do not answer."""
    serving = [name for name, view in views.items() if view.has_quorum]
    return [name for name in views.names if name not in serving]


def has_lost_quorum(views: Views) -> bool:
    """Whether nobody can write for certain: all hosts have answered, or a member that
    runs says so."""
    if views.errors and not any(view.status for view in views.values()):
        return False
    return not has_quorum(views) and not any(view.is_new for view in views.values())


def is_corrupt(views: Mapping[str, View]) -> bool:
    return any(view.corrupt for view in views.values())


def raised_alarms(views: Mapping[str, View]) -> list[Alarm]:
    """The alarms of all members: each member that answers knows them."""
    statuses = statuses_of(views).values()
    return sorted({alarm for status in statuses for alarm in status.alarms})


def find_leader(views: Mapping[str, View]) -> str:
    """The name of the leader, '' if no member says that it leads."""
    for name, view in views.items():
        if view.is_leader:
            return name
    return ""


def leader_last(names: Iterable[str], views: Mapping[str, View]) -> list[str]:
    """The order of restarts: then the leadership moves once only, and to a member that
    has restarted already."""
    return sorted(names, key=lambda name: views[name].is_leader)


def quorum_loss_reason(
    names: Collection[str], views: Mapping[str, View], name: str
) -> str:
    """Why ``name`` must not be stopped now, '' if the others are a quorum."""
    voters = len(names)
    healthy = [other for other, view in views.items() if view.healthy]
    if name not in healthy or voters == 1 or can_stop_one(voters, len(healthy)):
        return ""
    return (
        f"{len(healthy)} of {voters} members are healthy, and {quorum(voters)} are"
        f" needed: without {name} the cluster would stop"
    )


def quorum(voters: int) -> int:
    """How many of ``voters`` are a majority."""
    return voters // 2 + 1


def can_stop_one(voters: int, healthy: int) -> bool:
    """Whether a quorum remains if one of the ``healthy`` voters is stopped."""
    return healthy - 1 >= quorum(voters)


def even_size_warning(members: int) -> str:
    """What is wrong with a cluster of so many members; '' for an odd number."""
    if members % 2:
        return ""
    text = "an even number of members survives no more failures than one member less"
    return f"{text}, so 2 survive none" if members == 2 else text
