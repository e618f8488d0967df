"""Tests for the cluster health check, and for waiting until it passes."""

import time
from collections.abc import Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import (
    CommandTimeout,
    HostError,
    OpsError,
    Reason,
    Unhealthy,
    join_reasons,
)
from etcdops.formats.etcd import quorum_and_leader
from etcdops.formats.etcd.cluster_health import (
    LAG_LIMIT,
    check_health,
    cluster_id_mismatch,
    has_missed_election,
)
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.etcdctl_output import ClusterMember, View
from etcdops.formats.etcd.quorum_and_leader import Views, quorum_loss_reason
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.formats.etcd.why_unhealthy import why_unhealthy
from etcdops.host_results import HostResults
from etcdops.remote.cluster import compare_data, health_gate
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.cluster.query_members import query_member
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from tests.support.builders.cluster_state import (
    NAMES,
    member,
    silent,
    status,
    unstarted,
    view,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import FakeFleet

FIVE = tuple(f"etcd0{number}" for number in range(1, 6))
UNREACHABLE = HostError("cannot be reached: Connection refused", host="etcd03")
DOWN = View(healthy=False, error="context deadline exceeded")
ALARM = "memberID:2 alarm:NOSPACE"


def views(**by_name: View | OpsError) -> Views:
    """Return the views of three healthy members, overridden by ``by_name``."""
    return HostResults({**{name: view(name) for name in NAMES}, **by_name})


def five(**by_name: View | OpsError) -> Views:
    """Return the views of five healthy members, overridden by ``by_name``."""
    return HostResults({**{name: view(name) for name in FIVE}, **by_name})


def listing(*members: ClusterMember) -> Views:
    """Return the views of three healthy members that all list ``members``."""
    return HostResults({name: view(name, members=members) for name in NAMES})


def why(name: str, answers: Views) -> str:
    reason = why_unhealthy(name, answers)
    assert reason
    return reason.text


def says(name: str, **known: Any) -> View:
    return view(name, status=status(name, **known))


JUDGED: dict[str, tuple[Views, list[str]]] = {
    "healthy": (views(), []),
    "one unreachable": (
        views(etcd03=UNREACHABLE),
        ["etcd03: cannot be reached: Connection refused"],
    ),
    "all unreachable": (
        HostResults({name: HostError("no route", host=name) for name in NAMES}),
        ["etcd01: no route", "etcd02: no route", "etcd03: no route"],
    ),
    "one down": (views(etcd03=DOWN), ["etcd03: context deadline exceeded"]),
    "one without etcd": (views(etcd03=View()), ["etcd03: etcd is not responding"]),
    "none with etcd": (
        HostResults(dict.fromkeys(NAMES, View())),
        [f"{name}: etcd is not responding" for name in NAMES],
    ),
    "healthy, and no word of its status": (
        views(etcd03=view("etcd03", status=None)),
        ["etcd03: healthy, but does not report its status and member list"],
    ),
    "healthy, and no word of the members": (
        views(etcd03=view("etcd03", members=None)),
        ["etcd03: healthy, but does not report its status and member list"],
    ),
    "healthy, with a complaint": (
        views(etcd03=view("etcd03", error="slow")),
        ["etcd03: slow"],
    ),
    "no leader": (
        HostResults(
            {
                name: view(
                    name, healthy=False, error="x", status=status(name, leader="")
                )
                for name in NAMES
            }
        ),
        [f"{name}: waiting for a quorum; leave it running" for name in NAMES],
    ),
    "two leaders": (
        views(etcd03=says("etcd03", leader="etcd03", term=3)),
        ["the members disagree about who is the leader"],
    ),
    "one knows of no leader": (
        views(etcd03=says("etcd03", leader="")),
        ["the members disagree about who is the leader"],
    ),
    "two clusters": (
        views(etcd03=says("etcd03", cluster_id=0xBAD)),
        [
            "the hosts are separate clusters, each with its own writes (etcd01 and"
            " etcd02 at revision 41, etcd03 at revision 41)"
        ],
    ),
    "a little behind": (
        views(etcd03=says("etcd03", index=5000 - LAG_LIMIT, applied=5000 - LAG_LIMIT)),
        [],
    ),
    "too far behind": (
        views(etcd03=says("etcd03", applied=4999 - LAG_LIMIT)),
        ["etcd03: 1001 entries behind"],
    ),
    "the leader applies slowly": (
        views(etcd01=says("etcd01", applied=1)),
        ["etcd01: 4999 entries behind"],
    ),
    "alarm that health tells": (
        views(etcd02=view("etcd02", healthy=False, error="Active Alarm(s): NOSPACE")),
        ["etcd02: Active Alarm(s): NOSPACE"],
    ),
    "alarm that only the status tells, as on 3.4": (
        views(etcd02=says("etcd02", errors=(ALARM,))),
        [f"etcd02: {ALARM}"],
    ),
    "one alarm that everyone tells is said once": (
        HostResults({name: says(name, errors=(ALARM,)) for name in NAMES}),
        [f"etcd01: {ALARM}"],
    ),
    "two alarms": (
        views(etcd02=says("etcd02", errors=(ALARM, "memberID:3 alarm:CORRUPT"))),
        [f"etcd02: {ALARM}", "etcd02: memberID:3 alarm:CORRUPT"],
    ),
    "a learner": (
        listing(*map(member, NAMES[:2]), member("etcd03", learner=True)),
        ["etcd03 is still a learner; `inv add-member etcd03`"],
    ),
    "never started, at our address": (
        listing(*map(member, NAMES[:2]), unstarted("etcd03")),
        ["etcd03: is not a member of the cluster"],
    ),
    "never started, one too many": (
        listing(*map(member, NAMES), unstarted("etcd04", id=0xABCD)),
        [
            "member abcd at https://192.0.2.14:2380 has never started; add it again,"
            " or remove it, which loses no data: `inv remove-member abcd`"
        ],
    ),
    "not in config.yaml": (
        listing(*map(member, (*NAMES, "etcd04"))),
        ["member etcd04 is not in config.yaml"],
    ),
    "not in the cluster": (
        listing(*map(member, NAMES[:2])),
        ["etcd03: is not a member of the cluster"],
    ),
    "another name": (
        listing(*map(member, NAMES[:2]), replace(member("etcd03"), name="old")),
        ["etcd03: is not a member of the cluster", "member old is not in config.yaml"],
    ),
    "lists that differ": (
        views(etcd03=view("etcd03", members=(*map(member, NAMES), member("etcd04")))),
        ["the members disagree about the member list"],
    ),
    "the order of a list means nothing": (
        views(etcd03=view("etcd03", members=tuple(map(member, reversed(NAMES))))),
        [],
    ),
    "several at once": (
        views(
            etcd01=says("etcd01", leader="etcd01", errors=(ALARM,)),
            etcd02=DOWN,
            etcd03=UNREACHABLE,
        ),
        [
            "etcd02: context deadline exceeded",
            "etcd03: cannot be reached: Connection refused",
            f"etcd01: {ALARM}",
        ],
    ),
}


@pytest.mark.parametrize(("views", "reasons"), JUDGED.values(), ids=JUDGED.keys())
def test_check_health_reports_each_problem(views: Views, reasons: list[str]) -> None:
    verdict = check_health(NAMES, views)
    assert list(map(str, verdict.reasons)) == reasons
    assert bool(verdict) is not bool(reasons)


@pytest.mark.parametrize("case", ["a learner", "never started, one too many"])
def test_unfinished_member_is_identified_as_joining(case: str) -> None:
    (reason,) = check_health(NAMES, JUDGED[case][0]).reasons
    assert reason.kind == "joining"


def test_cluster_of_one_member_is_healthy() -> None:
    one = HostResults({"etcd01": view("etcd01", members=(member("etcd01"),))})
    assert check_health(NAMES[:1], one)


TAKE_DOWN: dict[str, tuple[Sequence[str], Views, str, str]] = {
    "three healthy": (NAMES, views(), "etcd01", ""),
    "two of three healthy": (
        NAMES,
        views(etcd03=DOWN),
        "etcd01",
        (
            "2 of 3 members are healthy, and 2 are needed: stopping etcd01 would lose"
            " the quorum"
        ),
    ),
    "the one that is down already": (NAMES, views(etcd03=DOWN), "etcd03", ""),
    "the one that cannot be reached": (NAMES, views(etcd03=UNREACHABLE), "etcd03", ""),
    "no quorum left: nothing to lose": (
        NAMES,
        views(etcd02=DOWN, etcd03=UNREACHABLE),
        "etcd03",
        "",
    ),
    "the last healthy one": (
        NAMES,
        views(etcd02=DOWN, etcd03=DOWN),
        "etcd01",
        (
            "1 of 3 members are healthy, and 2 are needed: stopping etcd01 would lose"
            " the quorum"
        ),
    ),
    "a cluster of one": (NAMES[:1], {"etcd01": view("etcd01")}, "etcd01", ""),
    "two of two": (
        NAMES[:2],
        HostResults({name: view(name) for name in NAMES[:2]}),
        "etcd01",
        (
            "2 of 2 members are healthy, and 2 are needed: stopping etcd01 would lose"
            " the quorum"
        ),
    ),
    "four of five": (
        FIVE,
        five(etcd05=DOWN),
        "etcd01",
        "",
    ),
    "three of five": (
        FIVE,
        five(etcd04=DOWN, etcd05=DOWN),
        "etcd01",
        (
            "3 of 5 members are healthy, and 3 are needed: stopping etcd01 would lose"
            " the quorum"
        ),
    ),
}


@pytest.mark.parametrize(
    ("names", "views", "name", "why"), TAKE_DOWN.values(), ids=TAKE_DOWN.keys()
)
def test_stopping_a_member_must_not_lose_the_quorum(
    names: Sequence[str], views: Views, name: str, why: str
) -> None:
    assert quorum_loss_reason(names, views, name) == why


class Fleet:
    """A fake ``ssh.Fleet`` that returns each of ``looks``, then repeats the last."""

    def __init__(self, *looks: Views) -> None:
        self.looks = list(looks)
        self.asked = 0

    def try_all(self, *_: object) -> Views:
        self.asked += 1
        return self.looks.pop(0) if len(self.looks) > 1 else self.looks[0]


@pytest.mark.parametrize(
    ("member", "said"),
    [
        (silent(), "etcd is not running"),
        (DOWN, "context deadline exceeded"),
    ],
    ids=["nobody runs", "nobody can be asked"],
)
def test_require_quorum_names_one_next_step(member: View, said: str) -> None:
    with pytest.raises(
        OpsError, match="no member can commit: etcd01, etcd02, etcd03: "
    ) as caught:
        health_gate.require_quorum(make_run(views(**dict.fromkeys(NAMES, member))))
    assert caught.value.details == tuple(Reason(said, host=name) for name in NAMES)
    assert caught.value.hint == STATUS_HINT


def test_require_quorum_accepts_a_healthy_cluster() -> None:
    health_gate.require_quorum(make_run(views()))


def test_require_quorum_raises_the_given_error_if_nothing_is_deployed() -> None:
    undeployed = views(**dict.fromkeys(NAMES, silent(is_new=True)))
    with pytest.raises(Unhealthy):
        health_gate.require_quorum(make_run(undeployed), Unhealthy)
    with pytest.raises(HostError):
        health_gate.require_quorum(make_run(undeployed), HostError)


def test_leader_is_restarted_last() -> None:
    answers = HostResults({name: says(name, leader="etcd02") for name in NAMES})
    assert quorum_and_leader.leader_last(NAMES, answers) == [
        "etcd01",
        "etcd03",
        "etcd02",
    ]


def test_two_cluster_ids_are_a_mismatch() -> None:
    answers = views(etcd03=says("etcd03", cluster_id=0xBAD))
    assert cluster_id_mismatch(answers) == "etcd01: c1, etcd02: c1, etcd03: bad"


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (says("etcd02", term=3), True),
        (says("etcd02", term=2), False),
        (replace(says("etcd02", term=3), healthy=False), False),
        (view("etcd02", status=None), False),
    ],
    ids=["later term", "same term", "later term without a quorum", "unknown term"],
)
def test_member_has_missed_an_election_only_if_a_later_term_has_a_quorum(
    other: View, expected: bool
) -> None:
    answers = {"etcd01": view("etcd01", healthy=False), "etcd02": other}
    assert has_missed_election("etcd01", answers) is expected


def make_run(*looks: Views, timeout: float = 60) -> Run:
    """Return an `inv restart` run whose members respond with ``looks``."""
    said: list[str] = []
    return build_run(
        fleet=Fleet(*looks),
        ui=SimpleNamespace(line=said.append, said=said),
        timeout=timeout,
        command="inv restart",
    )


def test_wait_healthy_returns_when_all_members_are_healthy(clock: FakeClock) -> None:
    run = make_run(views(etcd03=UNREACHABLE), views(etcd03=DOWN), views())
    assert health_gate.wait_healthy(run) == views()
    assert (run.fleet.asked, run.ui.said) == (3, [])


@pytest.mark.parametrize(
    ("took", "pause"),
    [
        (0.01, health_gate.POLL_INTERVAL),
        (0.5, 0.5),
        (4.0, health_gate.MAX_POLL_INTERVAL),
    ],
)
def test_slow_members_are_polled_less_often(
    took: float, pause: float, clock: FakeClock
) -> None:
    looks = []

    def look() -> int:
        looks.append(clock.now)
        clock.sleep(took)
        return len(looks)

    health_gate.wait_until(
        make_run(), look, lambda count: () if count == 2 else (Reason("one more"),)
    )
    assert looks[1] - looks[0] == pytest.approx(took + pause)


def test_wait_healthy_reports_each_reason_once(clock: FakeClock) -> None:
    looks = [*[views(etcd03=UNREACHABLE)] * 40, *[views(etcd03=DOWN)] * 40, views()]
    run = make_run(*looks)
    health_gate.wait_healthy(run)
    assert run.ui.said == [
        "waiting: etcd03: cannot be reached: Connection refused",
        "waiting: etcd03: context deadline exceeded",
    ]


def test_wait_healthy_starts_over_if_a_member_fails_while_settling(
    clock: FakeClock,
) -> None:
    run = make_run(views(), views(etcd03=DOWN), views())
    health_gate.wait_healthy(run, settle=1.0)
    assert run.fleet.asked == 2 + 2  # two healthy polls, a second apart
    assert clock.now == pytest.approx(1000 + 1 + health_gate.POLL_INTERVAL + 1)


def test_wait_healthy_polls_once_a_second_after_a_member_is_ready(
    clock: FakeClock,
) -> None:
    run = make_run(views())
    health_gate.wait_healthy(run, settle=1.0, is_ready=True)
    assert (run.fleet.asked, clock.now) == (1, 1001)


def test_wait_healthy_starts_over_if_a_ready_member_fails(clock: FakeClock) -> None:
    run = make_run(views(etcd03=DOWN), views())
    health_gate.wait_healthy(run, settle=1.0, is_ready=True)
    assert run.fleet.asked == 1 + 2  # two healthy polls, a second apart
    assert clock.now == pytest.approx(1000 + 1 + health_gate.POLL_INTERVAL + 1)


def test_wait_healthy_uses_the_given_query_and_timeout(clock: FakeClock) -> None:
    run = build_run(fleet=FakeFleet(), timeout=60)
    started = clock.now
    with pytest.raises(Unhealthy, match="etcd01, etcd02, etcd03: context deadline"):
        health_gate.wait_healthy(run, poll=lambda host: DOWN, seconds=3)
    assert clock.now - started == pytest.approx(3, abs=0.5)


def test_wait_until_accepts_a_partial_result_exactly_at_the_timeout(
    clock: FakeClock,
) -> None:
    result = health_gate.wait_until(
        make_run(timeout=0),
        lambda: "partial",
        lambda result: [Reason("not all")],
        accept_on_timeout=lambda result: True,
    )
    assert result == "partial"


def test_wait_healthy_does_not_wait_for_a_full_quota(clock: FakeClock) -> None:
    full = view("etcd02", healthy=False, error="Active Alarm(s): NOSPACE ")
    run = make_run(views(etcd01=DOWN, etcd02=full), views(etcd02=full))
    with pytest.raises(
        Unhealthy, match=r"etcd02: Active Alarm\(s\): NOSPACE"
    ) as caught:
        health_gate.wait_healthy(run)
    assert run.fleet.asked == 2
    assert caught.value.hint.endswith(": `inv space`")


def test_wait_healthy_polls_at_least_once_and_lists_every_reason(
    clock: FakeClock,
) -> None:
    run = make_run(views(etcd02=DOWN, etcd03=UNREACHABLE), timeout=0)
    with pytest.raises(Unhealthy) as caught:
        health_gate.wait_healthy(run)
    assert (
        str(caught.value)
        == "timed out after 0 s: etcd02: context deadline exceeded; etcd03: cannot be"
        " reached: Connection refused"
    )
    assert (caught.value.exit_code, run.fleet.asked) == (5, 1)
    assert caught.value.hint == "to see every member: `inv status`; then `inv restart`"


def test_wait_until_can_accept_a_partial_result_on_timeout(clock: FakeClock) -> None:
    numbers = iter(range(100))
    number = health_gate.wait_until(
        make_run(),
        lambda: next(numbers),
        lambda n: [Reason("not all")],
        seconds=2,
        accept_on_timeout=lambda n: n > 3,
    )
    assert number == 10
    with pytest.raises(Unhealthy, match="not all"):
        health_gate.wait_until(
            make_run(),
            lambda: 1,
            lambda n: [Reason("not all")],
            seconds=2,
            accept_on_timeout=lambda n: n > 3,
        )


def test_voters_include_full_members_but_not_corrupt_or_learners() -> None:
    full = view("etcd02", healthy=False, error="Active Alarm(s): NOSPACE")
    corrupt = view("etcd02", healthy=False, error="Active Alarm(s): NOSPACE CORRUPT")
    assert list(quorum_and_leader.voters(views(etcd02=full, etcd03=UNREACHABLE))) == [
        "etcd01",
        "etcd02",
    ]
    assert list(quorum_and_leader.voters(views(etcd02=corrupt, etcd03=DOWN))) == [
        "etcd01"
    ]
    assert list(
        quorum_and_leader.voters(views(etcd02=says("etcd02", learner=True)))
    ) == [
        "etcd01",
        "etcd03",
    ]


def test_reason_shared_by_several_members_appears_once() -> None:
    stopped = silent()
    verdict = check_health(
        NAMES, HostResults({"etcd01": DOWN, "etcd02": stopped, "etcd03": stopped})
    )
    assert str(verdict) == (
        "etcd01: context deadline exceeded; etcd02, etcd03: etcd is not running"
    )
    assert (
        join_reasons([Reason("no leader"), Reason("behind", host="etcd01")])
        == "no leader; etcd01: behind"
    )


@pytest.mark.parametrize(
    ("answers", "is_lost"),
    [
        (views(), False),
        (views(etcd03=DOWN), False),
        (HostResults(dict.fromkeys(NAMES, DOWN)), True),
        # The two unreachable members may still be serving.
        (
            HostResults({"etcd01": DOWN, "etcd02": UNREACHABLE, "etcd03": UNREACHABLE}),
            False,
        ),
        (
            HostResults(
                {
                    "etcd01": view("etcd01", healthy=False),
                    "etcd02": UNREACHABLE,
                    "etcd03": UNREACHABLE,
                }
            ),
            True,
        ),
        (
            HostResults(dict.fromkeys(NAMES, silent(is_new=True))),
            False,
        ),
    ],
    ids=[
        "all well",
        "one is down",
        "all are down",
        "two do not answer us",
        "two are off",
        "no cluster yet",
    ],
)
def test_quorum_counts_as_lost_only_when_that_is_certain(
    answers: Views, is_lost: bool
) -> None:
    assert quorum_and_leader.has_lost_quorum(answers) == is_lost


def test_error_and_refusal_list_the_members_and_refer_to_status() -> None:
    verdict = check_health(NAMES, views(etcd03=silent()))
    for error in (verdict.error(), verdict.refusal()):
        assert error.details == (Reason("etcd is not running", host="etcd03"),)
        assert error.hint == STATUS_HINT
    assert verdict.refusal().kind == "unhealthy"


@pytest.mark.parametrize(
    ("name", "answer", "text"),
    [
        (
            "etcd02",
            silent(failure="invalid database"),
            "its data is damaged (invalid database)",
        ),
        (
            "etcd02",
            silent(lost_data=True),
            "its data directory is empty or not mounted",
        ),
        ("etcd02", silent(is_new=True), "nothing is deployed here"),
        ("etcd04", silent(is_new=True), "nothing is deployed here"),
        ("etcd04", silent(), "is not a member of the cluster"),
    ],
)
def test_reason_leaves_the_repair_to_the_plan(
    name: str, answer: View, text: str
) -> None:
    assert why(name, views(**{name: answer})) == text


def test_missing_etcdctl_is_reported_for_a_running_member() -> None:
    gone = silent(runs=True, active="active", missing=("/usr/local/bin/etcdctl",))
    assert why("etcd02", views(etcd02=gone)) == (
        "etcd is running, but /usr/local/bin/etcdctl is missing"
    )


def test_failed_start_is_reported_with_its_cause() -> None:
    full = silent(result="exit-code", failure="no space left on device")
    (reason,) = check_health(NAMES, views(etcd02=full)).reasons
    assert str(reason) == "etcd02: etcd fails to start: no space left on device"


def test_find_leader_needs_a_response_from_the_leader() -> None:
    assert quorum_and_leader.find_leader(views()) == "etcd01"
    assert quorum_and_leader.find_leader(views(etcd01=UNREACHABLE)) == ""


@pytest.mark.parametrize("fraction", ["250000000", "%N"])
def test_query_member_records_the_clock_offset_of_the_host(fraction: str) -> None:
    """BusyBox `date` does not support %N."""
    ahead: list[float] = []
    said = f"ended\t{time.time() + 3600:.0f}.{fraction}\n"
    host: Any = SimpleNamespace(
        credentials=Credentials(),
        record_clock_offset=ahead.append,
        run_with_credentials=lambda script: CommandResult(0, said, "", 0.0),
    )
    query_member(host)
    assert ahead == [pytest.approx(3600, abs=5)]


def answering(run: Any, *hashes: MemberData) -> None:
    """Make the members respond to subsequent data queries with ``hashes``."""
    looks = run.fleet.looks
    run.fleet.try_all = lambda work, names=None: (
        looks[0]
        if names is None
        else HostResults(dict(zip(names, hashes, strict=True)))
    )


SAME = MemberData(revision=41, keys=3, hash=7, compact_revision=5)


def test_require_same_data_names_the_member_that_differs() -> None:
    run = make_run(views())
    answering(run, SAME, SAME, replace(SAME, hash=8))
    with pytest.raises(
        Unhealthy,
        match=(
            "etcd03 holds different data from the majority \\(etcd01, etcd02\\) at"
            " revision 41"
        ),
    ):
        compare_data.require_same_data(run, views())
    # Hashes from different releases are not comparable.
    compare_data.require_same_data(run, views(etcd03=says("etcd03", version="3.5.30")))
    answering(run, SAME, SAME, SAME)
    compare_data.require_same_data(run, views())


def test_collect_waits_for_a_compaction_but_not_for_a_missing_hash(
    clock: FakeClock,
) -> None:
    run = make_run(views())
    answering(run, SAME, SAME, MemberData())
    assert compare_data.collect(run)[0] == 41
    assert clock.now >= 1060
    before = clock.now
    # An unresponsive member has no compaction revision to wait for.
    run.fleet.looks[0] = views(etcd03=DOWN)
    answering(run, SAME, SAME)
    assert compare_data.collect(run)[1]["etcd03"] == MemberData()
    assert clock.now == before
    run.fleet.looks[0] = views()
    answering(run, SAME, SAME, replace(SAME, compact_revision=9))
    with pytest.raises(Unhealthy, match="compacted to different revisions"):
        compare_data.collect(run)


def test_busy_host_is_not_mistaken_for_one_that_is_down() -> None:
    busy = CommandTimeout("no answer within 122 s", hint="too busy", host="etcd02")
    reasons = check_health(NAMES, views(etcd02=busy, etcd03=UNREACHABLE)).reasons
    assert [reason.hint for reason in reasons if reason.host] == ["too busy", ""]
