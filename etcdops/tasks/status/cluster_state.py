"""The state of a whole cluster, from which its repair is planned."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from etcdops.config.settings import Config
from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_quorum,
    member_list,
    quorum,
    statuses_of,
)
from etcdops.formats.etcd.runtime import MANAGED_UNIT, Runtime
from etcdops.formats.etcd.why_down import Cause, Fault
from etcdops.formats.etcd.why_unhealthy import diagnose
from etcdops.remote.firewall.closed_ports import ClosedPort

NOT_IN_CONFIG = Cause(Fault.UNREACHABLE, "is a member, but is not in config.yaml")


@dataclass(frozen=True)
class RestoreSource:
    """What a restore would start from.

    Attributes:
        name: The argument for the restore task, or '' if there is no backup.
        end: The time of the last write that it has, if known.
        obstacle: What the operator must correct first, such as an unreadable store.
    """

    name: str = "latest"
    end: str = ""
    obstacle: Reason | None = None


@dataclass(frozen=True)
class ClusterState:
    """Everything that a repair depends on.

    Attributes:
        runtimes: What runs each reachable member.
        recorded_members: The member names in each host's settings.
        has_formed: Whether any reachable host shows that a member has ever joined.
        closed_ports: The ports that the members cannot reach, if any is a peer port.
        expired: The expired certificates that the members need.
        full_disks: The members that are still running on a full disk.
        deleted_files: The members that are still running after losing their files.
        hazards: The running members that must not restart with their settings.
        decisions: The problems that the operator must resolve before any repair, such
            as a split brain, each with its own hint.
    """

    config: Config
    views: Views
    runtimes: Mapping[str, Runtime] = field(default_factory=dict)
    recorded_members: Sequence[Collection[str]] = ()
    has_formed: bool = True
    closed_ports: Sequence[ClosedPort] = ()
    expired: Sequence[Reason] = ()
    full_disks: Sequence[Reason] = ()
    deleted_files: Sequence[Reason] = ()
    hazards: Sequence[Reason] = ()
    decisions: Sequence[Reason] = ()
    backup: RestoreSource = RestoreSource()

    @cached_property
    def has_quorum(self) -> bool:
        return has_quorum(self.views)

    @cached_property
    def listed(self) -> dict[str, ClusterMember]:
        """The member list by name, preferably from a member that has a quorum.

        A member that has never started gets the name that config.yaml gives to its
        address, or else its ID.
        """
        serving = {name: view for name, view in self.views.items() if view.has_quorum}
        members = {}
        for listed in member_list(serving or self.views):
            at_address = (
                member.name
                for member in self.config.members
                if str(member.peer_endpoint) in listed.peer_addresses
            )
            members[listed.name or next(at_address, listed.name_or_id)] = listed
        return members

    @cached_property
    def joining(self) -> list[str]:
        """The learners, and the members that were added but have never started."""
        names = [
            name
            for name, member in self.listed.items()
            if member.learner or not member.name
        ]
        learners = [
            name for name, status in statuses_of(self.views).items() if status.learner
        ]
        return names or learners

    @cached_property
    def voters(self) -> list[str]:
        """The members that count toward the quorum, which may differ from config.yaml.

        Without a member list from etcd, rely on the hosts' settings. One of those may
        be stale, so only all of them together overrule config.yaml.
        """
        if self.listed:
            return sorted(
                name for name, member in self.listed.items() if not member.learner
            )
        names = {*self.views.names}
        if recorded := [*map(set, self.recorded_members)]:
            confirmed = names & set.union(*recorded)
            names = confirmed | set.intersection(*recorded) if confirmed else names
        return sorted(names - {*self.joining})

    def is_quorum(self, names: Collection[str]) -> bool:
        return len({*names} & {*self.voters}) >= quorum(len(self.voters))

    @cached_property
    def causes(self) -> dict[str, Cause]:
        """What is wrong with each member that is not healthy."""
        causes = {
            name: cause
            for name in self.views.names
            if (cause := diagnose(name, self.views))
        }
        if not self.has_quorum:
            unknown = [name for name in self.voters if name not in self.views.names]
            causes |= dict.fromkeys(unknown, NOT_IN_CONFIG)
        return causes

    def having(self, *faults: Fault) -> list[str]:
        """Return the members that have any of ``faults``."""
        return [name for name, cause in self.causes.items() if cause.fault in faults]

    @property
    def without_files(self) -> list[str]:
        """The members whose data ends with their running process."""
        return [reason.host for reason in self.deleted_files]

    @cached_property
    def alarms(self) -> set[str]:
        return {kind for view in self.views.values() for kind in view.alarm_kinds}

    def runtime_of(self, name: str) -> Runtime:
        return self.runtimes.get(name, MANAGED_UNIT)

    @property
    def runtime(self) -> Runtime:
        """The runtime that limits the tasks, which all members must support."""
        adopted = (runtime for runtime in self.runtimes.values() if runtime.is_adopted)
        return next(adopted, MANAGED_UNIT)
