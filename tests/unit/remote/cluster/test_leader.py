"""Tests for leadership transfers that do not succeed on the first request."""

from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import HostsFailed, Unhealthy, Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.remote.cluster import leader
from etcdops.remote.cluster.query_members import query_members
from tests.support.builders.cluster_state import NAMES, number, status, view
from tests.support.fakes.fleet import FakeFleet, ended, run_of

DONE = ended("", 0)
LATE = ended("Error: context deadline exceeded")
NOT_LEADING = ended("Error: no leader endpoint given at [https://192.0.2.11:2379]")
TARGET, DEAD = "etcd03", "dead"


class Cluster(FakeFleet):
    """A fake cluster in which each transfer request consumes one of ``outcomes``.

    An outcome is etcdctl's result and the member that leads afterward. An empty name
    means that there is no leader yet. ``DEAD`` means that the leader has exited and the
    other members have not noticed yet.
    """

    def __init__(self, *outcomes: tuple[Any, str]) -> None:
        super().__init__(self.host_of)
        self.outcomes = list(outcomes)
        self.leader = "etcd01"
        self.asked: list[str] = []
        self.away: dict[str, Unreachable] = {}

    def host_of(self, name: str) -> Any:
        def run_with_credentials(script: str, *words: str, **_: Any) -> Any:
            assert words == ("move-leader", f"{number(TARGET)}")
            self.asked.append(name)
            if name in self.away:
                raise self.away[name]
            if name != self.leader:
                return NOT_LEADING
            answer, self.leader = self.outcomes.pop(0)
            return answer

        return SimpleNamespace(
            name=name,
            run_with_credentials=run_with_credentials,
            credentials=SimpleNamespace(denial=lambda why: None),
        )

    def try_all(self, work: Any, names: Any = None, *_: Any, **__: Any) -> Any:
        if work.__module__ != query_members.__module__:
            return super().try_all(work, names)
        if self.leader == DEAD:
            answers: dict[str, Any] = {name: view(name) for name in NAMES} | {
                "etcd01": View(False)
            }
        else:
            answers = {
                name: view(name, status=status(name, leader=self.leader))
                for name in NAMES
            }
        # The election is over by the next poll.
        self.leader = "etcd02" if self.leader in {"", DEAD} else self.leader
        return HostResults(answers | self.away)


def hand_over(cluster: Cluster) -> None:
    run = run_of(cluster)  # type: ignore[arg-type]
    leader.hand_over(run, query_members(run_of(cluster)), TARGET)


@pytest.mark.parametrize(
    ("outcomes", "asked"),
    [
        ([(DONE, TARGET)], ["etcd01"]),
        ([(LATE, "etcd01"), (DONE, TARGET)], ["etcd01", "etcd01"]),
        ([(LATE, "etcd02"), (DONE, TARGET)], ["etcd01", "etcd02"]),
        ([(LATE, ""), (DONE, TARGET)], ["etcd01", "etcd02"]),
        ([(LATE, DEAD), (DONE, TARGET)], ["etcd01", "etcd02"]),
        ([(LATE, "etcd01"), (LATE, "etcd01"), (LATE, TARGET)], ["etcd01"] * 3),
        ([(DONE, "etcd01"), (DONE, TARGET)], ["etcd01", "etcd01"]),
    ],
    ids=[
        "at once",
        "asked again",
        "another has won the election",
        "an election goes on",
        "it has died",
        "only the answer was late",
        "an election follows the transfer",
    ],
)
def test_transfer_is_retried_on_the_current_leader(
    outcomes: list[tuple[Any, str]], asked: list[str]
) -> None:
    cluster = Cluster(*outcomes)
    hand_over(cluster)
    assert (cluster.asked, cluster.leader) == (asked, TARGET)


def test_transfer_fails_after_the_maximum_number_of_requests() -> None:
    cluster = Cluster(*[(LATE, "etcd01")] * leader.MAX_REQUESTS)
    with pytest.raises(HostsFailed) as failed:
        hand_over(cluster)
    assert (
        failed.value.reasons[0].message
        == "could not transfer the leadership to etcd03: context deadline exceeded"
    )
    assert cluster.outcomes == []


def test_transfer_fails_if_the_target_keeps_losing_the_leadership() -> None:
    cluster = Cluster(*[(DONE, "etcd02")] * leader.MAX_REQUESTS)
    with pytest.raises(Unhealthy, match="etcd03 lost the leadership"):
        hand_over(cluster)
    assert cluster.outcomes == []


def test_transfer_succeeds_if_the_target_then_becomes_unreachable() -> None:
    cluster = Cluster((DONE, TARGET))
    views = query_members(run_of(cluster))
    cluster.away[TARGET] = Unreachable("no route", host=TARGET)
    leader.hand_over(run_of(cluster), views, TARGET)  # type: ignore[arg-type]
    assert cluster.asked == ["etcd01"]


@pytest.mark.usefixtures("clock")
def test_transfer_survives_a_brief_loss_of_every_connection(monkeypatch) -> None:
    cluster = Cluster((DONE, TARGET))
    views = query_members(run_of(cluster))
    outage = [HostResults({name: Unreachable("no route", host=name) for name in NAMES})]
    monkeypatch.setattr(
        leader,
        "query_members",
        lambda *args: outage.pop() if outage else query_members(*args),
    )
    leader.hand_over(run_of(cluster), views, TARGET)  # type: ignore[arg-type]
    assert (cluster.asked, outage) == (["etcd01"], [])


def test_transfer_fails_immediately_if_the_leader_is_unreachable() -> None:
    cluster = Cluster()
    views = query_members(run_of(cluster))
    cluster.away["etcd01"] = Unreachable("no route", host="etcd01")
    with pytest.raises(HostsFailed) as failed:
        leader.hand_over(run_of(cluster), views, TARGET)  # type: ignore[arg-type]
    assert failed.value.reasons[0].message == "no route"
    assert cluster.asked == ["etcd01"]


def test_transfer_waits_for_a_member_that_missed_the_election() -> None:
    views = {
        name: view(name, status=status(name, leader=TARGET, term=9)) for name in NAMES
    }
    assert not leader._leader_blockers(HostResults(views))
    views["etcd02"] = View(False, status=status("etcd02", leader="etcd01", term=8))
    (reason,) = leader._leader_blockers(HostResults(views))
    assert "same leader" in reason.message
