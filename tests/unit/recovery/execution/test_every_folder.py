"""The plan for `latest` does not depend on a project directory's local records."""

import tempfile
from pathlib import Path
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.execution.latest import plan_latest
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.planner import PlanRefused
from etcdops.recovery.plan.recovery_window import stored_window
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.last_seen import (
    FellBehind,
    KnownWindow,
    LastBackup,
    ScrubRecord,
)
from etcdops.recovery.repository.listing import UnsentRecords
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.snapshot_ref import Latest
from tests.support.builders.runs import build_run
from tests.support.builders.wal_archives import record
from tests.support.recordings.snapshots import config
from tests.unit.recovery.plan.model import STEP, World, worlds

STORE = SimpleNamespace(where="store", denied={})


def local_records(world: World, number: int) -> list:
    backup = world.backups[number % len(world.backups)]
    id_ = backup.cluster_id
    unsent = [
        record("ff", "restore", world.now + STEP, parent=id_, fork_revision=2),
        record(id_, "backup", world.now + STEP),
        record("ff", "deploy", world.now + STEP),
    ]
    loss = HighWaterMark(int(id_, 16), backup.revision, "", behind_since=world.now)
    return [
        UnsentRecords(records=(unsent[number % 3],)),
        LastBackup(store=STORE.where, manifest=backup),
        ScrubRecord(store=STORE.where, damaged={backup.name: "is damaged"}),
        KnownWindow(store=STORE.where, spans=stored_window(world.catalog())),
        FellBehind(furthest=loss),
    ]


def latest(world: World, records: list, id_: str = ""):
    with tempfile.TemporaryDirectory() as directory:
        run = build_run(config=config(Path(directory)), now=lambda: world.now)
        for one in records:
            one.write(run.config)
        repository = Repository(run, id_, STORE)
        repository._listing = world.catalog().listing
        executor = Executor.of_store(Backups(repository, Path(directory)))
        try:
            plan = plan_latest(executor, Latest())
        except PlanRefused as why:
            return why.message
        return plan.timeline.id, plan.base, plan.segments, plan.end


@given(worlds, st.integers(0, 30))
def test_local_records_change_no_plan(world, number):
    records = local_records(world, number)
    assert latest(world, records, world.running.id) == latest(world, [])
