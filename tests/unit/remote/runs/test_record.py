"""Tests for the run record, and for how `inv history` shows it."""

import json
import os
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError, UsageError
from etcdops.remote.runs import record
from etcdops.remote.runs.record import RunRecord
from etcdops.remote.runs.run import Run
from etcdops.tasks.status import history as reader
from etcdops.tasks.status.history import describe, history, past_run, past_runs

HEAD = {
    "at": 1795881890.3,
    "task": "restart",
    "command": "inv restart",
    "who": "alice@laptop",
    "cluster": "prod",
}


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / ".etcdops" / "runs"


@pytest.fixture
def begin(directory: Path) -> Callable[..., RunRecord]:
    def make(run: str = "20261128T160450Z-restart-332a", **head: Any) -> RunRecord:
        return RunRecord(directory, run, lambda: {**HEAD, **head}, pytest.fail)

    return make


def test_record_is_private_and_written_immediately(
    begin: Callable[..., RunRecord], directory: Path
) -> None:
    made = begin()
    made.close(code=0)
    assert not directory.exists(), "a run that did nothing has none"
    made = begin()
    made.write("said", text="==> Look")
    (path,) = directory.iterdir()
    with made.call("etcd01", "etcd"):
        assert [
            json.loads(line)["event"] for line in path.read_text().splitlines()
        ] == ["begin", "said", "call"]
    assert [json.loads(line)["event"] for line in path.read_text().splitlines()][
        3:
    ] == ["done"]
    assert (path.stat().st_mode & 0o777, directory.stat().st_mode & 0o777) == (
        0o600,
        0o700,
    )
    running = past_run(path)
    assert running and running.state == "running" and running.exit is None
    made.close(code=3, error=["refused: no"])
    ended = past_run(path)
    assert ended
    assert vars(ended) | {"seconds": 0} == {
        "run": "20261128T160450Z-restart-332a",
        "task": "restart",
        "command": "inv restart",
        "who": "alice@laptop",
        "cluster": "prod",
        "began": "2026-11-28T16:04:50Z",
        "seconds": 0,
        "exit": 3,
        "state": "ended",
    }


def test_record_of_a_killed_run_is_readable_and_marked(
    begin: Callable[..., RunRecord], directory: Path
) -> None:
    made = begin()
    call = made.call("etcd01", "apply")
    call.__enter__()
    os.close(made._handle or 0)  # as the kernel does on exit
    made._ended = True
    (path,) = directory.iterdir()
    with path.open("a") as file:
        file.write('{"event": "said", "te')  # a truncated line
    killed = past_run(path)
    assert killed and killed.state == "cut short"
    assert [event["event"] for event in reader.events(path)] == ["begin", "call"]


@pytest.mark.parametrize(
    "fault", ["read-only", "full at once", "full later", "a file in its place"]
)
def test_run_continues_if_the_record_cannot_be_written(
    fault: str, directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []
    made = RunRecord(directory, "R", lambda: HEAD, said.append)
    real = os.write
    if fault == "a file in its place":
        directory.parent.write_text("")
    elif fault == "read-only":
        monkeypatch.setattr(
            os,
            "open",
            lambda *args, **kwargs: (_ for _ in ()).throw(
                OSError(30, "Read-only file system")
            ),
        )
    elif fault == "full at once":
        monkeypatch.setattr(
            os,
            "write",
            lambda handle, data: (_ for _ in ()).throw(OSError(28, "No space left")),
        )
    else:
        monkeypatch.setattr(
            os,
            "write",
            lambda handle, data: real(handle, data[: 10 if b"call" in data else None]),
        )
    made.write("said", text="one")
    with made.call("etcd01", "etcd"):
        pass
    made.write("said", text="two")
    made.close(code=0)
    assert len(said) == 1 and said[0].startswith(
        "this run continues, but its record could not be written to "
    )


def test_old_records_are_deleted(
    begin: Callable[..., RunRecord], directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(record, "MAX_RUNS", 3)
    for number in range(6):
        made = begin(f"2026112{number}-x")
        made.write("said", text="")
        made.close(code=0)
    assert [past.run for past in past_runs(directory)] == [
        "20261125-x",
        "20261124-x",
        "20261123-x",
    ]
    monkeypatch.setattr(record, "MAX_TOTAL_BYTES", 1)
    made = begin("20261126-x")
    made.write("said", text="")
    assert [past.run for past in past_runs(directory)] == ["20261126-x"], (
        "its own is never deleted"
    )


def test_large_record_omits_remote_calls(
    begin: Callable[..., RunRecord], directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(record, "MAX_BYTES_WITH_CALLS", 1000)
    made = begin()
    for _ in range(100):
        with made.call("etcd01", "etcd"):
            pass
    made.write("said", text="done")
    made.close(code=0)
    (path,) = directory.iterdir()
    assert path.stat().st_size < 2000
    assert [event["event"] for event in reader.events(path)][-2:] == ["said", "end"]
    assert list(reader.events(path))[-1]["calls"] == 100


def test_files_that_are_not_records_are_ignored(
    begin: Callable[..., RunRecord], directory: Path
) -> None:
    begin().write("said", text="")
    (directory / "x.jsonl").write_text("no json\n")
    (directory / "y.jsonl").write_text('["a list"]\n')
    (directory / "z.jsonl").write_bytes(b"")
    (directory / "notes.txt").write_text("")
    assert len(past_runs(directory)) == 1


def call(n: int, host: str, what: str, s: float = 1.0, **fields: Any) -> dict[str, Any]:
    return {"event": "call", "n": n, "host": host, "what": what, "s": s, **fields}


def done(
    n: int, host: str, rc: int | None = 0, took: float = 0.25, **fields: Any
) -> dict[str, Any]:
    return {
        "event": "done",
        "n": n,
        "host": host,
        "rc": rc,
        "took": took,
        "s": 2.0,
        **fields,
    }


EVENTS = [
    {"event": "begin", "s": 0.0},
    call(1, "etcd01", "lock"),
    call(2, "etcd02", "lock"),
    done(2, "etcd02"),
    done(1, "etcd01", took=0.5),
    {
        "event": "locked",
        "s": 1.5,
        "hosts": ["etcd01", "etcd02"],
        "away": {"etcd03": "no answer"},
    },
    {"event": "saw", "s": 1.6, "host": "etcd01", "digest": "abc"},
    {"event": "decided", "s": 1.7, "lines": ["etcd01  systemctl restart etcd"]},
    {"event": "said", "s": 1.8, "text": "==> Restart etcd01"},
    call(3, "etcd01", "service", 2.0, args="restart 30"),
    done(3, "etcd01", rc=1),
    call(4, "etcd01", "etcd", 3.0),
    done(4, "etcd01"),
    call(5, "etcd01", "etcd", 3.2),
    done(5, "etcd01"),
    call(6, "etcd02", "apply", 4.0),
    done(6, "etcd02", rc=None, error="the connection was lost"),
    call(7, "etcd01", "etcd", 5.0),
]


def test_describe_formats_events_and_merges_similar_calls() -> None:
    assert list(describe(EVENTS, calls=False)) == [
        "     1.0 s  etcd01, etcd02  lock  0.50 s",
        "     1.5 s  lock held on etcd01, etcd02; not on etcd03: no answer",
        "     1.6 s  saw etcd01 as abc",
        "     1.7 s  decided: etcd01  systemctl restart etcd",
        "     1.8 s  ==> Restart etcd01",
        "     2.0 s  etcd01  service restart 30  exit 1 after 0.25 s",
        "     3.0 s  etcd01  etcd  0.25 s, 2 times",
        "     4.0 s  etcd02  apply  no exit code after 0.25 s: the connection was lost",
        "     5.0 s  etcd01  etcd  outcome unknown",
    ]
    assert list(describe(EVENTS, calls=True))[:2] == [
        "     1.0 s  etcd02  lock  exit 0 after 0.25 s",
        "     1.0 s  etcd01  lock  exit 0 after 0.50 s",
    ]


def test_history_finds_a_run_by_a_part_of_its_id(
    begin: Callable[..., RunRecord], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for run, task in (
        ("20261128T1-deploy-aa", "deploy"),
        ("20261128T2-restart-ab", "restart"),
    ):
        made = begin(run, command=f"inv {task}")
        made.write("said", text=f"did {task}")
        made.close(code=0)
    run_ = Run(tmp_path / "config.yaml")
    for which, expected in (
        ("latest", "restart"),
        ("deploy", "deploy"),
        ("aa", "deploy"),
        ("20261128T2", "restart"),
    ):
        history(run_, which, 20, calls=False)
        assert f"did {expected}" in capsys.readouterr().out
    with pytest.raises(UsageError, match="no recorded run matches nobody"):
        history(run_, "nobody", 20, calls=False)
    with pytest.raises(
        UsageError, match="2026 matches 20261128T2-restart-ab, 20261128T1-deploy-aa"
    ):
        history(run_, "2026", 20, calls=False)
    history(run_, "", 1, calls=False)
    seen = capsys.readouterr()
    assert "20261128T2-restart-ab" in seen.out and "20261128T1" not in seen.out
    assert seen.err.splitlines() == [
        "    to see who has written or deleted keys: inv snapshot.changes",
        "warning: older runs not shown: 1; use --limit=0 to show all",
    ]
    json_ = Run(tmp_path / "config.yaml", json=True)
    history(json_, "", 0, calls=False)
    assert [run["command"] for run in json.loads(capsys.readouterr().out)] == [
        "inv restart",
        "inv deploy",
    ]
    history(json_, "latest", 0, calls=False)
    assert [
        event["event"] for event in json.loads(capsys.readouterr().out)["events"]
    ] == ["begin", "said", "end"]


def test_history_reports_when_there_are_no_records(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history(Run(tmp_path / "config.yaml"), "", 20, calls=False)
    assert (
        capsys.readouterr().out == f"no runs are recorded in {tmp_path}/.etcdops/runs\n"
    )
    with pytest.raises(UsageError):
        history(Run(tmp_path / "config.yaml"), "latest", 20, calls=False)


def test_record_has_the_output_and_the_error(tmp_path: Path) -> None:
    """The record also contains the plan and the exit code."""
    run = Run(tmp_path / "config.yaml", command="inv gen-ca")
    with pytest.raises(OpsError), run.locked_operation("gen-ca"):
        run.ui.line("made")
        run.record_plan(["here  make ca.pem"])
        raise OpsError("broken", hint="mend it")
    (path,) = (tmp_path / ".etcdops" / "runs").iterdir()
    first, *rest = reader.events(path)
    assert first["command"] == "inv gen-ca" and first["cluster"] == "?"
    assert [
        {key: event[key] for key in event if key not in {"s", "calls"}}
        for event in rest
    ] == [
        {"event": "said", "text": "    made"},
        {"event": "decided", "lines": ["here  make ca.pem"]},
        {"event": "end", "code": 1, "error": ["error: broken; mend it"]},
    ]


@pytest.mark.parametrize(("limit", "kept"), [(30, "abc"), (29, "bc"), (1, "c")])
def test_oldest_records_beyond_the_total_size_are_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: int, kept: str
) -> None:
    monkeypatch.setattr(record, "MAX_TOTAL_BYTES", limit)
    for name in ("a.jsonl", "b.jsonl", "c.jsonl", "0.txt"):
        (tmp_path / name).write_bytes(bytes(10))
    (tmp_path / "0.jsonl").symlink_to("deleted by another run")
    record.delete_old_records(tmp_path)
    left = sorted(path.stem for path in tmp_path.iterdir() if path.exists())
    assert left == ["0", *kept]


def test_history_since_a_time_ignores_the_limit(
    begin: Callable[..., RunRecord], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for hour in range(3):
        made = begin(f"20261128T{hour}-restart-aa")
        made.write("said", text="done")
        made.close(code=0)
    since = datetime.fromtimestamp(0, UTC)
    history(Run(tmp_path / "config.yaml", json=True), "", 2, since, calls=False)
    assert len(json.loads(capsys.readouterr().out)) == 3
