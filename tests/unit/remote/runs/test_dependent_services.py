"""Which dependent services a run names, notes, starts and reports."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import etcdops
from etcdops.errors import Reason, Unreachable
from etcdops.formats.etcd.runtime import Container
from etcdops.remote.cluster.service import control_members
from etcdops.remote.cluster.start import start_members
from etcdops.remote.runs.dependents import (
    BINDS_TO_HINT,
    CHECK,
    NOTE,
    START,
    START_TIMEOUT,
    WANTS_HINT,
    Dependents,
)
from etcdops.task_spec import BUILT_IN
from tests.support.builders.cluster_state import serving
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.support.scenarios.dependents import LEAVE_ETCD_RUNNING, SCENARIOS

UNITS = {"up.service": "running", "off.service": "stopped", "job.service": "idle"}
READY = "ready\tyes"


def observed(**units_by_member):
    dependents = Dependents()
    for name, units in units_by_member.items():
        dependents.observe(serving(name, dependents=units))
    return dependents


def responding(*lines):
    """Return a fleet whose hosts print ``lines``, and the mock that runs scripts."""
    run = Mock(return_value=SimpleNamespace(stdout="\n".join(lines)))
    return FakeFleet(lambda name: SimpleNamespace(name=name, run=run)), run


def note(dependents, *, reboots=False, **file_states):
    """Take a note on etcd01, where these units are running."""
    fleet, _ = responding(*(f"running\t{u}\t{s}" for u, s in file_states.items()))
    dependents.note(fleet, ["etcd01"], reboots=reboots)


def start(dependents, response=READY):
    """Return the arguments of the start script, or None if no host runs it."""
    fleet, run = responding(response)
    assert not [*dependents.start(fleet, dependents.to_resume)]
    if not run.called:
        return None
    script, *arguments = run.call_args.args
    assert script is START
    return arguments


def listed(dependents, **states):
    fleet, _ = responding(*(f"dependent\t{u}\t{s}" for u, s in states.items()))
    advice = dependents.find_stopped(fleet, dependents.to_resume)
    return [reason.message.split()[0] for reason in advice]


def test_only_running_services_of_stopped_members_are_named():
    dependents = observed(etcd01=UNITS, etcd02=UNITS, etcd03={})
    (warning,) = dependents.warnings(["etcd01", "etcd03"])
    assert warning.message == "systemd stops up.service together with etcd"
    assert not [*dependents.warnings(["etcd01"])]
    assert start(dependents) is None  # the task may still be refused


def test_note_is_what_runs_just_before_the_stop():
    dependents = observed(etcd01={"early": "running"})
    note(dependents, late="disabled")
    dependents.observe(serving("etcd01", dependents={}))
    assert start(dependents) == ["any", "late"]


def test_note_finds_a_service_that_was_not_loaded_at_first():
    dependents = observed(etcd01={})
    note(dependents, new="disabled")
    assert start(dependents) == ["any", "new"]
    assert listed(dependents, new="idle") == ["new"]


def test_note_lasts_until_the_member_serves_and_is_used_once():
    dependents = observed(etcd01=UNITS)
    note(dependents, app="enabled")
    assert start(dependents, response="") == ["any", "app"]
    note(dependents)  # a rollback restarts the member again
    assert start(dependents) == ["any", "app"]
    assert start(dependents) == ["any"]
    note(dependents, other="enabled")  # the next stage of the task
    assert start(dependents) == ["any", "other"]


def test_service_that_outlives_one_stop_is_noted_again_after_the_prompt():
    dependents = observed(etcd01={})
    note(dependents, ended="enabled", stopped_later="enabled", stays="enabled")
    fleet, run = responding("running\tstopped_later\t", "running\tstays\t")
    dependents.forget_running(fleet, "etcd01")
    dependents.forget_running(fleet, "etcd02")  # it has no note
    assert run.call_count == 1
    note(dependents, stays="enabled")
    assert start(dependents) == ["any", "ended", "stays"]


def test_service_that_is_not_enabled_is_only_listed_after_a_reboot():
    dependents = observed(etcd01={})
    note(dependents, reboots=True, a="enabled", b="disabled", c="enabled-runtime")
    assert start(dependents) == ["any", "a"]
    assert listed(dependents, a="running", b="idle", c="idle") == ["b", "c"]


def test_services_are_still_listed_if_the_note_fails():
    dependents = observed(etcd01={"app": "running"})
    fleet, run = responding()
    run.side_effect = Unreachable("timed out")
    dependents.note(fleet, ["etcd01"], reboots=False)
    assert listed(dependents, app="idle") == ["app"]


def test_service_of_an_earlier_run_is_started_and_checked():
    dependents = observed(etcd01={"left": "waiting", "job": "idle"})
    assert start(dependents) == ["any"]
    assert listed(dependents, left="idle", job="idle") == ["left"]


def test_recorded_service_is_listed_even_if_no_member_is_touched():
    dependents = observed(etcd01={"left": "recorded", "job": "recorded"})
    assert listed(dependents, left="idle", job="finished") == ["left"]


@pytest.mark.parametrize(("scope", "is_listed"), [("any", True), ("restore", False)])
def test_stopped_starter_is_listed_except_by_a_restore(scope, is_listed):
    dependents = observed(etcd01={"app": "stopped-starter"})
    dependents.scope = scope
    fleet, run = responding()
    assert not [*dependents.find_stopped(fleet, ["etcd01"])]
    run.assert_called_once_with(CHECK, *["app"] * is_listed)


@pytest.mark.parametrize(
    ("scope", "command"), [("any", "inv start"), ("restore", "systemctl start app")]
)
def test_waiting_service_is_left_to_start_except_by_a_restore(scope, command):
    dependents = observed(etcd01={"app": "running"})
    dependents.scope = scope
    fleet, _ = responding("dependent\tapp\twaiting")
    (reason,) = dependents.find_stopped(fleet, ["etcd01"])
    assert reason.hint.endswith(f"`{command}`")


@pytest.mark.parametrize(("scope", "units"), [("restore", ["app"]), ("none", [])])
def test_restore_starts_the_noted_services_unless_told_not_to(scope, units):
    dependents = observed(etcd01={"app": "running"})
    dependents.scope = scope
    (warning,) = dependents.warnings(["etcd01"])
    assert warning == Reason("etcd will be unavailable to app", BINDS_TO_HINT, "etcd01")
    note(dependents, app="enabled")
    assert start(dependents) == [scope, *units]


def test_services_of_a_replaced_host_are_not_started_on_the_new_one():
    dependents = observed(etcd01={})
    dependents.observe(serving("etcd01", boot_id="old host", dependents=UNITS))
    assert not [*dependents.warnings(["etcd01"])]
    note(dependents)
    assert start(dependents) is None


def test_warning_and_start_name_each_service_and_its_member():
    dependents = observed(etcd02={}, etcd03={"a": "running", "b": "running"})
    (warning,) = dependents.warnings(["etcd01", "etcd03"])
    assert warning.hint == WANTS_HINT
    fleet, run = responding("started\tb\t", "started\ta\t")
    (started,) = dependents.start(fleet, ["etcd03"])
    assert run.call_args.kwargs["timeout"] == START_TIMEOUT
    for reason in (warning, started):
        assert reason.host == "etcd03"
        assert " a, b" in reason.message


def test_services_that_should_run_are_reported_unless_they_do():
    before = {"back": "running", "gone": "running", "left": "stopped", "job": "idle"}
    dependents = observed(etcd01=before)
    fleet, run = responding(
        "dependent\tback\trunning",
        "dependent\tgone\tidle",
        "dependent\tleft\tidle",
        "dependent\tnew\tstopped",
    )
    advice = dependents.find_stopped(fleet, ["etcd01"])
    assert [reason.hint.split()[-1] for reason in advice] == ["gone`", "left`", "new`"]
    run.assert_called_once_with(CHECK, "back", "gone", "left")


@pytest.mark.parametrize(
    ("verb", "is_noted"),
    [("stop", True), ("restart", True), ("start", False), ("begin", False)],
)
def test_member_is_noted_before_it_goes_down(monkeypatch, verb, is_noted):
    fleet, script = responding()
    monkeypatch.setattr(
        "etcdops.remote.hosts.apply.control_etcd", lambda *_, **__: script(verb)
    )
    run = build_run(fleet=fleet)
    control_members(run, {"etcd02": verb})
    assert [call.args[0] for call in script.mock_calls] == [NOTE] * is_noted + [verb]
    assert run.dependents.touched == {"etcd02"}


@pytest.mark.parametrize(("seconds", "expected"), [(None, 7), (0, 0)])
def test_start_timeout_defaults_to_the_runs(monkeypatch, seconds, expected):
    control = Mock()
    monkeypatch.setattr("etcdops.remote.hosts.apply.control_etcd", control)
    run = build_run(fleet=FakeFleet(), timeout=7)
    control_members(run, {"etcd02": "start"}, seconds)
    host = SimpleNamespace(name="etcd02")
    control.assert_called_once_with(host, "start", seconds=expected)


@pytest.mark.parametrize(("scope", "resumes"), [("any", True), ("restore", False)])
def test_start_resumes_the_services_except_in_a_restore(monkeypatch, scope, resumes):
    monkeypatch.setattr("etcdops.remote.cluster.start.start_without_rollback", Mock())
    run = build_run(resume_dependents=Mock())
    run.dependents.scope = scope
    start_members(run, {}, {})
    assert run.resume_dependents.called == resumes


def test_only_control_members_controls_the_service():
    sources = Path(etcdops.__file__).parent.rglob("*.py")
    users = {file.stem for file in sources if "control_etcd(" in file.read_text()}
    assert users == {"apply", "service"}


def test_every_task_that_could_stop_etcd_is_in_the_matrix():
    """A task that supports etcd in another tool's container cannot stop a member."""
    could_stop = {
        name for name, spec in BUILT_IN.items() if Container not in spec.runtimes
    }
    tested = {command.split()[0] for command in (*SCENARIOS, *LEAVE_ETCD_RUNNING)}
    assert could_stop == tested, "update tests/support/scenarios/dependents.py"
