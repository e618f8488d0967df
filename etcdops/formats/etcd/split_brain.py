"""Detect a split brain: members that are running as separate clusters.

In a split brain, the members' other responses cannot be compared with each other.

Cluster IDs alone do not reveal it. Running `etcdutl snapshot restore` without flags on
each host creates single-member clusters that all have the same cluster ID and member
ID. `--force-new-cluster` also preserves the IDs.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import combinations

from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import EndpointStatus, View


@dataclass(frozen=True)
class Subcluster:
    """A group of members that form one cluster, with the highest revision first."""

    names: tuple[str, ...]
    revision: int

    def __str__(self) -> str:
        return f"{' and '.join(sorted(self.names))} at revision {self.revision}"


@dataclass(frozen=True)
class SplitBrain:
    """The separate clusters that the members have split into."""

    parts: tuple[Subcluster, ...]

    @property
    def largest(self) -> Subcluster:
        """The subcluster with the most members; the highest revision breaks a tie."""
        return max(self.parts, key=lambda part: (len(part.names), part.revision))

    @property
    def reason(self) -> Reason:
        return Reason(str(self), "`inv status`")

    def __str__(self) -> str:
        parts = ", ".join(map(str, self.parts))
        return f"the hosts are separate clusters, each with its own writes ({parts})"


def find_split_brain(views: Mapping[str, View]) -> SplitBrain | None:
    """Return the split brain, or None if the responding members form one cluster."""
    parts = find_subclusters(views)
    return SplitBrain(parts) if len(parts) > 1 else None


def find_subclusters(views: Mapping[str, View]) -> tuple[Subcluster, ...]:
    """Group the members that reported a status by the cluster they belong to."""
    members = [
        _Member(name, view, view.status) for name, view in views.items() if view.status
    ]
    is_split = any(_in_different_clusters(*pair) for pair in combinations(members, 2))
    groups: list[list[_Member]] = []
    for member in members:
        for group in groups:
            if not is_split or _in_same_cluster(group[0], member):
                group.append(member)
                break
        else:
            groups.append([member])
    return tuple(map(_subcluster, groups))


@dataclass(frozen=True)
class _Member:
    name: str
    view: View
    status: EndpointStatus

    def knows(self, other: _Member) -> bool:
        """Return whether this member lists ``other``, or reported no member list."""
        own = self.view.members
        if not own:
            return True
        if self.status.member_id == other.status.member_id:
            # Identical lists mean that config.yaml lists the same host twice.
            return own == (other.view.members or own)
        return any(listed.id == other.status.member_id for listed in own)

    @property
    def is_serving(self) -> bool:
        return self.view.has_quorum and bool(self.status.leader)


def _in_different_clusters(first: _Member, second: _Member) -> bool:
    """Return whether two members are definitely in different clusters.

    The members did not respond at the same instant, so an election or a membership
    change may have happened between their responses.
    """
    if first.status.cluster_id != second.status.cluster_id:
        return True
    if not (first.is_serving and second.is_serving):
        return False
    are_strangers = not (first.knows(second) and second.knows(first))
    if first.status.leader == second.status.leader:
        return are_strangers and first.status.is_leader and second.status.is_leader
    return are_strangers or first.status.term == second.status.term


def _in_same_cluster(first: _Member, second: _Member) -> bool:
    return (
        first.knows(second)
        and second.knows(first)
        and not _in_different_clusters(first, second)
    )


def _subcluster(members: list[_Member]) -> Subcluster:
    newest_first = sorted(members, key=lambda member: -member.status.revision)
    names = tuple(member.name for member in newest_first)
    return Subcluster(names, newest_first[0].status.revision)
