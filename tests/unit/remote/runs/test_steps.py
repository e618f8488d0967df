"""Tests that a dry run prints the same steps that a real run executes."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import Refused
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, within

RESTARTS = [ClientImpact.RESTARTS]
LINES = ["here  make ca.pem", "etcd01  restart", "etcd02  restart"]


def plan(done: list[str]) -> list[Step]:
    @contextmanager
    def canary() -> Iterator[None]:
        done.append("canary")
        yield
        done.append("report")

    restarts = [
        Step.on(["etcd01", "etcd02"], "restart", lambda: done.append("restarted")),
        Step([], lambda: done.append("checked")),
    ]
    return [
        Step(["here  make ca.pem"], lambda: done.append("made")),
        Step.on([], "start", lambda: done.append("started")),
        within(canary(), restarts),
    ]


def run_with(done: list[str], **options: bool) -> Run:
    return Run(
        Path("config.yaml"),
        listener=SimpleNamespace(announce=lambda run, effects: done.append("warned")),
        **options,
    )


@pytest.mark.parametrize("restarts", [False, True])
def test_dry_run_prints_the_steps_without_executing_them(
    capsys: pytest.CaptureFixture[str], restarts: bool
) -> None:
    done: list[str] = []
    run = run_with(done, dry_run=True)
    assert (
        execute_plan(run, plan(done), pytest.fail, effects=RESTARTS * restarts) is None
    )
    assert capsys.readouterr().out.splitlines() == LINES
    assert done == ["warned"] * restarts


def test_json_dry_run_prints_a_single_document(
    capsys: pytest.CaptureFixture[str],
) -> None:
    run = run_with([], dry_run=True, json=True)
    execute_plan(run, plan([]), document={"stage": "trust"}, effects=())
    assert json.loads(capsys.readouterr().out) == {"stage": "trust", "plan": LINES}


def test_run_warns_confirms_and_then_executes_the_steps_in_order() -> None:
    """A step that applies to no host is skipped."""
    done: list[str] = []
    execute_plan(
        run_with(done), plan(done), lambda: done.append("asked"), effects=RESTARTS
    )
    assert done == [
        *("warned", "asked"),
        *("made", "canary", "restarted", "checked", "report"),
    ]


def test_no_step_is_executed_if_the_operator_declines() -> None:
    def say_no() -> None:
        raise Refused("not confirmed", kind="not-confirmed")

    done: list[str] = []
    with pytest.raises(Refused):
        execute_plan(run_with(done), plan(done), say_no, effects=())
    assert done == []
