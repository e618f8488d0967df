"""Decide who votes, whose data is intact, and whether the quorum can return.

The repair plan advises ``recover`` only if it cannot, and ``recover`` refuses if it
can, so both use this rule.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from etcdops.config.settings import Config
from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import ClusterMember, url_address
from etcdops.formats.etcd.known_bugs import PROMOTION_IS_LOST, known_bugs
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_quorum,
    member_list,
    quorum,
    statuses_of,
)
from etcdops.formats.etcd.why_down import Cause, Fault
from etcdops.formats.etcd.why_unhealthy import diagnose
from etcdops.formats.etcd_files.stored_data import StoredData

NOT_IN_CONFIG = Cause(Fault.UNREACHABLE, "is a member, but is not in config.yaml")
WITHOUT_DATA = (Fault.EMPTY, Fault.DAMAGED, Fault.NEW, Fault.NOT_A_MEMBER)


@dataclass(frozen=True)
class Membership:
    """The members of a cluster, and what is wrong with each.

    Attributes:
        recorded_members: The member names in each host's settings.
        deleted_files: The members that are still running after losing their files.
        stored: What is on the disks of the members that are not serving.
        never_joined: The hosts that have no record of having joined as a voter.
    """

    config: Config
    views: Views
    recorded_members: Sequence[Collection[str]] = ()
    deleted_files: Sequence[Reason] = ()
    stored: Mapping[str, StoredData] = field(default_factory=dict)
    never_joined: Collection[str] = ()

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
        return names or learners or self._stored_learners

    @property
    def _stored_learners(self) -> list[str]:
        """The learners in the newest database, if no member reports the member list."""
        if self.listed or not self.stored:
            return []
        newest = max(self.stored.values(), key=lambda stored: stored.last_entry)
        learners = set[str]()
        voters = set[str]()
        for record in newest.members:
            addresses = learners if record.learner else voters
            addresses.update(map(url_address, record.peer_urls))
        bugs = {bug.what for bug in known_bugs(self.config.cluster.version)}
        return [
            member.name
            for member in self.config.members
            # Older releases also keep the records of former members.
            if str(member.peer_endpoint).lower() in learners - voters
            and (PROMOTION_IS_LOST not in bugs or member.name in self.never_joined)
        ]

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

    def lost(self, gone: Collection[str], unmounted: Collection[str] = ()) -> set[str]:
        """Return the members that cannot serve with their own data again.

        Args:
            gone: The members that are assumed never to run again.
            unmounted: The empty members whose data is assumed to be intact.
        """
        cannot_restart = {*self.having(Fault.HUNG)} & {*self.without_files}
        return {*gone, *self.having(*WITHOUT_DATA), *cannot_restart} - {*unmounted}

    def intact(
        self, gone: Collection[str], unmounted: Collection[str] = ()
    ) -> list[str]:
        """Return the voters that can serve with their own data; see ``lost``."""
        others = {*self.lost(gone, unmounted), *self.joining}
        return [name for name in self.voters if name not in others]
