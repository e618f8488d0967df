"""Notifications from backup --follow, and how upkeep treats the WAL archive."""

import signal
from contextlib import nullcontext, suppress
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import Locked, OpsError, Reason, Unhealthy, UsageError
from etcdops.recovery.store.store import DeletionRefused
from etcdops.remote.runs import notify
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.sync_state import SyncState
from etcdops.remote.ssh.background import in_background
from etcdops.tasks.backup.archiver import follow, notifications
from etcdops.tasks.upkeep.due_jobs import archiver_due, archiving_due
from tests.support.builders import cluster_state
from tests.support.builders.wal_archives import base, file, health
from tests.support.fakes.clock import FakeClock
from tests.support.recordings.snapshots import config
from tests.unit.tasks.upkeep.quiet_cluster import look

SECOND = 1 / 3600


def test_follow_requires_continuous_backup_to_be_enabled(tmp_path: Path) -> None:
    run = Run(tmp_path / "config.yaml")
    run.config = cluster_state.config()
    with pytest.raises(UsageError) as refused:
        follow.follow(run)
    assert refused.value.hint == "`inv config backup.continuous.keep DURATION`"


def test_loop_stops_after_a_signal_whose_exception_was_swallowed(
    tmp_path: Path,
) -> None:
    run = Run(tmp_path / "config.yaml")
    run.config = config(tmp_path, continuous={"keep": "7d"})
    loop = follow.FollowLoop(run, run.config.backup.continuous)
    assert loop._pause(0)
    with suppress(KeyboardInterrupt), run.interrupts:
        signal.raise_signal(signal.SIGTERM)
    with pytest.raises(KeyboardInterrupt):
        loop._pause(0)


@pytest.fixture
def world(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clock: FakeClock
) -> SimpleNamespace:
    """A run's ``notifications``, the sent events ``told``, and the ``command`` mock.

    Requests to notify.url fail while ``failure`` is set.
    """
    world = SimpleNamespace(told=[], failure="", command=Mock(return_value=""))

    def call_url(run, event, text, job):
        world.told.append(event)
        return world.failure

    def finished(work):
        future = in_background(work)
        future.result(30)
        return future

    monkeypatch.setattr(notifications, "in_background", finished)
    monkeypatch.setattr(notifications, "call_url", call_url)
    monkeypatch.setattr(notify, "call_url", call_url)
    monkeypatch.setattr(notify, "run_command", world.command)
    run = Run(tmp_path / "config.yaml")
    run.config = config(tmp_path)
    world.notifications = notifications.Notifications(run, timedelta(seconds=60))
    return world


def test_lasting_failure_is_notified_once(
    world, tmp_path, capsys, clock: FakeClock
) -> None:
    world.notifications.stored("revision 2")
    world.notifications.stored("revision 4")
    for seconds, is_told in ((30, False), (31, True), (300, True)):
        clock.now += seconds
        world.notifications.failed(OpsError("the store is away"))
        assert ("fail" in world.told) is is_told
        assert ArchiverRecord.read(config(tmp_path)).has_lasted is is_told
    world.notifications.stored("revision 6")
    assert world.told == ["success", "fail", "success"]
    assert capsys.readouterr().err.count("the store is away") == 1


def test_alert_is_retried_until_it_is_delivered(world, capsys, clock) -> None:
    for seconds, failure, attempts in (
        (61, "HTTP 503", 1),
        (29, "HTTP 503", 1),
        (1, "HTTP 503", 2),
        (29, "", 2),
        (1, "", 3),
        (300, "", 3),
    ):
        clock.now += seconds
        world.failure = failure
        world.notifications.failed(OpsError("the store is away"))
        assert world.told == ["fail"] * attempts
    assert world.command.call_count == 1
    assert capsys.readouterr().err.count("HTTP 503") == 1


def test_alerts_are_retried_only_while_their_problem_lasts(world, clock) -> None:
    def retries() -> int:
        world.told.clear()
        clock.now += notifications.RETRY_INTERVAL
        world.notifications.stored("revision 2")
        return world.told.count("fail")

    world.failure = "HTTP 503"
    clock.now += 61
    world.notifications.failed(OpsError("the store is away"))
    assert retries() == 0

    for _ in range(2):
        world.notifications.maintenance_finished(OpsError("no"))
    assert retries() == 1
    world.notifications.maintenance_finished(None)
    assert retries() == 0

    world.notifications.synced(SyncState(stale=Reason("it has missed a change")))
    assert retries() == 1
    world.notifications.synced(SyncState())
    assert retries() == 0

    world.notifications.gap("revisions 3 to 9 are missing")
    assert retries() == 1


def test_running_restore_is_not_recorded_as_a_failure(world, tmp_path) -> None:
    world.notifications.stored("revision 2")
    world.notifications.failed(Locked("restore is in progress", kind="locked"))
    assert ArchiverRecord.read(config(tmp_path)).error == ""


@pytest.mark.parametrize(("kind", "told"), [(DeletionRefused, 0), (OpsError, 1)])
def test_failed_maintenance_does_not_suppress_later_failures(
    world, kind, told, clock: FakeClock
) -> None:
    for _ in range(3):
        world.notifications.maintenance_finished(kind("no"))
    assert world.told == ["fail"] * told
    clock.now += 61
    world.notifications.failed(OpsError("the store is away"))
    assert world.told == ["fail"] * (told + 1)


@pytest.mark.parametrize(
    ("seconds_ago", "every", "is_stopped"),
    [
        ((35, 25, 15, 5), "10s", False),
        ((130, 120, 110, 100), "10s", True),
        ((4000, 3000, 2000, 1000), "10s", False),  # archived only by upkeep
        ((80_003, 80_002, 80_001, 80_000), "6h", False),
    ],
)
def test_upkeep_detects_a_stopped_archiver(seconds_ago, every, is_stopped):
    id_ = {"cluster_id": look().cluster_id}
    files = [file(2, 1, seconds * SECOND, **id_) for seconds in seconds_ago]
    state = look(
        {"backup": {"continuous": {"keep": "7d", "every": every}}},
        {"store_health": health(files, [base(1, 30, **id_)])},
    )
    with pytest.raises(Unhealthy) if is_stopped else nullcontext():
        assert not archiver_due(state)


@pytest.mark.parametrize(("behind", "is_due"), [(0, False), (1, True)])
def test_upkeep_archives_entries_missing_from_the_store(
    behind: int, is_due: bool
) -> None:
    quiet = look()
    assert not archiving_due(quiet)
    applied = max(status.applied for status in quiet.statuses.values())
    id_ = {"cluster_id": quiet.cluster_id}
    files = [file(2, applied - behind, 0, **id_)]
    store = health(files, [base(1, 1, **id_)])
    state = look({"backup": {"continuous": {"keep": "7d"}}}, {"store_health": store})
    assert bool(archiving_due(state)) is is_due
