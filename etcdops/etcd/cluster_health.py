"""Decide from the answers of all members whether the cluster is healthy.

One healthy member is not enough: it does not show that another has never started, lags
behind or follows no leader.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

from etcdops.answers import Answers
from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons
from etcdops.etcd.etcdctl_output import Alarm, ClusterMember, EndpointStatus, View
from etcdops.etcd.releases import NEWEST, minor
from etcdops.etcd.why_down import DEPLOY, START, ServiceFacts, find_cause, on_host

LAG_LIMIT = 1000  # Raft entries that a follower may be behind

OLDER = (
    "is still in the cluster from before a restore or recovery, and clients may write"
    " there"
)
RAISED = 10**15  # only a restore or recovery gives a cluster such revisions

Views = Answers[View]


@dataclass(frozen=True)
class ClusterHealth:
    """Why the cluster is not healthy. Without any reason, it is healthy."""

    reasons: tuple[Reason, ...]

    def __bool__(self) -> bool:
        return not self.reasons

    def __str__(self) -> str:
        return join_reasons(self.reasons)

    def hint(self, *ways: str) -> str:
        """A hint with these ways to go on, without commands if a reason names one."""
        names_command = any("inv " in reason.hint for reason in self.reasons)
        return "; ".join(
            way for way in ways if not (names_command and way.startswith("inv "))
        )


def no_member(does: str, views: Views, error: type[OpsError] = Unhealthy) -> OpsError:
    """The ``error`` that no member ``does`` something, with the reasons and one next
    step."""
    reasons = unhealthy_members(views)
    hint = "" if any(reason.hint for reason in reasons) else "inv status"
    return error(f"no member {does}: {join_reasons(reasons)}", hint=hint)


def check_health(names: Collection[str], views: Views) -> ClusterHealth:
    """Check what every member answered. ``names`` are the members in config.yaml.

    A host that did not answer makes the cluster unhealthy.
    """
    reasons = [
        *unhealthy_members(views),
        *without_one_leader(views),
        *lagging_members(views),
    ]
    for name, status in statuses_of(views).items():
        said = " ".join(reason.message for reason in reasons)
        reasons += [
            Reason(error, host=name) for error in status.errors if error not in said
        ]
    reasons += [
        *member_list_differences(views),
        *_differences_from_config(names, views),
        *unfinished_members(names, views),
    ]
    return ClusterHealth(tuple(dict.fromkeys(reasons)))


def unhealthy_members(views: Views) -> list[Reason]:
    """Members that do not answer, or do not say that they are healthy.

    `inv start` refuses while a host lacks files. Then `inv deploy` is advised for all:
    it starts the others as well.
    """
    reasons = [reason for name in views.names if (reason := why_unhealthy(name, views))]
    if any(reason.hint.startswith(DEPLOY) for reason in reasons):
        return [
            replace(reason, hint=reason.hint.replace(START, DEPLOY))
            for reason in reasons
        ]
    return reasons


def why_unhealthy(name: str, views: Views) -> Reason | None:
    """What is wrong with a member, and the command that helps; None if it is healthy."""
    if error := views.errors.get(name):
        return Reason(error.message, host=name)
    view = views[name]
    if view.healthy and not view.error:
        if view.status and view.members:
            return None
        # in 3.4 only the status has the alarms
        return Reason(
            "healthy, but does not show its status and member list", host=name
        )
    if view.error == OLDER:
        return Reason(OLDER, f"inv add-member {name}", name)
    if view.is_damaged:
        return Reason(
            f"its data is damaged ({view.failure})", _way_to_new_data(name, views), name
        )
    service = view.service
    # what a running etcd says itself is more exact, unless it is only a timeout
    if not service or (service.runs and view.error and not view.hangs):
        return Reason(view.error or "etcd does not answer", host=name)
    return _why_service_is_down(name, service, views)


def _why_service_is_down(name: str, service: ServiceFacts, views: Views) -> Reason:
    """The cause on its host, with a hint that also fits the other members."""
    view = views[name]
    reason = find_cause(service, name, view.restore)
    hint = reason.hint
    members = member_list(views)
    if service.lost_data:
        hint = f"mount its disk; if the data is lost: {_way_to_new_data(name, views)}"
    elif service.is_new and (way := way_without_majority(views)):
        hint = way
    elif view.hangs and not has_quorum(views):
        # `inv stop` needs all hosts
        one_host = on_host("systemctl stop etcd", START)
        hint = one_host if views.errors else "inv stop, then inv start"
    elif service.is_new and members:
        is_listed = any(member.name == name for member in members)
        hint = f"inv {'replace' if is_listed else 'add'}-member {name}"
    elif is_no_member(name, views):
        return Reason("is not a member of the cluster", f"inv add-member {name}", name)
    return replace(reason, hint=hint)


def is_no_member(name: str, views: Mapping[str, View]) -> bool:
    """Whether the member list certainly lacks ``name``: one that has never started has
    no name there."""
    names = {member.name for member in member_list(views)}
    return bool(names) and names.isdisjoint({name, ""})


def has_quorum(views: Mapping[str, View]) -> bool:
    """Whether any member reaches a quorum."""
    return any(view.has_quorum for view in views.values())


def hanging_members(views: Mapping[str, View]) -> list[str]:
    """The members to restart because they run and do not answer.

    None if nobody has a quorum: a cluster that is too busy to answer looks the same.
    """
    return [name for name, view in views.items() if view.hangs and has_quorum(views)]


def _way_to_new_data(name: str, views: Views) -> str:
    """What gives data to a member that has none, or none that etcd can read."""
    if has_quorum(views):
        return f"inv replace-member {name}"
    return way_without_majority(views) or f"{START}, for the other members"


def way_without_majority(views: Views) -> str:
    """What helps if the cluster is down and most members have lost their data; else ''.

    A host where nothing is deployed may be a new one, unless another host has lost the
    data of a member.
    """
    lacking = [name for name, view in views.items() if view.lacks_data]
    lost = [name for name, view in views.items() if view.lacks_data or view.is_new]
    others = len(views.names) - len(lost)
    if has_quorum(views) or not lacking or others >= quorum(len(views.names)):
        return ""
    return "inv restore latest" if len(lost) == len(views) else "inv recover"


def too_many_lack_data(total: int, answers: Iterable[View]) -> bool:
    """Whether the members with good data are no quorum of ``total``, even if all of
    them are started."""
    return total - sum(view.lacks_data for view in answers) < quorum(total)


def different_clusters(views: Mapping[str, View]) -> str:
    """The cluster ID of each member if they are not all in the same cluster, else
    ''."""
    statuses = statuses_of(views)
    ids = {name: f"{status.cluster_id:x}" for name, status in statuses.items()}
    if len(set(ids.values())) < 2:
        return ""
    return ", ".join(f"{name}: {id_}" for name, id_ in ids.items())


def without_one_leader(views: Mapping[str, View]) -> Iterator[Reason]:
    statuses = statuses_of(views).values()
    leaders = {status.leader for status in statuses}
    if different_clusters(views):
        yield Reason("the members are in different clusters")
    if leaders == {0}:
        yield Reason("no leader")
    elif len(leaders) > 1:
        yield Reason("the members do not agree who leads")


def lagging_members(views: Mapping[str, View]) -> Iterator[Reason]:
    statuses = statuses_of(views)
    head = max((status.index for status in statuses.values()), default=0)
    for name, status in statuses.items():
        if head - status.applied > LAG_LIMIT:
            yield Reason(f"{head - status.applied} entries behind", host=name)


def member_list_differences(views: Mapping[str, View]) -> Iterator[Reason]:
    lists = {frozenset(view.members) for view in views.values() if view.members}
    if len(lists) > 1:
        yield Reason("the members do not agree who is a member")


def _differences_from_config(
    names: Collection[str], views: Mapping[str, View]
) -> Iterator[Reason]:
    members = member_list(views)
    if not members:
        return
    older = {name for name, view in views.items() if view.error == OLDER}
    expected = set(names) - older
    started = {member.name for member in members if member.started}
    for name in sorted(expected - started):
        yield Reason(f"{name} is not a member of the cluster")
    for name in sorted(started - expected):
        yield Reason(f"member {name} is not in config.yaml")


def unfinished_members(
    names: Collection[str], views: Mapping[str, View]
) -> Iterator[Reason]:
    members = member_list(views)
    missing = set(names) - {member.name for member in members if member.started}
    for member in members:
        id_ = f"{member.id:x}"
        if member.learner:
            yield Reason(
                f"{member.name or id_} is still a learner",
                way_to_finish(names, member),
            )
        elif not member.started and not missing:
            urls = ", ".join(member.peer_urls)
            yield Reason(
                f"member {id_} at {urls} has never started",
                f"inv remove-member {id_}, or add it again",
            )


def way_to_finish(names: Collection[str], learner: ClusterMember) -> str:
    """What ends an `inv add-member` that was cut short."""
    if not learner.name:
        return f"inv remove-member {learner.id:x}"
    address = urlsplit(learner.peer_urls[0]).hostname
    return f"inv add-member {learner.name}" + (
        "" if learner.name in names else f" --address={address}"
    )


def unfinished_downgrade(views: Mapping[str, View]) -> Reason | None:
    """A downgrade that was enabled and is not finished, and the commands that end
    it.

    Once all members run the older release, etcd finishes it by itself.
    """
    statuses = statuses_of(views).values()
    enabled = [minor(status.downgrade) for status in statuses if status.downgrade]
    versions = [status.version for status in statuses]
    newer = [version for version in versions if minor(version) not in enabled]
    if not enabled or not newer:
        return None
    older = [version for version in versions if minor(version) in enabled]
    finish = (older or [NEWEST[enabled[0]]])[0]
    return Reason(
        f"the downgrade to {enabled[0]} is not finished",
        f"to finish it: inv downgrade --to={finish}; to cancel it: inv upgrade"
        f" --to={newer[0]}",
    )


def statuses_of(views: Mapping[str, View]) -> dict[str, EndpointStatus]:
    """The status of each member that has answered with one."""
    return {name: view.status for name, view in views.items() if view.status}


def cluster_id_of(views: Mapping[str, View]) -> str:
    """The id of the cluster, '' if no member tells it."""
    ids = (f"{status.cluster_id:x}" for status in statuses_of(views).values())
    return next(ids, "")


def member_list(views: Mapping[str, View]) -> tuple[ClusterMember, ...]:
    """The member list of the first member that tells it; empty if none does."""
    return next((view.members for view in views.values() if view.members), ())


def voters(views: Mapping[str, View]) -> Mapping[str, EndpointStatus]:
    """The status of each voter that can commit."""
    return {
        name: view.status
        for name, view in views.items()
        if view.can_commit and view.status
    }


def without_quorum(views: Views) -> list[str]:
    """The members that do not reach a quorum, or whose hosts do not answer."""
    return [
        name for name in views.names if name not in views or not views[name].has_quorum
    ]


def is_without_quorum(views: Views) -> bool:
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
    return next((name for name, view in views.items() if view.is_leader), "")


def leader_last(names: Iterable[str], views: Mapping[str, View]) -> list[str]:
    """The order of restarts: then the leadership moves once only, and to a member that
    has restarted already."""
    return sorted(names, key=lambda name: views[name].is_leader)


def quorum_lost_without(
    names: Collection[str], views: Mapping[str, View], name: str
) -> str:
    """Why ``name`` must not be stopped now, '' if the others are a quorum."""
    voters = len(names)
    healthy = [other for other, view in views.items() if view.healthy]
    if name not in healthy or voters == 1 or may_stop_one(voters, len(healthy)):
        return ""
    return (
        f"{len(healthy)} of {voters} members are healthy, and {quorum(voters)} are"
        f" needed: without {name} the cluster would stop"
    )


def quorum(voters: int) -> int:
    """How many of ``voters`` are a majority."""
    return voters // 2 + 1


def may_stop_one(voters: int, healthy: int) -> bool:
    """Whether a quorum remains if one of the ``healthy`` voters is stopped."""
    return healthy - 1 >= quorum(voters)
