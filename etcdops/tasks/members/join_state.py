"""Determine where a join starts, from the member list and the new host's facts.

These also show how far an interrupted run got: it may have left a learner, or a member
that has never started.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from etcdops.config.settings import Config, Member
from etcdops.errors import Refused
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.remote.hosts.facts import HostFacts
from etcdops.tasks.members.clean_host import leftovers
from etcdops.tasks.members.member_list import addresses, peer_url


@dataclass(frozen=True)
class JoinState:
    """The starting state of a join.

    Attributes:
        listed: The member's entry in the member list, if the join can continue from it.
        remove_first: An entry that must be removed before the member is added again.
        misconfiguration: What is wrong with ``remove_first``, if it was added manually.
        clean_first: A description of what must be removed from the host, or ''.
    """

    listed: ClusterMember | None = None
    remove_first: ClusterMember | None = None
    misconfiguration: str = ""
    clean_first: str = ""

    @property
    def is_voter(self) -> bool:
        return self.listed is not None and self.listed.is_voter


def find_join_state(
    config: Config, members: Sequence[ClusterMember], member: Member, fact: HostFacts
) -> JoinState:
    """Return the state from which ``member`` joins.

    Raise ``Refused`` if another member or existing data is in the way.

    A learner that has started can continue only if its etcd is running. If it has lost
    its data, it is missing entries that the leader believes it has. Since it has no
    vote, it is simply removed and added again.
    """
    url = peer_url(config, member)
    by_name = [listed for listed in members if listed.name == member.name]
    by_address = [
        listed for listed in members if member.peer_endpoint.host in addresses(listed)
    ]
    listed = next(iter(by_name + by_address), None)
    for other in members:
        if other != listed and not other.is_voter:
            raise _unfinished_join_error(other)
    if listed is None:
        return JoinState(clean_first=leftovers(fact))
    misconfiguration = ""
    if listed.started:
        _refuse_other_member(listed, member, url, fact)
    elif listed.peer_urls != (url,):
        misconfiguration = (
            f"it was added at {', '.join(listed.peer_urls)} instead of {url} and has"
            " never started"
        )
    is_untouched = not (listed.started or fact.data or fact.identity)
    if not misconfiguration and (is_untouched or runs_as(fact, listed)):
        return JoinState(listed=listed)
    return JoinState(
        remove_first=listed,
        misconfiguration=misconfiguration,
        clean_first=leftovers(fact),
    )


def _unfinished_join_error(other: ClusterMember) -> Refused:
    """Return the refusal for a join while ``other`` has not finished joining."""
    kind = "a learner" if other.learner else "a member that has never started"
    who = other.name_or_id
    return Refused(
        f"{who} at {', '.join(other.peer_urls)} is {kind}, and etcd can add only one"
        " member at a time",
        hint=(
            f"to finish adding it: `inv add-member {other.name or 'NAME'}"
            f" --address={next(iter(addresses(other)), 'A')}`; to remove it, which"
            f" loses no data: `inv remove-member {who}`"
        ),
        kind="other-join-unfinished",
    )


def _refuse_other_member(
    listed: ClusterMember, member: Member, url: str, fact: HostFacts
) -> None:
    """Refuse if ``listed`` is a different member, or a voter that is not running here.

    ``listed`` must have started at least once, so that it has a name.
    """
    if listed.name != member.name:
        raise fact.refused(
            f"{member.peer_endpoint.host} is the address of member {listed.name}",
            f"choose a different address; or, to replace {listed.name} with this"
            f" member: `inv replace-member {listed.name} --with={member.name}`",
            kind="address-taken",
        )
    if url not in listed.peer_urls:
        raise fact.refused(
            "the cluster already has a member with this name at"
            f" {', '.join(listed.peer_urls)}",
            "choose a different name; or, if its host has a new address:"
            f" `inv move-member {member.name} --address={member.address}`",
            kind="name-taken",
        )
    if not listed.learner and not runs_as(fact, listed):
        raise fact.refused(
            "is a voter, but its etcd is not running on this host",
            STATUS_HINT,
            kind="member-down",
        )


def runs_as(fact: HostFacts, member: ClusterMember) -> bool:
    return (
        fact.is_running
        and fact.view.status is not None
        and fact.view.status.member_id == member.id
    )


def runs_with_quorum(fact: HostFacts, member: ClusterMember) -> bool:
    return runs_as(fact, member) and fact.view.has_quorum
