"""Which members count toward the quorum, if config.yaml and the cluster disagree."""

import pytest

from etcdops.errors import Reason
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.host_results import HostResults
from etcdops.tasks.repair.membership import NOT_IN_CONFIG, Membership
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    hanging,
    member,
    silent,
    status,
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
    stale = view("etcd01", healthy=False, members=tuple(map(member, FOUR)))
    assert state(stale, view("etcd01"), silent()).voters == [*NAMES]


@pytest.mark.parametrize(
    ("third", "name"),
    [
        (member("etcd03", learner=True), "etcd03"),
        (unstarted("etcd03", learner=False), "etcd03"),
        (unstarted("etcd04"), unstarted("etcd04").name_or_id),
    ],
)
def test_joining_member_is_named_by_its_address_or_id(third, name) -> None:
    seen = view("etcd01", members=(*MEMBERS[:2], third))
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
    assert [*cluster.causes] == [*FOUR]


@pytest.mark.parametrize(
    ("names", "expected"),
    [(NAMES[:2], True), (NAMES[:1], False), (["etcd01", "etcd04"], False)],
)
def test_quorum_is_a_majority_of_the_voters(names, expected) -> None:
    assert state(*map(view, NAMES)).is_quorum(names) is expected


THIRD = ["etcd03"]
DELETED = [Reason("its files were deleted", host="etcd03")]
# The view of etcd03, what else is known or assumed, and whether its data is intact.
INTACT = {
    "stopped": (silent(), {}, True),
    "gone": (silent(), {"gone": THIRD}, False),
    "empty": (silent(lost_data=True), {}, False),
    "unmounted": (silent(lost_data=True), {"unmounted": THIRD}, True),
    "damaged": (silent(failure="invalid database"), {}, False),
    "hung": (hanging(), {}, True),
    "serving without its files": (view("etcd03"), {"deleted": DELETED}, True),
    "hung without its files": (hanging(), {"deleted": DELETED}, False),
}


@pytest.mark.parametrize(("third", "known", "is_intact"), INTACT.values(), ids=INTACT)
def test_member_is_intact_if_it_can_serve_with_its_own_data(third, known, is_intact):
    cluster = state(
        view("etcd01"), view("etcd02"), third, deleted_files=known.get("deleted", ())
    )
    intact = cluster.intact(known.get("gone", ()), known.get("unmounted", ()))
    assert intact == [*(NAMES if is_intact else NAMES[:2])]


def test_learner_that_reports_no_member_list_is_joining() -> None:
    learner = view("etcd03", members=None, status=status("etcd03", learner=True))
    assert state(silent(), silent(), learner).joining == ["etcd03"]


def test_stored_learner_is_found_by_its_host_name() -> None:
    settings = config(members=(*NAMES[:2], {"name": "etcd03", "address": "c.example"}))
    url = settings.member("etcd03").peer_endpoint.url("https")
    stored = StoredData(0, members=(RecordedMember("3", "etcd03", (url,), (), True),))
    views = HostResults(dict.fromkeys(NAMES, silent()))
    assert Membership(settings, views, stored={"etcd03": stored}).joining == ["etcd03"]
