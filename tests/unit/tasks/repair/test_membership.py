"""Which members count toward the quorum, if config.yaml and the cluster disagree."""

from __future__ import annotations

import pytest

from etcdops.host_results import HostResults
from etcdops.tasks.repair.membership import NOT_IN_CONFIG, Membership
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    member,
    silent,
    unstarted,
    view,
)

MEMBERS = tuple(map(member, NAMES))
FOUR = (*NAMES, "etcd04")


def state(*views, **known) -> Membership:
    return Membership(
        config(), HostResults(dict(zip(NAMES, views, strict=True))), **known
    )


def test_member_list_with_a_quorum_overrules_a_stale_one() -> None:
    stale = view(healthy=False, members=tuple(map(member, FOUR)))
    assert state(stale, view(), silent()).voters == [*NAMES]


@pytest.mark.parametrize(
    ("third", "name"),
    [
        (member("etcd03", learner=True), "etcd03"),
        (unstarted("etcd03", learner=False), "etcd03"),
        (unstarted("etcd04"), unstarted("etcd04").name_or_id),
    ],
)
def test_joining_member_is_named_by_its_address_or_id(third, name) -> None:
    seen = view(members=(*MEMBERS[:2], third))
    assert state(seen, seen, silent()).joining == [name]


@pytest.mark.parametrize(
    ("recorded", "voters"),
    [
        ([FOUR, FOUR], FOUR),
        ([FOUR, NAMES], NAMES),
        ([NAMES[:2], NAMES], NAMES),
        ([NAMES[:2], NAMES[:2]], NAMES[:2]),
        ([["default"]], NAMES),
    ],
)
def test_only_all_hosts_together_overrule_config_yaml(recorded, voters) -> None:
    assert state(*3 * [silent()], recorded_members=recorded).voters == [*voters]


def test_unknown_voter_is_a_problem_during_an_outage() -> None:
    cluster = state(*3 * [silent()], recorded_members=[FOUR])
    assert cluster.causes["etcd04"] == NOT_IN_CONFIG
