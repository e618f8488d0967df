"""Who is told what of backup --follow, and what upkeep does about the stored log."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import timedelta
from pathlib import Path

import pytest

from etcdops.errors import OpsError, Unhealthy, UsageError
from etcdops.pitr.archiver import follow
from etcdops.pitr.archiver.follow import Notices
from etcdops.runs.run import Run
from etcdops.upkeep.due_jobs import archiver_due, log_due
from tests.unit import build
from tests.unit.stored_log import base, file, health
from tests.unit.upkeep.quiet_cluster import look

SECOND = 1 / 3600


def test_it_has_to_be_turned_on(tmp_path: Path) -> None:
    run = Run(tmp_path / "config.yaml")
    run.config = build.config()
    with pytest.raises(UsageError) as refused:
        follow.follow(run)
    assert refused.value.hint == "inv config backup.continuous.keep 7d"


def test_a_failure_is_told_once_when_it_has_lasted(
    tmp_path, monkeypatch, capsys
) -> None:
    told = []
    now = [100.0]
    monkeypatch.setattr(follow, "in_background", lambda work: work())
    monkeypatch.setattr(
        follow, "notify", lambda _, event, text, job: told.append(event)
    )
    monkeypatch.setattr(follow.time, "monotonic", lambda: now[0])
    run = Run(tmp_path / "config.yaml")
    run.config = look({"notify": {"url": "https://example.net/{job}"}}).config
    notices = Notices(run, timedelta(seconds=60))
    notices.stored(file(1, 2, 0), None)
    notices.stored(file(3, 4, 0), None)
    for seconds, is_told in ((30, False), (31, True), (300, True)):
        now[0] += seconds
        notices.failed(OpsError("the store is away"))
        assert ("fail" in told) is is_told
    notices.stored(file(5, 6, 0), None)
    assert told == ["success", "fail", "success"]
    assert capsys.readouterr().err.count("the store is away") == 1


@pytest.mark.parametrize(
    ("seconds_ago", "every", "is_stopped"),
    [
        ((35, 25, 15, 5), "10s", False),
        ((130, 120, 110, 100), "10s", True),
        ((4000, 3000, 2000, 1000), "10s", False),  # only upkeep has stored it
        ((80_003, 80_002, 80_001, 80_000), "6h", False),
    ],
)
def test_upkeep_finds_a_follower_that_has_stopped(seconds_ago, every, is_stopped):
    id_ = {"cluster_id": look().cluster_id}
    files = [file(2, 1, seconds * SECOND, **id_) for seconds in seconds_ago]
    state = look(
        {"backup": {"continuous": {"keep": "7d", "every": every}}},
        {"store_health": health(files, [base(1, 30, **id_)])},
    )
    with pytest.raises(Unhealthy) if is_stopped else nullcontext():
        assert not archiver_due(state)


@pytest.mark.parametrize(("behind", "is_due"), [(0, False), (1, True)])
def test_upkeep_stores_what_the_store_lacks(behind: int, is_due: bool) -> None:
    quiet = look()
    assert not log_due(quiet)
    applied = max(status.applied for status in quiet.statuses.values())
    id_ = {"cluster_id": quiet.cluster_id}
    files = [file(2, applied - behind, 0, **id_)]
    store = health(files, [base(1, 1, **id_)])
    state = look({"backup": {"continuous": {"keep": "7d"}}}, {"store_health": store})
    assert bool(log_due(state)) is is_due
