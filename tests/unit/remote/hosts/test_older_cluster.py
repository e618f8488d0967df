"""Tests for hosts that missed a restore or recovery and return with the old data."""

import pytest

from etcdops.errors import Refused
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.output.markup import clauses, remedy
from etcdops.remote.cluster import host_changes
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    cut_short,
    identity,
    interrupted,
    serving,
    silent,
    status,
    three,
    view,
)

EARLIER = "etcd-cluster-20260820T120000Z-0a1b2c3d"
LATER = "etcd-cluster-20261222T013001Z-2e216b84"
RESTORED = 1_797_903_002_013_094


def restored(name: str, revision: int = RESTORED, token: str = LATER) -> HostFacts:
    """Return facts for a member of the cluster that a restore created."""
    return serving(
        name,
        conf={"ETCD_INITIAL_CLUSTER_TOKEN": token},
        view=view(
            name,
            status=status(name, cluster_id=0xC2, revision=revision),
            members=(next(it for it in view(name).members or () if it.name == name),),
        ),
    )


def away(name: str) -> HostFacts:
    """Return facts for a member that missed the restore and serves the old cluster."""
    return serving(name)


def stopped(name: str) -> HostFacts:
    return cut_short(name, identity=identity(name))


@pytest.mark.parametrize("old", [away, stopped])
def test_remedy_is_add_member_for_each_host_with_old_data(old: type[HostFacts]) -> None:
    facts = three(old, restored("etcd01"))
    assert preflight.member_list.hosts_in_old_cluster(facts) == ["etcd02", "etcd03"]
    reasons = [*preflight.for_deploy(config(), facts)]
    assert [reason.host for reason in reasons] == ["etcd02", "etcd03"]
    for reason in reasons:
        assert "from before a restore" in reason.message
        assert remedy(next(clauses(reason.hint))) == f"inv add-member {reason.host}"


def test_host_with_old_data_may_rejoin() -> None:
    facts = three(away, restored("etcd01"))
    joining = facts.without(["etcd03"])
    assert not [*preflight.for_new_member(config(), "etcd02", joining, {1}, LATER)]


@pytest.mark.parametrize(
    "facts",
    [
        # The later cluster was deployed rather than restored, perhaps as a test.
        three(away, restored("etcd01", revision=41)),
        # A restore is in progress, so it is not yet known which data will be kept.
        three(
            away,
            restored("etcd01"),
            interrupted(serving("etcd03"), "20261222T013001Z-2e216b84"),
        ),
        three(away),
    ],
)
def test_no_host_counts_as_old_if_that_is_uncertain(
    facts: dict[str, HostFacts],
) -> None:
    assert preflight.member_list.hosts_in_old_cluster(facts) == []


def test_hint_never_discards_the_newer_data() -> None:
    newer = cut_short(
        "etcd01",
        identity=identity("etcd01"),
        conf={"ETCD_INITIAL_CLUSTER_TOKEN": LATER},
    )
    hints = [
        reason.hint
        for reason in preflight.data.data_of_other_cluster(config(), three(away, newer))
    ]
    assert hints == [preflight.data.CHOOSE_CLUSTER_HINT]


def test_a_new_token_is_later_than_the_old_one_if_the_clock_is_behind() -> None:
    future = "etcd-cluster-29991231T235959Z-0a1b2c3d"
    facts = three(lambda name: restored(name, token=future))
    token = host_changes.new_token(config(), facts)
    assert preflight.member_list.token_time(token) == "30000101T000000Z"


def test_data_loss_in_a_two_member_cluster_is_refused() -> None:
    """The remaining member has no quorum, so it cannot add a replacement."""
    two = config(members=NAMES[:2])
    facts = three(stopped).without(["etcd03"])
    gone = serving(
        "etcd02",
        data="",
        unit=stopped("etcd02").unit,
        view=silent(lost_data=True),
    )
    facts["etcd02"] = gone
    (reason,) = (
        reason
        for reason in preflight.data.data_of_other_cluster(two, facts)
        if isinstance(reason, Refused) and reason.host == "etcd02"
    )
    assert (reason.kind, reason.hint) == ("data-gone", STATUS_HINT)
