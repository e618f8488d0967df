"""What health, status and doctor print about a repair, and what it costs them."""

import json
from dataclasses import replace

import pytest

from etcdops.errors import HostError, LoginFailed, OpsError, Unhealthy, Unreachable
from etcdops.formats.etcd import known_bugs
from etcdops.formats.etcd.etcdctl_output import RestoreState, View
from etcdops.formats.etcd.why_unhealthy import IN_OLD_CLUSTER
from etcdops.output.terminal import TerminalInfo
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.hosts.restart_state import NEXT_START, RestartState
from etcdops.remote.runs.run import Run
from etcdops.tasks.doctor import doctor, inspection
from etcdops.tasks.doctor.rules.rule import Finding
from etcdops.tasks.status import collect, health, status
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    examined,
    hanging,
    member,
    serving,
    silent,
    view,
)
from tests.support.builders.cluster_state import status as status_of
from tests.support.builders.probes import asked
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings import snapshots

AWAY = Unreachable("no answer", host="etcd03")
WAITING = view("etcd01", healthy=False, members=None)
OUTAGE = (WAITING, silent(failure="invalid database"), AWAY)
OLD = View(healthy=False, error=IN_OLD_CLUSTER)


class Members(PresetFleet):
    """A fleet that records the hosts of each round trip."""

    def __init__(self, answers) -> None:
        super().__init__(
            {
                name: asked(answer, *collect.PROBES)
                if isinstance(answer, View)
                else answer
                for name, answer in zip(NAMES, answers, strict=True)
            }
        )
        self.round_trips = []

    def try_all(self, work, names=None, *_, **__):
        results = super().try_all(work, names)
        self.round_trips.append([*results.names])
        if work.__module__ == inspection.__name__:
            for name, answer in [*results.items()]:
                results[name] = examined(serving(name, view=answer))
        return results


@pytest.fixture
def run_with(tmp_path, monkeypatch):
    """A function that returns a run whose members have the given views."""

    def find_closed(run, names):
        run.fleet.round_trips.append(names)
        return []

    def create(*answers, **options) -> Run:
        run = Run(tmp_path / "config.yaml", **options)
        cluster = config(tls=False)
        run.config = snapshots.config(tmp_path).model_copy(
            update={"cluster": cluster.cluster, "members": cluster.members}
        )
        run._fleet = Members(answers)
        return run

    monkeypatch.setattr(collect.ports, "find_closed", find_closed)
    monkeypatch.setattr(doctor, "DOCTOR_RULES", {"service": doctor.members.service})
    monkeypatch.setattr(inspection, "with_applications", lambda run, cluster: cluster)
    monkeypatch.setattr(collect.rollback, "find", lambda *_: None)
    monkeypatch.setattr(collect.stored_data, "read_unless_serving", lambda *_: {})
    return create


def fail(task, run: Run, **options) -> OpsError:
    """Run a task that must fail, and print and return its error."""
    with pytest.raises(OpsError) as raised:
        task(run, **options)
    run.ui.error(raised.value)
    return raised.value


@pytest.mark.parametrize(
    ("task", "count"), [(health.health, 1), (status.status, 2), (doctor.doctor, 1)]
)
def test_healthy_cluster_costs_no_round_trip_for_a_plan(run_with, task, count):
    """The second round trip of status tests the ports."""
    run = run_with(*map(view, NAMES))
    task(run)
    assert len([*filter(None, run.fleet.round_trips)]) == count


@pytest.mark.parametrize("task", [health.health, status.status, doctor.doctor])
def test_every_task_ends_with_the_same_plan(run_with, capsys, task):
    run = run_with(*OUTAGE)
    assert fail(task, run).exit_code == HostError.exit_code
    assert capsys.readouterr().err.splitlines()[-10:] == [
        "error: etcd01: waiting for a quorum; leave it running",
        "error: etcd02: its data is damaged (invalid database)",
        "error: etcd03: no answer",
        "To repair the cluster (no writes are lost):",
        "  1. bring the host of etcd03 back online, or restore SSH access",
        "  2. inv replace-member etcd02",
        "Only if etcd03 is permanently lost (the newest writes may be lost):",
        "  1. keep etcd03 powered off, and run: inv recover",
        "  2. inv remove-member etcd03",
        "  3. later, for each new host: inv add-member ADDRESS",
    ]
    assert sum("etcd03" in names for names in run.fleet.round_trips) == 1


def alone(name: str) -> View:
    """Return the view of a member that is a cluster of its own."""
    return view("etcd01", status=status_of(name, leader=name), members=(member(name),))


OK = view("etcd01")
ONE_MORE = view("etcd03", members=(*OK.members, member("etcd04")))
NOSPACE = view("etcd01", healthy=False, error="Active Alarm(s): NOSPACE")
RESTORING = replace(silent(), restore=RestoreState(running="restore by ann"))
# The members' views, and the exit code.
STATES = {
    "healthy": ([OK, OK, OK], 0),
    "member list is changing": ([OK, view("etcd02"), ONE_MORE], 0),
    "split brain": ([*map(alone, NAMES)], 5),
    "split brain, one unreachable": ([*map(alone, NAMES[:2]), AWAY], 4),
    "stopped": ([OK, OK, silent()], 5),
    "frozen": ([OK, OK, hanging()], 5),
    "no quorum": ([WAITING, silent(), silent()], 5),
    "alarm": ([NOSPACE] * 3, 5),
    "running restore": ([RESTORING] * 3, 5),
    "not deployed": ([silent(is_new=True)] * 3, 5),
    "one unreachable": ([OK, OK, AWAY], 4),
    "outage, one unreachable": (OUTAGE, 4),
    "all unreachable": ([AWAY] * 3, 4),
}


@pytest.mark.parametrize("as_json", [True, False], ids=["json", "text"])
@pytest.mark.parametrize(("answers", "code"), STATES.values(), ids=STATES)
def test_health_has_the_same_exit_code_in_both_modes(
    run_with, monkeypatch, answers, code, as_json
):
    monkeypatch.setattr(collect, "find_split_brain", lambda views: None)  # needs facts
    run = run_with(*answers, json=as_json)
    if code:
        assert fail(health.health, run).exit_code == code
    else:
        health.health(run)


@pytest.mark.parametrize("state", [name for name in STATES if STATES[name][1]])
def test_health_json_spends_nothing_on_a_plan(run_with, monkeypatch, capsys, state):
    requests = []
    query_members = health.query_members

    def record(run, names=None, queries="health status members", also=()):
        requests.append((queries, also))
        return query_members(run, names)

    monkeypatch.setattr(health, "query_members", record)
    monkeypatch.setattr(Repository, "__init__", lambda *_: pytest.fail("uses a store"))
    run = run_with(*STATES[state][0], json=True)
    assert not fail(health.health, run).procedures
    expected = [("health members", ())]
    if state != "all unreachable":
        expected.append(("health status members", ()))
    assert requests == expected
    assert len(run.fleet.round_trips) == len(expected)
    document, errors = capsys.readouterr()
    assert not all(row["healthy"] for row in json.loads(document))
    assert errors.endswith("inv status\n")


# The wording is that of a dead host, because only the type may decide.
DENIED = LoginFailed(AWAY.message)
UNKNOWN = "the state of etcd-cluster is unknown: login or sudo failed on"


@pytest.mark.parametrize(
    ("answers", "headline", "cells"),
    [
        ([DENIED] * 3, f"{UNKNOWN} 3 of 3 hosts", "unknown unknown unknown"),
        ([silent(), DENIED, DENIED], f"{UNKNOWN} 2 of 3 hosts", "no unknown unknown"),
        (
            [OK, OK, DENIED],
            "etcd-cluster is serving, but the state of etcd03 is unknown:",
            "yes yes unknown",
        ),
        (
            [OK, silent(), DENIED],
            "etcd-cluster is serving but unhealthy:",
            "yes no unknown",
        ),
        ([WAITING, DENIED, DENIED], "etcd-cluster is down", "no unknown unknown"),
        (
            [DENIED, DENIED, AWAY],
            "etcd-cluster is not responding:",
            "unknown unknown no",
        ),
        ([AWAY] * 3, "etcd-cluster is not responding:", "no no no"),
    ],
)
def test_failed_login_leaves_the_state_unknown(
    run_with, capsys, answers, headline, cells
):
    for task in (health.health, status.status):
        assert fail(task, run_with(*answers)).exit_code == HostError.exit_code
        lines = capsys.readouterr().out.splitlines()
        rows = [line.split() for line in lines if line.startswith(" etcd0")]
        assert [row[2] for row in rows] == cells.split()
    assert lines[0].startswith(headline)


@pytest.mark.parametrize("as_json", [True, False], ids=["json", "text"])
@pytest.mark.parametrize("task", [health.health, status.status])
@pytest.mark.parametrize("third", [DENIED, AWAY], ids=["denied", "dead"])
def test_error_calls_the_state_unknown_unless_a_host_is_dead(
    run_with, capsys, task, third, as_json
):
    fail(task, run_with(DENIED, DENIED, third, json=as_json))
    assert ("state is unknown" in capsys.readouterr().err) is (third is DENIED)


@pytest.mark.parametrize("answers", [OUTAGE, [OK, OK, AWAY]], ids=["down", "serving"])
def test_errors_of_status_follow_its_table_directly(
    run_with, monkeypatch, capsys, answers
):
    monkeypatch.setattr(status, "unfinished_upgrade", lambda views: "a note")
    fail(status.status, run_with(*answers))
    shown = capsys.readouterr().out
    assert shown.index("a note") < shown.index(" member ")


@pytest.mark.parametrize("as_json", [True, False], ids=["json", "text"])
def test_health_outlasts_a_short_pause_in_both_modes(
    run_with, monkeypatch, capsys, as_json
):
    fleets = iter([Members([OK, OK, hanging()]), Members([OK, OK, OK])])
    monkeypatch.setattr(
        health, "query_members", lambda *_, **__: next(fleets).try_all(lambda _: None)
    )
    health.health(run_with(OK, OK, OK, json=as_json))
    assert capsys.readouterr().out.count("true" if as_json else "yes") == len(NAMES)


def restarting(**known) -> View:
    """Return a healthy view; ``known`` is what it would find at its next start."""
    return view("etcd03", probed={NEXT_START: RestartState(**known)})


@pytest.mark.parametrize(
    ("third", "problems"),
    [
        (restarting(free_bytes={"/data": 0}), ["disk-full"]),
        (
            restarting(free_bytes={"/data": 0}, is_masked=True),
            ["would-not-start", "disk-full"],
        ),
        (restarting(lost=("log",)), ["files-lost"]),
        (silent(), ["stopped"]),
    ],
)
def test_status_reports_each_problem_once(run_with, third, problems):
    details = fail(status.status, run_with(OK, silent(), third)).details
    assert [reason.kind for reason in details if reason.host == "etcd03"] == problems


def test_status_json_has_no_plan_for_a_healthy_cluster(run_with, capsys):
    status.status(run_with(*map(view, NAMES), json=True))
    assert json.loads(capsys.readouterr().out)["plan"] is None


def test_status_json_has_the_plan_without_markup(run_with, capsys):
    run = run_with(view("etcd01"), view("etcd02"), silent(free_bytes=0), json=True)
    assert fail(status.status, run).exit_code == Unhealthy.exit_code
    problem = "etcd is not running, and /var/lib/etcd has only 0 B left"
    fix = "on etcd03, free some space, but delete none of etcd's files"
    assert json.loads(capsys.readouterr().out)["plan"] == {
        "problems": [{"member": "etcd03", "problem": problem}],
        "routes": [
            {
                "heading": "To repair the cluster (no writes are lost)",
                "condition": None,
                "may_lose_writes": False,
                "complete": True,
                "steps": [
                    {"text": fix, "command": None, "hosts": ["etcd03"]},
                    {"text": "inv start", "command": "inv start", "hosts": []},
                ],
            }
        ],
    }


@pytest.mark.parametrize(
    ("answers", "show_all", "expected"),
    [
        ([silent()] * 3, False, []),
        ([silent()] * 3, True, ["skewed", "sluggish", "not running"]),
        ([WAITING, WAITING, silent()], False, ["skewed"]),
        ([view("etcd01"), view("etcd02"), silent()], False, ["skewed", "sluggish"]),
    ],
    ids=["outage", "outage with --all", "unexplained outage", "quorum"],
)
def test_doctor_omits_findings_that_distract_from_the_plan(
    run_with, capsys, answers, show_all, expected
):
    findings = [Finding("error", "skewed"), Finding("warning", "sluggish")]
    doctor.DOCTOR_RULES["clock"] = lambda cluster: iter(findings)
    assert fail(doctor.doctor, run_with(*answers), show_all=show_all).procedures
    table = capsys.readouterr().out
    texts = ("skewed", "sluggish", "not running", "inv status")
    assert [text for text in texts if text in table] == expected


@pytest.mark.parametrize(
    ("show_all", "as_json"), [(False, False), (True, False), (False, True)]
)
def test_known_problems_take_one_line_unless_all_is_asked_for(
    run_with, monkeypatch, capsys, show_all, as_json
):
    monkeypatch.setattr(doctor, "DOCTOR_RULES", {"release": doctor.releases.release})
    monkeypatch.setattr(known_bugs, "MINOR_BUGS", {"is slow": {"3.5.0": "3.5.37"}})
    old = [view(name, status=status_of(name, version="3.5.30")) for name in NAMES]
    fail(doctor.doctor, run_with(*old, json=as_json), show_all=show_all)
    shown = capsys.readouterr().out
    (line,) = [line for line in shown.splitlines() if "etcd 3.5.30" in line]
    is_brief = not (show_all or as_json)
    assert ("GHSA-6vch" in line and "is slow" in line) is not is_brief
    assert ("has known problems; 3.5.37 fixes them" in line) is is_brief
    assert ("inv doctor --all" in shown) is is_brief
    assert "inv upgrade 3.5.37" in shown


def test_unreachable_host_does_not_hide_the_advice_for_another_member(run_with, capsys):
    members = view("etcd01").members[::2]
    error = fail(health.health, run_with(view("etcd01", members=members), OLD, AWAY))
    assert error.exit_code == HostError.exit_code
    table, errors = capsys.readouterr()
    assert IN_OLD_CLUSTER in table
    assert "inv " not in table
    assert "inv add-member etcd02" in errors


@pytest.mark.parametrize("is_reachable", [True, False])
def test_terminal_shows_each_long_cause_once(
    run_with, monkeypatch, capsys, is_reachable
):
    etcd_error, ssh_error = 70 * "x", 70 * "y"
    third = view("etcd01") if is_reachable else HostError(ssh_error, host="etcd03")
    monkeypatch.setattr(TerminalInfo, "of", lambda _: TerminalInfo(80))
    fail(health.health, run_with(View(healthy=False, error=etcd_error), OLD, third))
    screen = " ".join("".join(capsys.readouterr()).split())
    assert screen.count(etcd_error) == screen.count(IN_OLD_CLUSTER) == 1
    assert screen.count(ssh_error) == (0 if is_reachable else 1)
