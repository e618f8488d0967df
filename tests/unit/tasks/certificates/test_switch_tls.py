"""enable-tls and disable-tls: rollbacks, refusals, and confirmations."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, LockLost, OpsError, Refused, Unhealthy
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.pki.client_advice import RESTART_APPLICATION
from etcdops.remote.cluster import rolling_restart
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.tls_stage import TlsStage
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import plan_lines
from etcdops.tasks.certificates import switch_tls
from etcdops.tasks.certificates.switch_tls import TlsChange
from etcdops.tasks.members.join import Join
from etcdops.tasks.members.join_state import JoinState
from etcdops.tasks.members.member_list import ClusterSurvey
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    config,
    fresh,
    member,
    three,
    view,
)
from tests.support.builders.tls_stages import at
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import FakeFleet, PresetFleet

PLAIN, BOTH, PEERS, TLS = TlsStage
FIRST = "etcd01"
LOST = Unhealthy("etcd02: no route")


def plan(
    *,
    goal: TlsStage = PEERS,
    stages: tuple[TlsStage, ...] = (PLAIN, PLAIN, PLAIN),
    answer: Any = None,
) -> TlsChange:
    run = Run(
        Path("config.yaml"),
        command="inv enable-tls",
        _fleet=PresetFleet({FIRST: answer}),
    )
    run.config = config(tls=False)
    return TlsChange(
        run,
        goal,
        HostResults(
            {name: at(stage, name) for name, stage in zip(NAMES, stages, strict=True)}
        ),
    )


@pytest.mark.parametrize(
    ("error", "answer", "expected"),
    [
        (
            LOST,
            at(BOTH, "etcd01"),
            (
                "not healthy after restarting etcd01: etcd02: no route; etcd03 not"
                " changed"
            ),
        ),
        (LOST, at(PLAIN, "etcd01"), "given up"),
        (
            LOST,
            at(BOTH, "etcd01", view=View(error="etcd is not responding")),
            "given up",
        ),
        (LOST, HostError("cannot be reached"), "given up"),
        (HostError("did not start"), at(BOTH, "etcd01"), "given up"),
        (
            LockLost("another run has it"),
            at(BOTH, "etcd01"),
            (
                "another run has it; etcd01 was being restarted, and may be down;"
                " etcd03 not changed"
            ),
        ),
    ],
    ids=[
        "another's",
        "not there yet",
        "its own",
        "cannot be asked",
        "did not start",
        "lock lost",
    ],
)
def test_member_is_rolled_back_only_if_its_new_stage_fails(
    monkeypatch: pytest.MonkeyPatch,
    error: OpsError,
    answer: HostFacts | OpsError,
    expected: str,
) -> None:
    def restart_and_wait(run: Run, name: str) -> None:
        raise error

    monkeypatch.setattr(rolling_restart, "wait_until_safe", lambda run, name: None)
    monkeypatch.setattr(rolling_restart, "restart_and_wait", restart_and_wait)
    monkeypatch.setattr(switch_tls.host_changes, "push", lambda *_: None)
    monkeypatch.setattr(TlsChange, "_set_peer_url", lambda *_: None)
    monkeypatch.setattr(TlsChange, "config_changes", lambda *_: ())
    monkeypatch.setattr(rolling_restart, "roll_back", lambda *_: OpsError("given up"))
    with pytest.raises(OpsError, match=expected):
        plan(answer=answer)._restart(FIRST, BOTH, ("etcd03",))


@pytest.mark.parametrize(
    ("answer", "restarts"),
    [
        (at(PLAIN, "etcd01"), 0),
        (at(BOTH, "etcd01"), 1),
        (at(PLAIN, "etcd01", view=View()), 1),
    ],
)
def test_rollback_restarts_a_member_only_if_needed(
    monkeypatch: pytest.MonkeyPatch, answer: HostFacts, restarts: int
) -> None:
    done: list[str] = []
    monkeypatch.setattr(switch_tls.host_changes, "push", lambda *_: None)
    monkeypatch.setattr(TlsChange, "_set_peer_url", lambda *_: None)
    monkeypatch.setattr(TlsChange, "config_changes", lambda *_: ())
    here = plan(answer=answer)
    monkeypatch.setattr(
        switch_tls, "restart_and_wait", lambda run, name: done.append(name)
    )

    def on_each(work: Callable[[Any], Any], names: Any, *_: Any) -> Any:
        return HostResults(
            {FIRST: answer if work is switch_tls.read_facts else work(None)}
        )

    monkeypatch.setattr(here.run.fleet, "try_all", on_each)
    here._roll_back(FIRST, PLAIN)
    assert len(done) == restarts


@pytest.mark.parametrize(
    ("stages", "is_new"),
    [((PLAIN, PLAIN, PLAIN), True), ((PEERS, PEERS, PEERS), False)],
)
def test_members_get_another_ca_only_before_they_use_one(
    monkeypatch: pytest.MonkeyPatch, stages: tuple[TlsStage, ...], is_new: bool
) -> None:
    """The pki directory may hold only the user's CA, which running members rely on."""
    asked: list[bool] = []
    monkeypatch.setattr(
        switch_tls.certificates,
        "plan",
        lambda run, is_new, without: asked.append(is_new) or [],
    )
    monkeypatch.setattr(
        switch_tls.certificates,
        "issue",
        lambda run, facts, is_new: asked.append(is_new),
    )
    monkeypatch.setattr(TlsChange, "certificate_changes", lambda _: {})
    monkeypatch.setattr(TlsChange, "config_changes", lambda *_: ())
    for step in plan(goal=TLS, stages=stages).steps()[:3]:
        step.do()
    assert asked == [is_new, is_new]


def test_plan_lists_the_cleanup_after_an_interrupted_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The plan has no other steps; in particular, no certificate is renewed."""
    monkeypatch.setattr(TlsChange, "config_changes", lambda *_: ("etcd.conf",))
    here = plan(goal=PLAIN)
    assert plan_lines(here.steps()) == []
    changed_file = at(PLAIN, "etcd02", conf=at(BOTH, "etcd02").conf)
    facts = {
        **here.facts,
        "etcd01": at(PLAIN, "etcd01", dialled="https"),
        "etcd02": changed_file,
    }
    assert plan_lines(replace(here, facts=HostResults(facts)).steps()) == [
        "etcd01  etcdctl member update --peer-urls=http://192.0.2.11:2380",
        "etcd02  etcd.conf",
    ]
    failed = replace(here, facts=HostResults(facts), failed={"etcd01": PLAIN})
    assert plan_lines(failed.steps()) == [
        "etcd01  restore its previous settings (an interrupted change left it down)",
        "etcd02  etcd.conf",
    ]


def test_port_check_waits_as_long_as_for_a_start(
    monkeypatch: pytest.MonkeyPatch, clock: FakeClock
) -> None:
    monkeypatch.setattr(
        switch_tls.tls_checks, "hosts_without_forwarding", lambda run: []
    )
    monkeypatch.setattr(
        switch_tls.tls_checks,
        "access_errors",
        lambda *_: ["no answer"] if sum(clock.sleeps) < 60 else [],
    )
    here = plan()
    here.run._fleet = FakeFleet()
    switch_tls._test_ports(here.run, here.stages)
    assert sum(clock.sleeps) >= 60


@pytest.mark.parametrize(
    ("task", "closes", "stages", "asked"),
    [
        ("enable", False, (PLAIN, PLAIN, PLAIN), ""),
        (
            "enable",
            True,
            (PLAIN, PLAIN, PLAIN),
            r"The members will stop serving plain http \(which all clients currently use\)",
        ),
        (
            "enable",
            True,
            (BOTH, BOTH, BOTH),
            "The members will stop serving plain http, one at a time",
        ),
        (
            "enable",
            True,
            (PEERS, PEERS, PEERS),
            "The members will stop serving plain http, one at a time",
        ),
        (
            "enable",
            True,
            (TLS, PEERS, TLS),
            "The members will stop serving plain http, one at a time",
        ),
        ("enable", True, (TLS, TLS, TLS), ""),
        ("disable", False, (TLS, TLS, TLS), "change it without a certificate$"),
        (
            "disable",
            True,
            (TLS, TLS, TLS),
            "certificate; the members will stop serving https, one at a time",
        ),
        (
            "disable",
            True,
            (BOTH, BOTH, BOTH),
            "certificate; the members will stop serving https, one at a time",
        ),
        ("disable", True, (PLAIN, PLAIN, PLAIN), ""),
    ],
)
def test_closing_a_scheme_needs_confirmation_while_a_member_serves_it(
    monkeypatch: pytest.MonkeyPatch,
    task: str,
    closes: bool,
    stages: tuple[TlsStage, ...],
    asked: str,
) -> None:
    def make_plan(run: Run, goal: TlsStage) -> TlsChange:
        return replace(plan(goal=goal, stages=stages), run=run)

    monkeypatch.setattr(switch_tls, "plan", make_plan)
    monkeypatch.setattr(switch_tls, "_apply_change", lambda _: None)
    monkeypatch.setattr(switch_tls.auth_state, "is_on", lambda run: False)
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: False))
    run = plan().run

    def change() -> None:
        if task == "enable":
            switch_tls.enable_tls(run, close_http=closes)
        else:
            switch_tls.disable_tls(run, close_https=closes)

    if asked:
        with pytest.raises(Refused, match=asked):
            change()
    else:
        change()


def test_member_without_identity_file_is_refused() -> None:
    unrecorded = at(PLAIN, "etcd02", view=view("etcd02"), identity={})
    unrecorded = replace(
        unrecorded, conf=unrecorded.conf | {"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN}
    )
    facts = three(lambda name: at(PLAIN, name, view=view(name)), unrecorded)
    (reason,) = preflight.for_tls_change(config(tls=False), facts)
    assert (
        f"{reason}; {reason.hint}"
        == "etcd02: /etc/etcd/identity.json is missing; to write it: `inv deploy`"
    )


BY_CHANCE = (
    "serves both HTTP and HTTPS, but in that configuration etcd 3.5.1 sometimes fails"
    " to serve HTTP after starting"
)


@pytest.mark.parametrize(
    ("stage", "version", "runs", "said"),
    [
        (BOTH, "3.5.1", "3.5.16", [BY_CHANCE]),
        (PEERS, "3.5.1", "3.5.16", [BY_CHANCE]),
        (TLS, "3.5.1", "3.5.16", []),
        (PLAIN, "3.5.1", "3.5.16", []),
        (PEERS, "3.5.16", "3.5.9", []),
        (PEERS, "3.5.1", "3.5.1", []),  # already running this release
    ],
)
def test_release_is_refused_if_it_cannot_serve_both_schemes(
    stage: TlsStage, version: str, runs: str, said: list[str]
) -> None:
    facts = at(stage, "etcd01", executable=f"/opt/etcd/{runs}/etcd")
    known = config(version, tls=stage >= PEERS)
    assert [
        reason.message for reason in preflight.host.http_is_unreliable(version, facts)
    ] == said
    assert [
        reason.message for reason in preflight.host.differs_from_config(known, facts)
    ] == said


@pytest.mark.parametrize("stage", TlsStage)
def test_move_is_refused_between_plain_http_and_tls(stage: TlsStage) -> None:
    known = config(tls=stage >= PEERS)
    facts = three(
        lambda name: at(stage, name),
        at(max(stage, BOTH) if stage < PEERS else stage, "etcd02"),
    )
    third = known.member("etcd03")
    refused = [
        reason.host
        for reason in preflight.for_moved_member(known, third, third, facts)
        if reason.message.startswith("its change between plain http and TLS")
    ]
    assert refused == {PLAIN: ["etcd02"], BOTH: list(NAMES), PEERS: [], TLS: []}[stage]


def test_hint_for_a_wrong_peer_url_has_the_etcdctl_command() -> None:
    (reason,) = preflight.tls.peer_scheme_mismatch(at(BOTH, dialled="https"))
    assert reason.hint.endswith(
        ": `inv etcdctl member update 2 --peer-urls=http://192.0.2.12:2480`"
    )
    (reason,) = preflight.tls.peer_scheme_mismatch(at(PEERS, dialled="http"))
    assert reason.hint.endswith(
        ": `inv etcdctl member update 2 --peer-urls=https://192.0.2.12:2480`"
    )


def test_new_member_uses_the_peer_schemes_of_the_member_list() -> None:
    """Otherwise etcd fails to start with "no match found for existing member"."""
    dialled = {"etcd01": "https", "etcd02": "http"}
    want = DesiredHost(
        config(),
        config().member("etcd03"),
        fresh("etcd03"),
        TOKEN,
        None,
        True,
        PEERS,
        dialled,
    )
    assert (
        parse_conf(desired.etcd_conf(want).decode())["ETCD_INITIAL_CLUSTER"]
        == "etcd01=https://192.0.2.11:2380,etcd02=http://192.0.2.12:2480,etcd03=https://192.0.2.13:2580"
    )
    members = (
        member("etcd01"),
        member("etcd02", peer_urls=("http://192.0.2.12:2480",)),
        member("etcd03"),
    )
    facts = {
        "etcd01": at(PEERS, "etcd01"),
        "etcd02": at(BOTH, "etcd02"),
        "etcd03": fresh("etcd03"),
    }
    run = Run(Path("config.yaml"))
    run.config = config(tls=False)
    join = Join(
        run,
        run.config.member("etcd03"),
        ClusterSurvey(HostResults(facts), members),
        JoinState(),
        TOKEN,
        None,
    )
    assert join._desired(facts["etcd03"]).peer_schemes == dialled


@pytest.mark.parametrize(
    "answer",
    [{}, {"healthy": False, "error": "Active Alarm(s): NOSPACE"}],
    ids=["well", "full"],
)
def test_member_left_down_is_found_even_if_the_quota_is_full(
    answer: dict[str, Any],
) -> None:
    facts = HostResults(
        {name: at(BOTH, name, view=view(name, **answer)) for name in NAMES}
    )
    facts[FIRST] = at(PEERS, FIRST, view=View(error="etcd is not responding"))
    run = Run(Path("config.yaml"))
    run.config = config(tls=False)
    assert switch_tls._find_failed_member(run, facts) == {FIRST: BOTH}


def test_rollback_restarts_a_member_that_systemd_starts_meanwhile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    push, restart = Mock(), Mock()
    monkeypatch.setattr(switch_tls.host_changes, "push", push)
    monkeypatch.setattr(switch_tls, "restart_and_wait", restart)
    change = Mock(facts={}, _can_commit=lambda name, stage: push.called)
    change.run.names = ["etcd01"]
    TlsChange._roll_back(change, "etcd01", PLAIN)
    restart.assert_called_once()


@pytest.mark.parametrize(
    ("stage", "tls", "is_asked"),
    [(PEERS, True, True), (TLS, True, False), (BOTH, False, False)],
    ids=["clients must switch", "they have switched", "disable-tls"],
)
def test_restart_is_requested_along_with_the_ca_file(
    monkeypatch: pytest.MonkeyPatch, stage: TlsStage, tls: bool, is_asked: bool
) -> None:
    monkeypatch.setattr(switch_tls, "execute_plan", lambda *_, **__: 1.0)
    change = Mock(stages=dict.fromkeys(NAMES, stage))
    change.run.config = config(tls=tls)
    change.run.emit = lambda document, show: show()
    switch_tls._apply_change(change)
    lines = [call.args[0] for call in change.run.ui.result.mock_calls]
    assert any(RESTART_APPLICATION in line for line in lines) == is_asked
