"""Distinguishing separate clusters from an election or a newly added member."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops.errors import Reason, Refused, Unreachable, refusal_kinds
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.split_brain import find_split_brain, find_subclusters
from etcdops.host_results import HostResults
from etcdops.remote.hosts import preflight
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    member,
    serving,
    status,
    three,
    view,
)


def restored(name: str, revision: int = 41) -> View:
    """Return a member's view after `etcdutl snapshot restore` without flags."""
    own = replace(
        status("etcd01", cluster_id=0xCD, member_id=0x8E, revision=revision),
        leader=0x8E,
    )
    listed = member(name, id=0x8E, peer_urls=("http://localhost:2380",))
    return view("etcd01", status=own, members=(listed,))


def leading(name: str, term: int, **known: Any) -> View:
    return view("etcd01", status=status(name, leader=name, term=term), **known)


def forced(name: str, term: int) -> View:
    return leading(name, term, members=(member(name),))


LEFT_ALONE = View(False, status=status("etcd03", leader=""))
TWO = (member("etcd01"), member("etcd02"))
CASES = {
    "healthy": ([*map(view, NAMES)], 1),
    "election": ([view("etcd01"), leading("etcd02", 3), LEFT_ALONE], 1),
    "election, no list": (
        [view("etcd01"), leading("etcd02", 3, members=None), view("etcd03")],
        1,
    ),
    "new member": ([view("etcd01"), view("etcd02", members=TWO), view("etcd03")], 1),
    "one host twice": ([view("etcd01"), view("etcd01"), view("etcd03")], 1),
    "former leader without a quorum": (
        [
            view("etcd01"),
            leading("etcd02", 1, members=TWO[1:], healthy=False),
            view("etcd03"),
        ],
        1,
    ),
    "one forced": ([view("etcd01"), view("etcd02"), forced("etcd03", 3)], 2),
    "all restored": ([*map(restored, NAMES)], 3),
    "one restored": ([restored("etcd01"), view("etcd02"), view("etcd03")], 2),
    "two forced": ([forced("etcd01", 3), forced("etcd02", 4), LEFT_ALONE], 3),
    "two leaders in a term": (
        [view("etcd01"), leading("etcd02", 2), view("etcd03")],
        2,
    ),
}


@pytest.mark.parametrize(("views", "parts"), CASES.values(), ids=CASES)
def test_separate_clusters_are_counted(views: list[View], parts: int) -> None:
    by_name = dict(zip(NAMES, views, strict=True))
    assert len(find_subclusters(by_name)) == parts
    assert bool(find_split_brain(by_name)) is (parts > 1)


def test_largest_cluster_is_preferred_and_named_by_its_newest_member() -> None:
    newer = view("etcd03", status=status("etcd03", revision=42))
    views = [restored("etcd01", 99), view("etcd02"), newer]
    split = find_split_brain(dict(zip(NAMES, views, strict=True)))
    assert (split.largest.names, split.largest.revision) == (("etcd03", "etcd02"), 42)
    assert split.reason == Reason(str(split), "`inv status`")


SPLIT = three(
    lambda name: serving(name, view=restored(name)),
    serving("etcd02", view=restored("etcd02", 50)),
)


def test_split_brain_is_the_only_refusal_and_allows_restore() -> None:
    with pytest.raises(Refused) as caught:
        preflight.refuse(preflight.for_deploy(config(), SPLIT))
    assert refusal_kinds(caught.value) == {"separate-clusters": []}
    (reason,) = caught.value.reasons
    assert "etcd01 at revision 41, etcd02 at revision 50" in reason.message
    assert reason.hint.startswith("a restore saves each cluster's data")
    assert "`inv restore --from-member=etcd02`" in reason.hint
    assert not [*preflight.member_list.member_address_mismatches(config(), SPLIT)]


def test_split_brain_with_an_unreachable_host_suggests_recover() -> None:
    facts = HostResults({**SPLIT, "etcd03": Unreachable("no answer")})
    (reason,) = preflight.split_brain.separate_clusters(facts)
    assert "inv recover" in reason.hint
    assert "inv restore" not in reason.hint


def test_host_with_another_token_is_left_to_other_checks() -> None:
    """It belongs to a different cluster, or has missed a restore."""
    conf = {"ETCD_INITIAL_CLUSTER_TOKEN": "other"}
    other = serving("etcd02", view=restored("etcd02"), conf=conf, identity={})
    assert preflight.split_brain.detect_split(three(serving, other)) is None
