"""Whether a member can be removed safely, before and after confirmation."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import Refused, Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.tasks.members.member_list import ClusterSurvey
from etcdops.tasks.members.remove import (
    _cleanup_skip_reason,
    remove_member,
    require_removable,
    require_still_removable,
)
from tests.unit.build import NAMES, config, member, serving, three, unstarted, view
from tests.unit.fleet import Answering, Fleet, ended, run_of


@pytest.mark.parametrize(
    ("voters", "learners", "healthy", "gone", "words"),
    [
        (3, (), (1, 2, 3), 3, ""),
        (3, (), (1, 2), 3, ""),  # the failed member is removed
        (
            3,
            (),
            (1, 2),
            1,
            (
                "only 1 of the 2 voters that would remain can commit, but a quorum"
                " needs 2, so the cluster would stop"
            ),
        ),
        (2, (), (1, 2), 2, ""),
        (
            2,
            (),
            (1,),
            1,
            (
                "only 0 of the 1 voter that would remain can commit, but a quorum"
                " needs 1, so the cluster would stop"
            ),
        ),
        (1, (), (1,), 1, "it is the only voter, and a cluster needs at least one"),
        (2, (2,), (1, 2), 1, "it is the only voter, and a cluster needs at least one"),
        (3, (3,), (1, 2), 3, ""),  # a learner does not count
        (
            4,
            (4,),
            (1, 2, 4),
            2,
            (
                "only 1 of the 2 voters that would remain can commit, but a quorum"
                " needs 2, so the cluster would stop"
            ),
        ),
        (5, (), (1, 2, 3, 4), 1, ""),
        (5, (), (1, 2, 3), 4, ""),
        (
            5,
            (),
            (1, 2, 3),
            1,
            (
                "only 2 of the 4 voters that would remain can commit, but a quorum"
                " needs 3, so the cluster would stop"
            ),
        ),
    ],
)
def test_member_is_removable_if_the_remaining_voters_have_a_quorum(
    voters: int,
    learners: tuple[int, ...],
    healthy: tuple[int, ...],
    gone: int,
    words: str,
) -> None:
    cluster = [
        member(f"etcd{n:02d}", learner=n in learners) for n in range(1, voters + 1)
    ]
    survey = ClusterSurvey(HostResults({}), tuple(cluster))
    refused = pytest.raises(Refused) if words else nullcontext()
    with refused as caught:
        require_removable(survey, healthy, cluster[gone - 1], "gone")
    assert not caught or caught.value.message == f"cannot be removed: {words}"


def test_member_that_hangs_after_the_prompt_counts_as_down() -> None:
    survey = ClusterSurvey(three(serving), tuple(member(name) for name in NAMES))
    now = {name: view(name) for name in NAMES}
    run: Any = SimpleNamespace(fleet=Answering(now))
    require_still_removable(run, survey, member("etcd01"), "etcd01")
    now["etcd03"] = View(False)
    with pytest.raises(
        Refused, match="etcd01: cannot be removed: only 1 of the 2 voters"
    ):
        require_still_removable(run, survey, member("etcd01"), "etcd01")


def test_unreachable_host_is_not_cleaned() -> None:
    survey = ClusterSurvey(HostResults({"etcd03": Unreachable("no route")}), ())
    assert (
        _cleanup_skip_reason(config(), survey, "etcd03")
        == "is not responding (no route)"
    )


def test_unnamed_member_is_not_overlooked() -> None:
    """Its first start was interrupted, so only its ID identifies it."""
    listed = (
        *(member(name) for name in NAMES),
        unstarted("etcd04", learner=True, id=0xABCD),
    )
    run: Any = run_of(Fleet(ended("")))
    run._fleet = Answering({name: view(name, members=listed) for name in NAMES})
    with pytest.raises(
        Refused, match="no member is named etcd04, but one has never started"
    ) as caught:
        remove_member(run, "etcd04")
    assert caught.value.hint == (
        "if that is etcd04, which has no data yet: `inv remove-member abcd`; then run"
        " the same command again"
    )
