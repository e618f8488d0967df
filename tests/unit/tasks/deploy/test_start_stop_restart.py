"""start, stop and restart, mainly with hosts that are down or have lost data."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, Refused, Unhealthy, Unreachable
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import start_stop_restart
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    config,
    fresh,
    hanging,
    identity,
    serving,
    silent,
    three,
    view,
)
from tests.support.fakes.fleet import FakeFleet, PresetFleet

Start = Callable[..., list[tuple[str, Sequence[str]]]]


def stopped(name: str, **known: Any) -> HostFacts:
    return serving(name, unit=UnitFact("inactive", "enabled"), **known)


@pytest.fixture
def start(monkeypatch: pytest.MonkeyPatch) -> Start:
    """A function that calls ``start_existing_members`` with only some hosts up.

    It returns which members were started, and how.
    """

    def on(*answering: HostFacts, **options: Any) -> list[tuple[str, Sequence[str]]]:
        facts = {fact.name: fact for fact in answering}
        done: list[tuple[str, Sequence[str]]] = []

        run = Run(Path("config.yaml"), **options)
        run.config = config()
        run._fleet = FakeFleet()
        monkeypatch.setattr(
            start_stop_restart, "read_facts", lambda host: facts[host.name]
        )
        monkeypatch.setattr(
            "etcdops.remote.cluster.start.start_without_rollback",
            lambda run, verbs, *_: done.append(("until ready", [*verbs])),
        )
        monkeypatch.setattr(
            "etcdops.remote.hosts.apply.control_etcd",
            lambda host, action, seconds: done.append((action, [host.name])),
        )
        start_stop_restart.start_existing_members(run, {*NAMES} - {*facts})
        return done

    return on


def test_members_that_form_a_quorum_are_started(
    start: Start, capsys: pytest.CaptureFixture[str]
) -> None:
    assert start(serving("etcd01"), stopped("etcd02")) == [("until ready", ["etcd02"])]
    assert capsys.readouterr().out == "etcd is running on etcd02\n"


def test_a_member_without_a_quorum_is_started_and_not_waited_for(start: Start) -> None:
    assert start(stopped("etcd02")) == [("begin", ["etcd02"])]


def test_a_member_that_systemd_is_starting_is_waited_for(start):
    starting = serving("etcd02", unit=UnitFact("activating", "enabled", pid=700))
    assert start(serving("etcd01"), starting) == [("until ready", ["etcd02"])]


@pytest.mark.parametrize(
    ("state", "is_down"), [("activating", True), ("active", False)]
)
def test_member_stuck_after_a_partial_upgrade_counts_as_down(state, is_down):
    old = serving(
        "etcd01",
        unit=UnitFact(state, "enabled", pid=700),
        executable=f"{paths.RELEASES}/3.5.30/etcd",
    )
    facts = three(serving, old)
    assert start_stop_restart._is_down_between_releases(config(), facts) == is_down


@pytest.mark.parametrize("state", ["disabled", "masked"])
def test_member_that_would_not_start_at_boot_stays_down(start: Start, state) -> None:
    """Old hosts that return after `inv recover` could form the old cluster's quorum."""
    disabled = UnitFact("inactive", state)
    assert (
        start(serving("etcd02", unit=disabled), serving("etcd03", unit=disabled)) == []
    )


NEWER = {"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN.replace("2026", "2027")}


def down(name: str, **known: Any) -> HostFacts:
    return stopped(name, view=silent(), **known)


@pytest.mark.parametrize("other", [serving, down])
def test_member_is_not_started_next_to_a_different_cluster(start: Start, other) -> None:
    with pytest.raises(Refused) as caught:
        start(other("etcd01", conf=NEWER), down("etcd02"))
    assert [reason.kind for reason in caught.value.reasons] == [
        "data-of-different-clusters"
    ]


def test_member_of_the_serving_cluster_starts_next_to_an_old_one(start: Start) -> None:
    new = serving("etcd01", conf=NEWER), down("etcd02", conf=NEWER)
    assert start(*new, serving("etcd03")) == [("until ready", ["etcd02"])]


def test_members_that_have_moved_do_not_count_toward_the_quorum(start: Start) -> None:
    old_address = {"ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://192.0.2.99:2380"}
    moved = serving("etcd02", conf=serving("etcd01").conf | old_address, view=silent())
    assert start(stopped("etcd01"), moved) == [("begin", ["etcd01"])]


AWAY = Unreachable("no answer")
DISABLED = serving("etcd02", unit=UnitFact("inactive", "disabled"))


def start_etcd02(*hosts: HostFacts | HostError) -> None:
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config()
    run._fleet = PresetFleet(dict(zip(NAMES, hosts, strict=True)))
    start_stop_restart.start(run, ["etcd02"])


def test_selected_member_starts_while_another_host_is_down(capsys) -> None:
    start_etcd02(serving("etcd01"), stopped("etcd02"), AWAY)
    assert capsys.readouterr().out == "etcd02  systemctl start etcd\n"


def test_selected_member_with_a_disabled_unit_is_reported_as_skipped(capsys) -> None:
    """The unreachable host may have the cluster that has replaced this one."""
    with pytest.raises(Unhealthy, match="etcd02: "):
        start_etcd02(serving("etcd01"), DISABLED, AWAY)
    assert "systemctl start" not in capsys.readouterr().out


def test_start_fails_if_the_selected_host_is_down() -> None:
    with pytest.raises(HostsFailed):
        start_etcd02(serving("etcd01"), AWAY, serving("etcd03"))


def test_start_of_one_member_fails_if_another_host_rejects_the_login() -> None:
    with pytest.raises(HostsFailed):
        start_etcd02(serving("etcd01"), stopped("etcd02"), HostError("login failed"))


def test_a_new_member_waits_for_the_others(start: Start) -> None:
    assert start(fresh("etcd01"), fresh("etcd02")) == []


def test_dry_run_starts_no_member(
    start: Start, capsys: pytest.CaptureFixture[str]
) -> None:
    assert start(serving("etcd01"), stopped("etcd02"), dry_run=True) == []
    assert capsys.readouterr().out == "etcd02  systemctl start etcd\n"


def test_a_member_of_another_cluster_is_refused(start: Start) -> None:
    with pytest.raises(Refused) as caught:
        start(stopped("etcd02", identity=identity("etcd02") | {"cluster": "other"}))
    assert [reason.message for reason in caught.value.reasons] == [
        "is a member of another cluster, other"
    ]


def test_restart_is_refused_while_the_data_of_a_member_is_gone() -> None:
    """The member keeps serving, but could not start again once stopped."""
    run = Run(Path("config.yaml"))
    run.config = config()
    facts = three(serving, serving("etcd03", data=""))
    run._fleet = PresetFleet(facts)
    with pytest.raises(Refused) as caught:
        start_stop_restart.restart(run)
    (reason,) = caught.value.reasons
    assert (reason.host, reason.kind, reason.hint) == (
        "etcd03",
        "data-gone",
        STATUS_HINT,
    )


def test_a_member_that_hangs_is_restarted_first(
    capsys: pytest.CaptureFixture[str],
) -> None:
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config()
    run._fleet = PresetFleet(three(serving, serving("etcd03", view=hanging())))
    start_stop_restart.restart(run)
    names = [line.split()[0] for line in capsys.readouterr().out.splitlines()]
    assert names == ["etcd03", "etcd02", "etcd01"]


def test_restart_of_one_member_is_refused_if_another_hangs() -> None:
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config()
    run._fleet = PresetFleet(three(serving, serving("etcd03", view=hanging())))
    with pytest.raises(
        Refused, match=r"nothing was restarted: etcd03: .* not responding"
    ):
        start_stop_restart.restart(run, "etcd02")


@pytest.mark.parametrize("task", [start_stop_restart.start, start_stop_restart.restart])
def test_member_with_a_truncated_wal_is_not_started(
    task: Callable[[Run], None],
) -> None:
    view = silent(failure="tocommit(81) is out of range [lastIndex(3)]")
    run = Run(Path("config.yaml"))
    run.config = config(tls=False)
    run._fleet = PresetFleet(three(serving, stopped("etcd03", view=view)))
    with pytest.raises((Refused, HostsFailed)) as caught:
        task(run)
    reasons = caught.value.reasons
    assert ("etcd03", "data-gone") in {(reason.host, reason.kind) for reason in reasons}


def test_restart_is_refused_if_most_members_lost_data() -> None:
    gone = silent(lost_data=True)
    lost = [serving(name, data="", unit=UnitFact(), view=gone) for name in NAMES[:2]]
    alone = serving("etcd03", view=view("etcd03", healthy=False, members=None))
    run = Run(Path("config.yaml"))
    run.config = config()
    run._fleet = PresetFleet({host.name: host for host in (*lost, alone)})
    with pytest.raises(Refused) as caught:
        start_stop_restart.restart(run)
    assert (caught.value.kind, caught.value.hint) == ("unhealthy", STATUS_HINT)
    assert [reason.host for reason in caught.value.details] == [*NAMES]


def test_restart_accepts_a_cluster_set_up_by_another_tool() -> None:
    """Its data may be in the managed data directory without an identity file."""
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config()
    foreign = three(
        lambda name: serving(
            name, identity={}, conf={}, running={}, executable="/usr/bin/etcd"
        )
    )
    run._fleet = PresetFleet(foreign)
    start_stop_restart.restart(run)


@pytest.mark.parametrize("task", [start_stop_restart.stop, start_stop_restart.restart])
def test_hosts_without_a_cluster_are_refused(task: Callable[[Run], None]) -> None:
    run = Run(Path("config.yaml"), yes=True)
    run.config = config()
    run._fleet = PresetFleet(three(fresh))
    with pytest.raises(Refused) as caught:
        task(run)
    assert str(caught.value) == "etcd01, etcd02, etcd03: nothing is deployed here"
    assert (caught.value.hint, caught.value.kind) == ("`inv deploy`", "not-deployed")


def test_stop_leaves_hosts_alone_on_which_nothing_is_deployed(
    capsys: pytest.CaptureFixture[str],
) -> None:
    run = Run(Path("config.yaml"), yes=True, dry_run=True)
    run.config = config()
    run._fleet = PresetFleet(
        {
            "etcd01": serving("etcd01"),
            "etcd02": stopped("etcd02"),
            "etcd03": fresh("etcd03"),
        }
    )
    start_stop_restart.stop(run)
    assert capsys.readouterr().out == "etcd01  systemctl stop etcd\n"


def stop(names: Sequence[str], *facts: HostFacts) -> None:
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config()
    run._fleet = PresetFleet(three(serving, *facts))
    start_stop_restart.stop(run, names)


def test_one_member_is_stopped(capsys: pytest.CaptureFixture[str]) -> None:
    stop(["etcd02"])
    assert capsys.readouterr().out == "etcd02  systemctl stop etcd\n"


def test_stop_is_refused_if_it_would_lose_the_quorum() -> None:
    with pytest.raises(
        Refused, match=r"without etcd02, etcd03, .* would have no quorum"
    ):
        stop(["etcd02", "etcd03"])
    with pytest.raises(Refused, match="nothing was stopped: etcd03: "):
        stop(["etcd02"], serving("etcd03", view=hanging()))


def test_hung_member_is_restarted_while_another_host_is_down(
    start: Start, capsys: pytest.CaptureFixture[str]
) -> None:
    start(serving("etcd01"), serving("etcd02", view=hanging()), dry_run=True)
    assert capsys.readouterr().out == "etcd02  systemctl restart etcd\n"
