"""Tests for running a task while some of the cluster's hosts are unreachable."""

from pathlib import Path

import pytest

from etcdops.errors import HostsFailed, Refused, Unreachable, UsageError
from etcdops.host_results import HostResults
from etcdops.remote.cluster import excluded_hosts
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import config, fresh, serving

FIVE = tuple(f"etcd{number:02}" for number in range(1, 6))


def run_of(names: tuple[str, ...], without: str | None = "") -> Run:
    run = Run(Path("config.yaml"), without=without, command="inv deploy")
    run.config = config(members=names)
    return run


@pytest.mark.parametrize(
    ("names", "away", "restarts", "way"),
    [
        (FIVE, 1, True, "`inv deploy --without=etcd05`; "),
        (FIVE, 2, False, "`inv deploy --without=etcd04,etcd05`; "),
        (FIVE, 2, True, "3 of 5 members must stay up, so none can be restarted"),
        (FIVE, 3, False, "too few hosts responded"),
        (FIVE[:3], 1, False, "`inv deploy --without=etcd03`; "),
        (FIVE[:3], 1, True, "2 of 3 members must stay up"),
    ],
)
def test_error_for_unreachable_hosts_says_how_to_continue(
    names: tuple[str, ...], away: int, restarts: bool, way: str
) -> None:
    answers = HostResults[object](
        {name: Unreachable("no answer") for name in names[-away:]}
        | dict.fromkeys(names[:-away], object())
    )
    with pytest.raises(HostsFailed) as caught:
        excluded_hosts.require_others(run_of(names), answers, restarts=restarts)
    assert caught.value.hint.startswith("no host was changed; ")
    assert way in caught.value.hint
    with pytest.raises(HostsFailed) as caught:
        excluded_hosts.require_others(run_of(names, without=None), answers)
    assert "; this task needs every host; for the repair steps" in caught.value.hint


def test_a_restart_needs_a_quorum_of_the_others() -> None:
    for names, refused in ((FIVE, False), (FIVE[:3], True)):
        run = run_of(names, names[-1])
        facts = {name: serving(name) for name in run.names}
        assert list(facts) == list(names[:-1])
        excluded_hosts.refuse_if_unsafe(run, facts, {})
        if refused:
            with pytest.raises(
                Refused, match="without etcd03 only 2 of 3 members are running"
            ):
                excluded_hosts.refuse_if_unsafe(run, facts, {"etcd01": "its release"})
        else:
            excluded_hosts.refuse_if_unsafe(run, facts, {"etcd01": "its release"})


def test_a_new_cluster_needs_all_hosts() -> None:
    run = run_of(FIVE[:3], "etcd03")
    with pytest.raises(
        Refused, match="a new cluster needs all of its hosts, including etcd03"
    ):
        excluded_hosts.refuse_if_unsafe(
            run, {name: fresh(name) for name in run.names}, {}
        )


@pytest.mark.parametrize("without", ["etcd09", "etcd01,etcd02, etcd03"])
def test_excluding_an_unknown_member_or_all_members_is_an_error(without: str) -> None:
    with pytest.raises(UsageError):
        assert run_of(FIVE[:3], without).names
