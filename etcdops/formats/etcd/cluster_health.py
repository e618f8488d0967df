"""Decide from the responses of all members whether the cluster is healthy.

Checking one member is not enough, because it can be healthy while another member has
never started, is lagging, or has no leader.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from etcdops.errors import Reason, Refused, Unhealthy, join_reasons
from etcdops.formats.etcd.etcdctl_output import CORRUPT, NOSPACE, ClusterMember, View
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    member_list,
    statuses_of,
)
from etcdops.formats.etcd.releases import LATEST_PATCHES, minor
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.formats.etcd.why_unhealthy import (
    IN_OLD_CLUSTER,
    NOT_A_MEMBER,
    unhealthy_members,
)
from etcdops.output.markup import TaskHint

NOT_HEALTHY = "the cluster is not healthy"
ALARM_HINTS = {
    NOSPACE: "to free space and clear the alarm: `inv space`",
    CORRUPT: TaskHint.of("to find the member whose data differs", "inv check-data"),
}
LAG_LIMIT = 1000  # the most Raft entries that a healthy member may lag by

# A cluster reaches revisions this high only through a restore or recovery.
MIN_BUMPED_REVISION = 10**15


@dataclass(frozen=True)
class ClusterHealth:
    """The reasons why a cluster is unhealthy; truthy if there are none."""

    reasons: tuple[Reason, ...]

    def __bool__(self) -> bool:
        return not self.reasons

    def __str__(self) -> str:
        return join_reasons(self.reasons)

    def error(self, problem: str = NOT_HEALTHY) -> Unhealthy:
        """Return an error that lists the reasons, and refers to status."""
        return Unhealthy(problem, details=self.reasons, hint=STATUS_HINT)

    def refusal(
        self, problem: str = NOT_HEALTHY, *, hint: str = STATUS_HINT
    ) -> Refused:
        """Return a refusal that lists the reasons."""
        return Refused(problem, details=self.reasons, hint=hint, kind="unhealthy")


def check_health(names: Collection[str], views: Views) -> ClusterHealth:
    """Check the responses of all members. An unreachable host counts as unhealthy.

    ``names`` lists the members in config.yaml.
    """
    split = find_split_brain(views)
    if split and not any(view.error == IN_OLD_CLUSTER for view in views.values()):
        return ClusterHealth((Reason(str(split)),))
    reasons = unhealthy_members(views)
    # If a member is cut off or waiting, its lag and its lack of a leader follow.
    others = views.without(
        [
            name
            for name, view in views.items()
            if not view.has_quorum and view.error != IN_OLD_CLUSTER
        ]
    )
    reasons += [*leader_problems(others), *lagging_members(others)]
    for name, status in statuses_of(others).items():
        reported = " ".join(reason.message for reason in reasons)
        reasons += [
            Reason(error, host=name) for error in status.errors if error not in reported
        ]
    reasons += [
        *member_list_differences(views),
        *_differences_from_config(names, views),
        *unfinished_members(names, views),
    ]
    return ClusterHealth(tuple(dict.fromkeys(reasons)))


def cluster_id_mismatch(views: Mapping[str, View]) -> str:
    """Return each member's cluster ID as text if the IDs differ, otherwise ''."""
    statuses = statuses_of(views)
    ids = {name: f"{status.cluster_id:x}" for name, status in statuses.items()}
    if len(set(ids.values())) < 2:
        return ""
    return ", ".join(f"{name}: {id_}" for name, id_ in ids.items())


def has_missed_election(name: str, views: Mapping[str, View]) -> bool:
    """Return whether ``name`` has no quorum while a member in a later term has one.

    A former leader with a hung disk still claims to be the leader in that state.
    """
    own = views[name]
    return not own.has_quorum and any(
        view.has_quorum and view.status.term > own.status.term
        for view in views.values()
        if view.status and own.status
    )


def leader_problems(views: Mapping[str, View]) -> Iterator[Reason]:
    leaders = {
        status.leader
        for name, status in statuses_of(views).items()
        if not has_missed_election(name, views)
    }
    if cluster_id_mismatch(views):
        yield Reason("the members are in different clusters")
    if leaders == {0}:
        yield Reason("no leader")
    elif len(leaders) > 1:
        yield Reason("the members disagree about who is the leader")


def lagging_members(views: Mapping[str, View]) -> Iterator[Reason]:
    statuses = statuses_of(views)
    head = max((status.index for status in statuses.values()), default=0)
    for name, status in statuses.items():
        if head - status.applied > LAG_LIMIT:
            yield Reason(f"{head - status.applied} entries behind", host=name)


def member_list_differences(views: Mapping[str, View]) -> Iterator[Reason]:
    lists = {frozenset(view.members) for view in views.values() if view.members}
    if len(lists) > 1:
        yield Reason("the members disagree about the member list")


def _differences_from_config(
    names: Collection[str], views: Mapping[str, View]
) -> Iterator[Reason]:
    members = member_list(views)
    if not members:
        return
    older = {name for name, view in views.items() if view.error == IN_OLD_CLUSTER}
    expected = set(names) - older
    started = {member.name for member in members if member.started}
    for name in sorted(expected - started):
        yield NOT_A_MEMBER.reason(name)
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
                f"{member.name_or_id} is still a learner",
                finish_learner_hint(names, member),
                kind="joining",
            )
        elif not member.started and not missing:
            urls = ", ".join(member.peer_urls)
            yield Reason(
                f"member {id_} at {urls} has never started",
                (
                    "add it again, or remove it, which loses no data:"
                    f" `inv remove-member {id_}`"
                ),
                kind="joining",
            )


def finish_learner_hint(names: Collection[str], learner: ClusterMember) -> str:
    """Return a hint for completing or undoing an interrupted `inv add-member`."""
    if not learner.name:
        return f"to remove it, which loses no data: `inv remove-member {learner.id:x}`"
    address = urlsplit(learner.peer_urls[0]).hostname
    flag = "" if learner.name in names else f" --address={address}"
    return f"`inv add-member {learner.name}{flag}`"


def unfinished_upgrade(views: Mapping[str, View]) -> Reason | None:
    """Report the version pin that an interrupted upgrade has left behind."""
    for view in views.values():
        if view.version_pin and view.status:
            return Reason(
                "an upgrade was interrupted, and the cluster version is still pinned",
                f"to keep this release: `inv upgrade --to={view.status.version}`",
            )
    return None


def unfinished_downgrade(views: Mapping[str, View]) -> Reason | None:
    """Report an unfinished downgrade, and how to finish or cancel it.

    Once all members run the older release, etcd completes the downgrade automatically.
    """
    statuses = statuses_of(views).values()
    enabled = [minor(status.downgrade) for status in statuses if status.downgrade]
    versions = [status.version for status in statuses]
    newer = [version for version in versions if minor(version) not in enabled]
    if not enabled or not newer:
        return None
    older = [version for version in versions if minor(version) in enabled]
    finish = (older or [LATEST_PATCHES[enabled[0]]])[0]
    return Reason(
        f"the downgrade to {enabled[0]} is not finished",
        f"to finish it: `inv downgrade --to={finish}`; to cancel it:"
        f" `inv upgrade --to={newer[0]}`",
    )
