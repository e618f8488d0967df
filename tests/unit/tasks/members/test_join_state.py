"""How a new member joins, depending on the state that it starts from."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops.config.settings import Member
from etcdops.errors import Refused
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.preflight.member_list import at_unknown_addresses
from etcdops.tasks.members.join_state import (
    JoinState,
    find_join_state,
    runs_with_quorum,
)
from tests.support.builders.cluster_state import (
    NAMES,
    address,
    config,
    cut_short,
    fresh,
    identity,
    member,
    serving,
    status,
    unstarted,
    view,
)

THREE = tuple(member(name) for name in NAMES)
NEW = Member(name="etcd04", address=address("etcd04"))
URL = "https://192.0.2.14:2380"
HTTP = "http://192.0.2.14:2380"


def learner(**known: Any) -> ClusterMember:
    return member("etcd04", learner=True, **known)


# Each case has the members listed in addition to the three voters, the facts of the new
# host, and the expected state.
WAYS: dict[str, tuple[tuple[ClusterMember, ...], HostFacts, JoinState]] = {
    "new host": ((), fresh("etcd04"), JoinState()),
    "prepared, and the run was killed": (
        (),
        fresh("etcd04", has_user=True, releases={"3.6.16": "aa"}),
        JoinState(),
    ),
    "its host was another member, which has left": (
        (),
        cut_short("etcd04", identity=identity("etcd09")),
        JoinState(clean_first="the leftovers of member etcd09"),
    ),
    "its first start was interrupted, and somebody removed it": (
        (),
        cut_short("etcd04"),
        JoinState(clean_first="the data from an interrupted attempt"),
    ),
    "added, not started": (
        (unstarted("etcd04", learner=True),),
        fresh("etcd04"),
        JoinState(listed=unstarted("etcd04", learner=True)),
    ),
    "added by a person, as a voter": (
        (unstarted("etcd04"),),
        fresh("etcd04"),
        JoinState(listed=unstarted("etcd04")),
    ),
    "added by a person, at http://": (
        (unstarted("etcd04", peer_urls=(HTTP,)),),
        fresh("etcd04"),
        JoinState(
            remove_first=unstarted("etcd04", peer_urls=(HTTP,)),
            misconfiguration=f"it was added at {HTTP} instead of {URL} and has never started",
        ),
    ),
    "added, and its start was interrupted": (
        (unstarted("etcd04", learner=True),),
        cut_short("etcd04"),
        JoinState(
            remove_first=unstarted("etcd04", learner=True),
            clean_first="the data from an interrupted attempt",
        ),
    ),
    "learner that runs": ((learner(),), serving("etcd04"), JoinState(listed=learner())),
    "learner that does not run": (
        (learner(),),
        cut_short("etcd04"),
        JoinState(
            remove_first=learner(),
            clean_first="the data from an interrupted attempt",
        ),
    ),
    "learner that lost its data": (
        (learner(),),
        fresh("etcd04"),
        JoinState(remove_first=learner()),
    ),
    "learner whose host runs as somebody else": (
        (learner(),),
        serving("etcd04", view=view("etcd04", status=status("etcd09"))),
        JoinState(remove_first=learner(), clean_first="the leftovers of member etcd04"),
    ),
    "promoted already": (
        (member("etcd04"),),
        serving("etcd04"),
        JoinState(listed=member("etcd04")),
    ),
}


@pytest.mark.parametrize("way", WAYS)
def test_join_state_follows_the_member_list_and_the_host(way: str) -> None:
    half, fact, expected = WAYS[way]
    assert find_join_state(config(), (*THREE, *half), NEW, fact) == expected
    assert expected.is_voter == (way == "promoted already")


ONE = "and etcd can add only one member at a time"
WALLS: dict[str, tuple[tuple[ClusterMember, ...], str, str]] = {
    "another learner": (
        (member("etcd05", learner=True),),
        f"etcd05 at https://192.0.2.15:2380 is a learner, {ONE}",
        (
            "to finish adding it: `inv add-member etcd05 --address=192.0.2.15`; to"
            " remove it, which loses no data: `inv remove-member etcd05`"
        ),
    ),
    "another one that never started": (
        (unstarted("etcd05", id=0xABCD),),
        f"abcd at https://192.0.2.15:2380 is a member that has never started, {ONE}",
        (
            "to finish adding it: `inv add-member NAME --address=192.0.2.15`; to"
            " remove it, which loses no data: `inv remove-member abcd`"
        ),
    ),
    "its address is a member's": (
        (replace(member("etcd04"), name="old"),),
        "etcd04: 192.0.2.14 is the address of member old",
        (
            "choose a different address; or, to replace old with this member: `inv"
            " replace-member old --with=etcd04`"
        ),
    ),
    "its name is a member's": (
        (member("etcd04", peer_urls=("https://192.0.2.99:2380",)),),
        (
            "etcd04: the cluster already has a member with this name at"
            " https://192.0.2.99:2380"
        ),
        (
            "choose a different name; or, if its host has a new address: `inv"
            " move-member etcd04 --address=192.0.2.14`"
        ),
    ),
    "a voter that does not run": (
        (member("etcd04"),),
        "etcd04: is a voter, but its etcd is not running on this host",
        "for the repair steps: `inv status`",
    ),
    "its name at one place, its address at another": (
        (
            member("etcd04", peer_urls=("https://192.0.2.99:2380",)),
            unstarted("etcd04", id=0xABCD),
        ),
        f"abcd at {URL} is a member that has never started, {ONE}",
        (
            "to finish adding it: `inv add-member NAME --address=192.0.2.14`; to"
            " remove it, which loses no data: `inv remove-member abcd`"
        ),
    ),
}


@pytest.mark.parametrize("wall", WALLS)
def test_conflicting_member_list_refuses_the_join(wall: str) -> None:
    half, words, hint = WALLS[wall]
    with pytest.raises(Refused) as refused:
        find_join_state(config(), (*THREE, *half), NEW, fresh("etcd04"))
    assert (str(refused.value), refused.value.hint) == (words, hint)


@pytest.mark.parametrize("data", ["wal", "unfinished"])
def test_data_on_a_mount_point_is_refused(data: str) -> None:
    there = cut_short("etcd04", mounted=True, data=data)
    with pytest.raises(
        Refused, match="is a mount point, so its data cannot be set aside"
    ):
        find_join_state(config(), THREE, NEW, there)
    with pytest.raises(Refused, match="is a mount point"):
        find_join_state(config(), (*THREE, learner()), NEW, there)
    emptied = fresh("etcd04", mounted=True, identity=identity("etcd04"))
    assert find_join_state(config(), THREE, NEW, emptied) == JoinState(
        clean_first="the leftovers of member etcd04"
    )
    assert find_join_state(
        config(), (*THREE, learner()), NEW, serving("etcd04", mounted=True)
    ) == JoinState(listed=learner())


@pytest.mark.parametrize(
    ("listed", "kinds"),
    [
        (member("etcd03"), []),
        (member("etcd04"), ["not-in-config"]),
        (member("etcd03", peer_urls=(URL,)), ["other-address"]),
    ],
    ids=["known", "added elsewhere", "moved elsewhere"],
)
def test_join_needs_the_address_of_every_other_member(listed, kinds):
    reasons = at_unknown_addresses(config(), [*THREE[:2], listed])
    assert [reason.kind for reason in reasons] == kinds


@pytest.mark.parametrize(
    ("listed", "kind"),
    [
        (member("etcd05", learner=True), "other-join-unfinished"),
        (replace(member("etcd04"), name="old"), "address-taken"),
        (learner(peer_urls=("https://192.0.2.99:2380",)), "name-taken"),
        (member("etcd04"), "member-down"),
    ],
)
def test_member_that_may_have_data_is_never_removed_for_a_join(listed, kind) -> None:
    with pytest.raises(Refused) as refused:
        find_join_state(config(), (*THREE, listed), NEW, fresh("etcd04"))
    assert refused.value.kind == kind


def test_unstarted_member_is_added_again_if_its_host_has_an_identity() -> None:
    listed = unstarted("etcd04", learner=True)
    fact = fresh("etcd04", identity=identity("etcd09"))
    state = find_join_state(config(), (*THREE, listed), NEW, fact)
    assert (state.listed, state.remove_first) == (None, listed)


@pytest.mark.parametrize(
    ("fact", "expected"),
    [
        (serving("etcd04"), True),
        (serving("etcd04", view=view("etcd04", healthy=False)), False),
        (serving("etcd04", view=view("etcd04", status=None)), False),
        (serving("etcd04", view=view("etcd09")), False),
        (fresh("etcd04", view=view("etcd04")), False),
    ],
)
def test_member_runs_with_quorum_only_under_its_own_id(fact, expected) -> None:
    assert runs_with_quorum(fact, member("etcd04")) is expected
