"""Tests for when Ctrl-C stops a run, and for the resulting message."""

import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.host_results import HostResults
from etcdops.remote.runs.interrupts import Interrupted, Interrupts
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import from_member, interrupted, old_cluster, swap_data
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import (
    NAMES,
    cut_short,
    serving,
    three,
    with_restores,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet


@pytest.fixture
def interrupts(capfd: pytest.CaptureFixture[str]) -> Iterator[Interrupts]:
    # A test that catches KeyboardInterrupt swallows it, so it is raised again on exit.
    with suppress(KeyboardInterrupt), Interrupts() as made:
        yield made


def ctrl_c(number: int = signal.SIGINT) -> None:
    os.kill(os.getpid(), number)


def test_ctrl_c_stops_immediately_before_the_plan_is_recorded(
    interrupts: Interrupts,
) -> None:
    with pytest.raises(KeyboardInterrupt) as caught:
        ctrl_c()
    assert interrupts.explain(caught.value, "inv deploy") == (
        "interrupted",
        "run the same command again to continue",
    )


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_ctrl_c_in_a_finalizer_still_interrupts_the_run() -> None:
    class Garbage:
        def __del__(self) -> None:
            ctrl_c()

    with pytest.raises(KeyboardInterrupt), Interrupts():
        Garbage()


def test_cleanup_after_ctrl_c_finishes_and_reports_its_error() -> None:
    def task() -> None:
        with Interrupts() as interrupts:
            try:
                ctrl_c()
            finally:
                interrupts.raise_if_swallowed()
                raise OpsError("could not delete the temporary file")

    with pytest.raises((OpsError, KeyboardInterrupt), match="could not delete"):
        task()


def test_run_continues_after_a_block_that_ctrl_c_is_meant_to_end(interrupts) -> None:
    with interrupts.until_interrupted():
        ctrl_c()
        pytest.fail("the block did not end")
    try:
        interrupts.raise_if_swallowed()
    except KeyboardInterrupt:
        pytest.fail("the run was stopped")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_first_ctrl_c_waits_for_a_safe_point(
    interrupts: Interrupts, number: int, capfd: pytest.CaptureFixture[str]
) -> None:
    interrupts.planned = interrupts.has_touched_hosts = True
    interrupts.stop_if_interrupted()
    ctrl_c(number)
    assert (
        capfd.readouterr().err
        == "\nstopping at the next safe point; press Ctrl-C again to stop immediately\n"
    )
    interrupts.progress = "etcd02 restarted, etcd03, etcd01 not yet"
    with interrupts.defer():
        interrupts.stop_if_interrupted()
        with interrupts.defer():
            interrupts.stop_if_interrupted()
        interrupts.stop_if_interrupted()
    with pytest.raises(Interrupted) as caught:
        interrupts.stop_if_interrupted()
    interrupts.stop_if_interrupted()  # does not raise again, so an undo can run
    assert interrupts.explain(caught.value, "inv restart") == (
        "interrupted: etcd02 restarted, etcd03, etcd01 not yet",
        "continue with: `inv restart`",
    )


def test_wait_during_a_member_restart_can_allow_interrupts(
    interrupts: Interrupts,
) -> None:
    interrupts.planned = interrupts.has_touched_hosts = True
    with pytest.raises(Interrupted) as caught:
        for name in interrupts.one_by_one(["etcd01", "etcd02"], "rebooted"):
            with interrupts.allow(f"{name} is still booting"):
                if name == "etcd02":
                    ctrl_c()
                interrupts.stop_if_interrupted()
    message, _ = interrupts.explain(caught.value, "inv reboot")
    assert message == (
        "interrupted: etcd01 rebooted, etcd02 not yet; etcd02 is still booting"
    )


def test_ctrl_c_is_deferred_again_after_an_interruptible_wait(
    interrupts: Interrupts,
) -> None:
    interrupts.planned = True
    with interrupts.defer():
        with interrupts.allow("etcd01 is still booting"):
            ctrl_c()
        interrupts.stop_if_interrupted()
    assert interrupts.progress == ""


def test_second_ctrl_c_stops_immediately(interrupts: Interrupts) -> None:
    interrupts.planned = interrupts.has_touched_hosts = True
    with interrupts.defer(), pytest.raises(KeyboardInterrupt) as caught:
        ctrl_c()
        ctrl_c()
    assert interrupts.explain(caught.value, "") == (
        "interrupted in the middle of a step",
        (
            "commands that are still running on a host will finish there; run the"
            " same command again"
        ),
    )


def test_undo_completes_after_the_second_ctrl_c(interrupts: Interrupts) -> None:
    interrupts.planned = interrupts.has_touched_hosts = True
    with pytest.raises(KeyboardInterrupt):
        ctrl_c()
        ctrl_c()
    interrupts.stop_if_interrupted()
    with interrupts.rolling_back("the old data was being put back"):
        interrupts.stop_if_interrupted()


@pytest.mark.parametrize("planned", [True, False])
def test_undo_after_an_error_is_not_stopped_by_the_first_ctrl_c(
    interrupts: Interrupts, planned: bool
) -> None:
    interrupts.planned = interrupts.has_touched_hosts = planned
    with interrupts.rolling_back("the old data was being put back"):
        ctrl_c()
        interrupts.stop_if_interrupted()
    assert interrupts.progress == ""


def test_second_ctrl_c_stops_an_undo_and_says_so(interrupts: Interrupts) -> None:
    interrupts.planned = interrupts.has_touched_hosts = True
    with (
        pytest.raises(KeyboardInterrupt) as caught,
        interrupts.rolling_back("the old data was being put back"),
    ):
        ctrl_c()
        ctrl_c()
    assert interrupts.explain(caught.value, "inv restore latest") == (
        "interrupted in the middle of a step: the old data was being put back",
        (
            "commands that are still running on a host will finish there; continue"
            " with: `inv restore latest`"
        ),
    )


def test_ctrl_c_stops_a_prompt_immediately(interrupts: Interrupts) -> None:
    interrupts.planned = True
    with pytest.raises(KeyboardInterrupt) as caught, interrupts.prompting():
        ctrl_c()
    assert interrupts.explain(caught.value, "inv deploy") == (
        "interrupted",
        "no host was changed",
    )


def test_no_prompt_is_shown_after_ctrl_c(interrupts: Interrupts) -> None:
    interrupts.planned = True
    ctrl_c()
    with pytest.raises(Interrupted), interrupts.prompting():
        pytest.fail("asked")


def test_earlier_signal_handlers_are_restored() -> None:
    before = [
        signal.getsignal(number)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    ]
    with Interrupts():
        assert signal.getsignal(signal.SIGINT) not in before
    assert [
        signal.getsignal(number)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    ] == before


def test_ignored_signals_stay_ignored() -> None:
    """For example, nohup ignores SIGHUP."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with Interrupts() as interrupts:
            interrupts.planned = True
            ctrl_c(signal.SIGHUP)
            ctrl_c(signal.SIGHUP)
            interrupts.stop_if_interrupted()
        assert signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, before)


ID = "20261128T160450Z-0badcafe"
TEXT = (
    "cluster: {name: c, version: 3.6.16}\nmembers: [{name: etcd01, address:"
    " 192.0.2.11}]\n"
)


@pytest.fixture
def undo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """A run for ``interrupted.undo`` that does not contact any host."""
    run = Run(tmp_path / "config.yaml", yes=True, command="inv restore-undo")
    run.path.write_text(TEXT)
    old = OldCluster(
        with_restores(
            three(cut_short), {NAMES[0]: RestoreState(swapped=(ID,), blocked_by=ID)}
        )
    )
    monkeypatch.setattr(old_cluster, "read", lambda run: old)
    return run


@pytest.mark.parametrize("presses", [1, 2])
@pytest.mark.usefixtures("no_dependents")
def test_restore_undo_starts_the_members_despite_one_ctrl_c(
    undo: Run, monkeypatch: pytest.MonkeyPatch, presses: int
) -> None:
    done = []

    def put_back(run: Run, id_: str) -> HostResults[None]:
        assert run.operation
        done.append(f"{id_} back")
        run.interrupts.has_touched_hosts = True
        for _ in range(presses):
            ctrl_c()
        return HostResults(dict.fromkeys(NAMES))

    def start(run: Run, old: object, names: list[str]) -> None:
        assert run.operation
        run.operation.stop_if_interrupted()
        done.append("started")

    monkeypatch.setattr(swap_data, "roll_back_data", put_back)
    monkeypatch.setattr(swap_data, "start_old_members", start)
    undo._fleet = PresetFleet(three(cut_short))
    if presses == 1:
        with undo.locked_operation("restore-undo"):
            interrupted.undo(undo)
        assert done == [f"{ID} back", "started"]
    else:
        with (
            pytest.raises(KeyboardInterrupt) as caught,
            undo.locked_operation("restore-undo"),
        ):
            interrupted.undo(undo)
        assert "if the data is already back, start the members" in str(
            undo.explain_interrupt(caught.value)
        )


def test_restore_undo_names_members_that_are_still_stopped(
    undo: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        old_cluster,
        "read",
        lambda run: OldCluster(
            with_restores(three(cut_short), dict.fromkeys(NAMES, RestoreState()))
        ),
    )
    with pytest.raises(Refused) as caught:
        interrupted.undo(undo)
    assert (
        caught.value.hint == f"etcd is not running on {', '.join(NAMES)}: `inv start`"
    )


def test_restore_restarts_a_member_that_it_stopped_despite_ctrl_c(
    interrupts: Interrupts, monkeypatch: pytest.MonkeyPatch
) -> None:
    restarted = []

    def save(*_):
        ctrl_c()
        return Mock()

    def restart(*_):
        with suppress(Interrupted):
            interrupts.stop_if_interrupted()  # as before every round of commands
            restarted.append("etcd02")

    monkeypatch.setattr(from_member, "save_stopped", save)
    monkeypatch.setattr(from_member, "_compare_with_others", Mock())
    monkeypatch.setattr(from_member, "restart_survivors", restart)
    interrupts.planned = True
    backups = Mock(run=build_run(interrupts=interrupts))
    old = Mock(statuses={}, facts=three(serving))
    from_member.snapshot_member(backups, old, "etcd02", Mock())
    assert restarted == ["etcd02"]
