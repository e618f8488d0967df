"""Collecting changes and their writers from a WAL."""

from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import HEADER, WalEntry
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.recovery_target import END, RecoveryPoint
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.find import open_backups
from etcdops.recovery.repository.wal_reader import WalReader
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history import collect_changes
from tests.support.recordings import snapshots


def written_by_its_own_client(revision: int) -> WalEntry:
    put = message((1, b"/%d" % revision))
    header = message((2, b"client %d" % revision))
    return WalEntry(revision, 1, message((4, put), (HEADER, header)))


def test_each_revision_has_its_writer(tmp_path, monkeypatch):
    run = Run(tmp_path / "config.yaml")
    run.config = snapshots.config(tmp_path)
    revisions = range(2, 12)
    entries = map(written_by_its_own_client, revisions)
    plan = Plan(Timeline("a"), RecoveryPoint(END))
    monkeypatch.setattr(WalReader, "entries_with_pauses", lambda _: entries)
    with open_backups(run) as backups:
        executor = Executor.of_store(backups)
        keys = collect_changes.KeyFilter(b"")
        seen = collect_changes._collect_from_wal(executor, None, 0, keys, plan)
    clients = {group.first: group.writers.pop().client for group in seen.groups.all}
    assert clients == {revision: f"client {revision}" for revision in revisions}
