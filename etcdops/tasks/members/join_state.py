"""Decide how a new member gets into the cluster, from the member list and the facts of
its host.

Both also show how far an interrupted command has come: the list has a learner, or a
member that has never started.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from etcdops.config.settings import Config, Member
from etcdops.errors import Refused
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.remote.hosts.facts import HostFacts
from etcdops.tasks.members.clean_host import leftovers
from etcdops.tasks.members.member_list import addresses, peer_url


@dataclass(frozen=True)
class JoinState:
    """How a new member gets into the cluster."""

    # it is in the member list, and can continue from there
    listed: ClusterMember | None = None
    # it is in the member list, but has to be added again
    remove_first: ClusterMember | None = None
    misconfiguration: str = (
        ""  # what was wrong with ``remove_first``, if a person has added it
    )
    clean_first: str = ""  # what has to be removed from its host

    @property
    def is_voter(self) -> bool:
        return self.listed is not None and self.listed.is_voter


def find_join_state(
    config: Config, members: Sequence[ClusterMember], member: Member, fact: HostFacts
) -> JoinState:
    """Decide how ``member`` gets in from where it is; ``Refused`` if another member, or
    data, is in its way.

    A learner may continue only if its own etcd runs. If it has lost its data, it lacks
    entries that the leader thinks it has. Since it has no vote, it is simply added
    again.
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
            f"was added at {', '.join(listed.peer_urls)} instead of {url}, and has"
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
    """etcd adds one member at a time."""
    kind = "a learner" if other.learner else "a member that has never started"
    who = other.name_or_id
    return Refused(
        f"{who} at {', '.join(other.peer_urls)} is {kind}, and etcd adds one member at"
        " a time",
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
    """``Refused`` if ``listed``, which has started, is another member, or a voter that
    does not run here."""
    if listed.name != member.name:
        raise fact.refused(
            f"{member.peer_endpoint.host} is the address of member {listed.name}",
            f"choose another address; or, to replace {listed.name} by it:"
            f" `inv replace-member {listed.name} --with={member.name}`",
            kind="address-taken",
        )
    if url not in listed.peer_urls:
        raise fact.refused(
            f"the cluster has a member of this name at {', '.join(listed.peer_urls)}",
            "choose another name; or, if its host has a new address:"
            f" `inv move-member {member.name} --address={member.address}`",
            kind="name-taken",
        )
    if not listed.learner and not runs_as(fact, listed):
        raise fact.refused(
            "is a voter, but its etcd does not run on this host",
            "on the host: `systemctl start etcd`; if its data is lost:"
            f" `inv replace-member {member.name}`",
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
