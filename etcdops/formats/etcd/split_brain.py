"""Whether the members are one cluster at all. If not, nothing else that they say can be
compared.

Their cluster ids do not tell. `etcdutl snapshot restore` without its flags makes a
cluster of one member on each host, and gives all of them the same cluster id and the
same member id. `--force-new-cluster` keeps the ids, too.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import combinations

from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import EndpointStatus, View


@dataclass(frozen=True)
class Part:
    """Members that are a cluster together, the one with the newest data first."""

    names: tuple[str, ...]
    revision: int

    def __str__(self) -> str:
        return f"{' and '.join(sorted(self.names))} at revision {self.revision}"


@dataclass(frozen=True)
class Split:
    """The members run in several clusters."""

    parts: tuple[Part, ...]

    @property
    def largest(self) -> Part:
        """The part with most members; of several, that with the highest revision."""
        return max(self.parts, key=lambda part: (len(part.names), part.revision))

    @property
    def reason(self) -> Reason:
        return Reason(str(self), "`inv status`")

    def __str__(self) -> str:
        parts = ", ".join(map(str, self.parts))
        return f"the hosts are separate clusters, each with its own writes ({parts})"


def find_split(views: Mapping[str, View]) -> Split | None:
    """None if the members that answer are one cluster."""
    parts = parts_of(views)
    return Split(parts) if len(parts) > 1 else None


def parts_of(views: Mapping[str, View]) -> tuple[Part, ...]:
    """The clusters in which the members run that have told their status."""
    members = [
        _Member(name, view, view.status) for name, view in views.items() if view.status
    ]
    is_split = any(_are_apart(*pair) for pair in combinations(members, 2))
    groups: list[list[_Member]] = []
    for member in members:
        for group in groups:
            if not is_split or _are_together(group[0], member):
                group.append(member)
                break
        else:
            groups.append([member])
    return tuple(map(_part, groups))


@dataclass(frozen=True)
class _Member:
    name: str
    view: View
    status: EndpointStatus

    def knows(self, other: _Member) -> bool:
        """Whether its member list has the other one; True if it has told no list."""
        own = self.view.members
        if not own:
            return True
        if self.status.member_id == other.status.member_id:
            # With the same list, config.yaml names one host twice.
            return own == (other.view.members or own)
        return any(listed.id == other.status.member_id for listed in own)

    @property
    def serves(self) -> bool:
        return self.view.has_quorum and bool(self.status.leader)


def _are_apart(one: _Member, other: _Member) -> bool:
    """Whether they are certainly in different clusters.

    They have not answered in the same instant, so an election or a new member may lie
    between their answers.
    """
    if one.status.cluster_id != other.status.cluster_id:
        return True
    if not (one.serves and other.serves):
        return False
    are_strangers = not (one.knows(other) and other.knows(one))
    if one.status.leader == other.status.leader:
        return are_strangers and one.status.is_leader and other.status.is_leader
    return are_strangers or one.status.term == other.status.term


def _are_together(one: _Member, other: _Member) -> bool:
    return one.knows(other) and other.knows(one) and not _are_apart(one, other)


def _part(members: list[_Member]) -> Part:
    newest_first = sorted(members, key=lambda member: -member.status.revision)
    names = tuple(member.name for member in newest_first)
    return Part(names, newest_first[0].status.revision)
