"""How upkeep handles a locked cluster and failed jobs."""

from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import (
    HostsFailed,
    Locked,
    NeedsAttention,
    OpsError,
    Refused,
    Unhealthy,
    UsageError,
)
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.space.space import STILL_FULL, StillFull
from etcdops.tasks.upkeep import upkeep
from etcdops.tasks.upkeep.due_jobs import Job, UpkeepState
from tests.support.builders.runs import build_run
from tests.support.fakes.clock import FakeClock
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import NOW
from tests.unit.tasks.upkeep.quiet_cluster import look


@pytest.fixture(autouse=True)
def no_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "Repository", Mock())


@pytest.fixture(autouse=True)
def own_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)


def test_upkeep_gives_up_if_another_run_keeps_the_lock(clock: FakeClock) -> None:
    locked = Locked("another run has locked etcd01", kind="locked")
    run = build_run(connect=Mock(side_effect=locked))
    with pytest.raises(Locked) as error:
        upkeep._wait_for_lock(run)
    assert sum(clock.sleeps) == upkeep.LOCK_TIMEOUT + upkeep.POLL_INTERVAL
    assert (run.connect.call_count, error.value.exit_code) == (len(clock.sleeps) + 1, 3)


def test_failure_to_start_sends_a_notification(monkeypatch: pytest.MonkeyPatch) -> None:
    def connect() -> None:
        raise errors.pop()

    told: list[tuple[str, str]] = []
    monkeypatch.setattr(
        upkeep,
        "notify",
        lambda run, event, text: told.append((event, text.partition("\n")[2])),
    )
    run = build_run(connect=connect)
    errors = [
        UsageError("etcd requires a password for root"),
        Refused("config.yaml was changed", kind="config-changed"),
    ]
    for _ in range(2):
        with pytest.raises(OpsError):
            upkeep.upkeep(run)
    assert told == [("fail", "etcd requires a password for root")]


def test_refused_job_is_recorded_as_failed(capsys: pytest.CaptureFixture[str]) -> None:
    def refuse(run: Any, state: UpkeepState) -> None:
        print("some progress")
        raise Refused("the disk is full", hint="free some space", kind="no-space")

    run = build_run(json=True)
    result = upkeep._run_if_due(
        run, Job("defrag", lambda state: "half empty", refuse), look()
    )
    assert result
    assert (result.result, result.exit_code) == ("failed", 5)
    assert result.left == "refused: the disk is full; free some space"
    assert (run.json, capsys.readouterr().out) == (True, "")


def test_os_error_in_a_job_does_not_stop_the_other_jobs() -> None:
    def fail(run: Any, state: UpkeepState) -> None:
        Path("/").read_bytes()

    run = build_run()
    result = upkeep._run_if_due(run, Job("clients", lambda state: "shop", fail), look())
    assert result
    assert (result.result, result.exit_code, "'/'" in result.left) == (
        "failed",
        1,
        True,
    )


def test_os_error_in_a_job_does_not_stop_the_plan(monkeypatch):
    jobs = [
        Job("clients", lambda state: Path("/").read_text(), print),
        Job("backup", lambda state: "there is none yet", print),
    ]
    monkeypatch.setattr(upkeep, "JOBS", jobs)
    lines = []
    upkeep._plan(SimpleNamespace(record_plan=lines.extend), look())
    assert lines == [
        "clients  cannot be done: [Errno 21] Is a directory: '/'",
        "backup  there is none yet",
    ]


@pytest.mark.parametrize(
    ("error", "last_line"),
    [
        (KeyboardInterrupt(), "interrupted"),
        (OpsError("the store is full"), "the store is full"),
    ],
)
def test_notification_reports_why_the_run_ended(
    error: BaseException, last_line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    told: list[str] = []
    monkeypatch.setattr(
        upkeep, "notify", lambda run, event, text="": told.append(f"{event} {text}")
    )
    monkeypatch.setattr(upkeep, "record", lambda *known: None)
    monkeypatch.setattr(UpkeepRecord, "read", lambda config: None)
    monkeypatch.setattr(UpkeepRecord, "write", lambda *known: None)
    run = build_run(now=lambda: NOW)
    with pytest.raises(type(error)), upkeep._recorded(run):
        raise error
    assert [told[0], told[1].partition(" ")[0], told[1].splitlines()[-1]] == [
        "start ",
        "fail",
        last_line,
    ]


@pytest.fixture
def written(monkeypatch: pytest.MonkeyPatch) -> list[UpkeepRecord]:
    """Return a list that collects the upkeep records instead of writing files."""
    records: list[UpkeepRecord] = []
    monkeypatch.setattr(upkeep, "notify", lambda *known: None)
    monkeypatch.setattr(upkeep, "record", lambda *known: None)
    monkeypatch.setattr(UpkeepRecord, "read", lambda config: None)
    monkeypatch.setattr(UpkeepRecord, "write", lambda run, config: records.append(run))
    return records


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_problems_are_printed_once_at_the_end(written, capsys, is_interrupted) -> None:
    errors = {
        "defrag": HostsFailed([OpsError("no answer", host=host) for host in "ab"]),
        "backup": OpsError("the store is full", hint="free some space"),
        "log": OpsError("the store is full", hint="free some space"),
        "scrub": OpsError("could not write", hint="free some space"),
        "drill": NeedsAttention("the key is missing", hint="fetch it"),
    }
    run = build_run(now=lambda: NOW)
    with suppress(KeyboardInterrupt), upkeep._recorded(run) as results:
        for name, error in errors.items():
            job = Job(name, lambda state: "due", Mock(side_effect=error))
            results.append(upkeep._run_if_due(run, job, look()))
        if is_interrupted:
            raise KeyboardInterrupt
    assert capsys.readouterr().err.splitlines() == [
        *(f"==> {name}: due" for name in errors),
        "warning: drill: the key is missing; fetch it",
        "error: defrag: a, b: no answer",
        "error: backup, log: the store is full",
        "error: scrub: could not write; free some space",
    ]
    assert {result.row[-1] for result in results} == {"see below"}


@pytest.mark.parametrize(
    ("why", "result", "reason"),
    [
        ("there is no backup yet", "done", "was due: there is no backup yet"),
        ("", "failed", "see the warning"),
    ],
)
def test_row_does_not_show_a_solved_problem_as_current(why, result, reason) -> None:
    assert upkeep.JobResult("job", why, result, "").row == ("job", result, reason)


def test_failed_space_job_is_recorded_as_attempted(written: list[UpkeepRecord]) -> None:
    run = build_run(now=lambda: NOW)
    with upkeep._recorded(run) as results:
        results += [
            upkeep.JobResult(job, "due", "failed", "no room", 5)
            for job in ("space", "drill")
        ]
    assert written[0].done == {"space": NOW}
    assert set(written[0].failed) == {"space", "drill"}


@pytest.mark.parametrize(
    ("error", "is_full", "is_followed"),
    [
        (StillFull("reworded", hint="now try `inv space`"), True, True),
        (Unhealthy(f"{STILL_FULL}, and inv space does not help"), False, False),
    ],
)
def test_record_does_not_depend_on_the_wording_of_a_failure(
    written: list[UpkeepRecord], error: OpsError, is_full: bool, is_followed: bool
) -> None:
    run = build_run(now=lambda: NOW)
    job = upkeep.Job("space", lambda state: "due", Mock(side_effect=error))
    with upkeep._recorded(run) as results:
        results.append(upkeep._run_if_due(run, job, look()))
    last = UpkeepRecord.model_validate_json(written[0].model_dump_json())
    after_space = last.without_advice(["space"])
    assert last.is_still_full is is_full
    assert (not after_space.failed) is is_followed
    assert not after_space.is_still_full
    assert [*results[0].document] == ["job", "why", "result", "left", "exit_code"]


def test_skipped_space_job_is_not_recorded_as_attempted(
    written: list[UpkeepRecord],
) -> None:
    """Otherwise, the job would never be retried."""

    def full(state: UpkeepState) -> str:
        raise Unhealthy("there is still not enough space")

    run = build_run(now=lambda: NOW)
    with upkeep._recorded(run) as results:
        result = upkeep._run_if_due(
            run, Job("space", full, lambda run, state: None), look()
        )
        assert result
        results.append(result)
    assert written[0].done == {}
    assert written[0].failed == {"space": "error: there is still not enough space"}


def test_dry_run_without_a_cluster_fails_like_a_real_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise, upkeep.schedule would accept a timer whose runs all fail."""
    empty: Any = SimpleNamespace(is_new=True, answers={})
    monkeypatch.setattr(upkeep, "read_state", lambda run: empty)
    run = build_run(dry_run=True)
    with pytest.raises(Unhealthy, match="there is no cluster on these hosts"):
        upkeep.upkeep(run)


@pytest.mark.parametrize(
    ("after_scrub", "expected"),
    [
        ({}, ["defrag", "unlock", "scrub", "prune"]),
        ({"cluster_id": ""}, ["defrag", "unlock", "scrub", "prune"]),
        ({"cluster_id": "c2"}, ["defrag", "unlock", "scrub"]),
        ({"answers": "restoring"}, ["defrag", "unlock", "scrub"]),
    ],
    ids=["undisturbed", "members are down", "after a restore", "during a restore"],
)
def test_store_jobs_run_without_the_lock_and_yield_to_a_restore(
    monkeypatch: pytest.MonkeyPatch, written, after_scrub: dict, expected: list[str]
) -> None:
    events = []

    def job(name: str, why: str = "due") -> Job:
        return Job(name, lambda state: why, lambda run, state: events.append(name))

    def read_state(repository, **_):
        usual = {"cluster_id": "c1", "answers": "", "needs_timeline_choice": False}
        return SimpleNamespace(**usual | (after_scrub if "scrub" in events else {}))

    report = Mock()
    replacements = {
        "CLUSTER_JOBS": [job("defrag")],
        "STORE_JOBS": [job("scrub", upkeep.ROUTINE), job("prune")],
        "read_state": read_state,
        "running_restore": bool,
        "_plan": Mock(),
        "_report": report,
    }
    for name, replacement in replacements.items():
        monkeypatch.setattr(upkeep, name, replacement)
    run = build_run(now=lambda: NOW, connect=Mock())
    run.unlock = lambda: events.append("unlock")
    upkeep.upkeep(run)
    assert events == expected
    reported = [result.job for result in report.call_args.args[-1]]
    assert reported == [name for name in expected if name in ("defrag", "prune")]


def test_only_jobs_that_do_not_change_the_cluster_run_without_the_lock() -> None:
    locked = {job.name for job in upkeep.CLUSTER_JOBS}
    assert {"certificates", "space", "defrag", "old-data"} <= locked
    assert not locked & {"collect", "backup", "log", "scrub", "prune", "drill"}


def test_failed_store_job_is_kept_if_the_next_inspection_fails(monkeypatch) -> None:
    job = Job("backup", lambda state: "due", Mock(side_effect=OpsError("it is full")))
    monkeypatch.setattr(upkeep, "STORE_JOBS", [job])
    monkeypatch.setattr(upkeep, "read_state", Mock(side_effect=KeyboardInterrupt))
    results = []
    with pytest.raises(KeyboardInterrupt):
        upkeep._run_store_jobs(build_run(), look(), results)
    assert [result.left for result in results] == ["error: it is full"]


@pytest.fixture
def local_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setattr(upkeep, "_run_jobs", Mock())
    run = Run(tmp_path / "config.yaml")
    run.config = snapshots.config(tmp_path)
    return run


def test_second_upkeep_runs_only_after_the_first(local_run, clock: FakeClock) -> None:
    with upkeep._one_at_a_time(local_run), pytest.raises(Refused):
        upkeep.upkeep(local_run)
    assert sum(clock.sleeps) == pytest.approx(upkeep.LOCK_TIMEOUT, abs=1)
    upkeep.upkeep(local_run)
    upkeep._run_jobs.assert_called_once()


def test_break_lock_overrides_a_hung_upkeep(local_run: Run) -> None:
    with (
        upkeep._one_at_a_time(local_run),
        local_run.locked_operation("upkeep", break_lock=True),
    ):
        upkeep.upkeep(local_run)
    upkeep._run_jobs.assert_called_once()


def test_upkeep_runs_if_its_lock_cannot_be_created(local_run, tmp_path: Path) -> None:
    (tmp_path / ".etcdops").touch()
    upkeep.upkeep(local_run)
    upkeep._run_jobs.assert_called_once()
