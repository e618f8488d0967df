"""Executing a plan against a real local store."""

import errno
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import (
    DiskFull,
    HostError,
    HostsFailed,
    OpsError,
    Reason,
    Refused,
    Unreachable,
    exit_code,
)
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.recovery.execution import executor as module
from etcdops.recovery.execution.executor import Executor, PlanFailed, history_includes
from etcdops.recovery.execution.restored_snapshot import latest_in_store
from etcdops.recovery.plan.coverage import Damage, Gap
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.plan.planner import Plan, PlanRefused
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime, RecoveryPoint
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.last_seen import FellBehind
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest, LocalFile
from etcdops.recovery.store.archive.wal_archive import add_segment
from etcdops.recovery.store.local import LocalStore
from tests.stores.made_up_archive import Archive
from tests.support.builders import cluster_state
from tests.support.builders.age_keys import age
from tests.support.builders.host_wals import set_members
from tests.support.builders.probes import asked
from tests.support.builders.wal_archives import (
    HOUR,
    ID,
    THERE,
    at,
    base,
    catalog,
    end_at,
    piece,
    record,
)
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import NOW
from tests.unit.recovery.plan.situations import wal_from


def test_store_outage_does_not_cause_fallback_to_an_older_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = Archive(tmp_path, {"age": age(tmp_path).model_dump()})
    archive.back_up(2)
    newest = archive.back_up(1)
    read = LocalStore.read

    def fail_for_the_newest(store: LocalStore, name: str):
        if name == newest.file:
            raise HostError("no answer within 10 s")
        return read(store, name)

    monkeypatch.setattr(LocalStore, "read", fail_for_the_newest)
    with open_backups(archive.run) as backups, pytest.raises(HostError) as failure:
        latest_in_store(backups, Latest())
    assert exit_code(failure.value) == 4


WHOLE = snapshots.content("3.6.16")  # revision 36
COMPACTED = snapshots.info().compact_revision
RUNNING = {
    "etcd01": cluster_state.view(
        "etcd01", status=cluster_state.status("etcd01", cluster_id=int(ID, 16))
    )
}


@pytest.fixture
def backups(tmp_path: Path) -> Backups:
    (tmp_path / "work").mkdir()
    return Backups(Repository(Archive(tmp_path, {}).run), tmp_path / "work")


def store(backups: Backups, hours_ago: float, *, is_damaged=False, **known):
    source = snapshots.put(backups.work / "source", WHOLE)
    members = snapshots.info().members
    manifest = base(36, hours_ago, data=WHOLE, members=members, **known)
    stored = backups.repository.add(source, manifest, snapshots.no_progress)
    if is_damaged:
        Path(backups.store.where, stored.file).write_bytes(bytes(len(WHOLE)))
    return stored


def test_a_damaged_backup_is_ruled_out(backups: Backups, capsys) -> None:
    whole = store(backups, 3)
    damaged = [store(backups, hours, is_damaged=True) for hours in (1, 2)]
    executor = Executor.of_store(backups)
    for backup in damaged:
        assert executor.plan(Latest()).base == backup
        with executor.attempt():
            executor.fetch(backup)
        why = executor.damage.files[backup.name]
        assert backup.file in why
        assert f"{why}; continuing without {backup.name}" in capsys.readouterr().err
    assert executor.plan(Latest()).base == whole


def test_disputed_backup_is_restored_only_by_name(backups: Backups) -> None:
    disputed = store(backups, 1, disputed=True)
    with pytest.raises(OpsError, match=f"{disputed.name} differs"):
        latest_in_store(backups, Latest())
    assert backups.find(Backup(disputed.name)).manifest == disputed


def test_backup_with_the_same_writes_replaces_a_disputed_one(backups: Backups) -> None:
    confirmed = store(backups, 2)
    store(backups, 1, disputed=True)
    executor = Executor.of_store(backups).without_disputed()
    assert executor.plan(Latest()).base == confirmed


def fail_to_read(monkeypatch: pytest.MonkeyPatch, name: str, number: int) -> None:
    """Make opening ``name`` fail with errno ``number``, even when running as root."""
    open_ = Path.open

    def open_others(path: Path, *args, **kwargs):
        if path.name == name:
            raise OSError(number, os.strerror(number))
        return open_(path, *args, **kwargs)

    monkeypatch.setattr(Path, "open", open_others)
    monkeypatch.setattr(os, "access", lambda path, _: path.name != name)


@pytest.mark.parametrize("part", ["file", "document"])
def test_permission_error_is_not_reported_as_data_loss(backups, monkeypatch, part):
    name = getattr(store(backups, 1), part)
    fail_to_read(monkeypatch, name, errno.EACCES)
    with pytest.raises(PlanRefused) as refusal:
        latest_in_store(backups, Latest())
    why = f"{backups.store.where}/{name}: cannot be read: Permission denied"
    assert refusal.value.message == f"{why}; this does not mean that any data is lost"
    assert refusal.value.hint == "fix that, then run the same command again"
    assert refusal.value.kind in ("stored-log-broken", "no-backup")
    assert (exit_code(refusal.value), refusal.value.alternatives) == (1, ())


def test_permission_error_is_reported_even_if_there_is_damage_too(
    backups, monkeypatch
) -> None:
    store(backups, 2, is_damaged=True)
    fail_to_read(monkeypatch, store(backups, 1).file, errno.EACCES)
    with pytest.raises(PlanRefused, match="Permission denied; this does not mean"):
        latest_in_store(backups, Latest())


def test_equivalent_backup_replaces_an_inaccessible_one(backups, monkeypatch):
    backups.on_available_hosts = HostResults({})
    older = store(backups, 2)
    fail_to_read(monkeypatch, store(backups, 1).file, errno.EACCES)
    assert latest_in_store(backups, Latest()).manifest == older


def test_full_disk_is_not_treated_as_damage(backups, monkeypatch) -> None:
    backup = store(backups, 1)
    fail_to_read(monkeypatch, backup.file, errno.ENOSPC)
    with pytest.raises(DiskFull):
        Executor.of_store(backups).fetch(backup)


def test_unreachable_store_is_reported_as_the_cause_of_a_refusal(
    backups, monkeypatch
) -> None:
    monkeypatch.setattr(LocalStore, "files", Mock(side_effect=HostError("is off")))
    with open_backups(backups.run) as optional:
        with pytest.raises(PlanRefused, match="is off") as refusal:
            Executor.of_store(optional).plan(AtRevision(5))
        with pytest.raises(HostError, match="is off"):
            optional.find(Backup("a-name"))
    assert exit_code(refusal.value) == 4


def test_hitting_the_same_gap_twice_stops_the_retries(backups: Backups) -> None:
    executor = Executor.of_store(backups)
    gap = Damage(gaps=[Gap(ID, end_at(5, 1), "no entry 6")])
    with executor.attempt():
        raise PlanFailed(gap)
    with pytest.raises(Refused, match="no entry 6") as refusal, executor.attempt():
        raise PlanFailed(gap)
    assert refusal.value.kind == "log-does-not-reach"


def test_cluster_id_distinguishes_clusters_with_the_same_name(backups: Backups) -> None:
    store(backups, 1, cluster_id="a")
    ours = base(5, 2, members=at(THERE))
    backups.repository._manifests = [*backups.repository.manifests(), ours]
    assert Executor.of_store(backups, ID).stored.own_backups == [ours]


def test_hosts_are_not_queried_about_another_cluster(backups: Backups) -> None:
    store(backups, 1, cluster_id="a")
    theirs = base(5, 2, members=at(THERE))
    backups.repository._manifests = [*backups.repository.manifests(), theirs]
    backups.repository.is_own = False
    executor = Executor.with_hosts(backups, ID)
    assert executor.backups is backups
    assert executor.catalog.own_backups == [theirs]


@pytest.mark.parametrize("has_manifest", [True, False])
def test_named_snapshot_provides_its_history_without_a_wal(
    backups, has_manifest
) -> None:
    backup = store(backups, 1)
    file = snapshots.put(backups.work / "file.db", WHOLE)
    named = Backup(backup.name) if has_manifest else LocalFile("file.db", file)
    executor = Executor.of_store(backups)
    plan = executor.plan(AtRevision(COMPACTED, named))
    assert plan.timeline.id == (ID if has_manifest else "unknown")
    assert plan.end == RecoveryPoint(COMPACTED)
    assert has_manifest or plan.no_wal.kind == "no-earlier-backup"
    assert executor.later(plan) is executor.named
    for outside in (COMPACTED - 1, 37):
        with pytest.raises(Refused, match="is not in this history"):
            executor.plan(AtRevision(outside, named))


def test_named_backup_uses_times_recorded_in_other_backups(backups: Backups) -> None:
    lines = [f"{NOW - hours * HOUR:%FT%T}Z 35" for hours in (3, 2.99)]
    store(backups, 2, times=lines)
    named = Backup(store(backups, 1).name)
    plan = Executor.of_store(backups).plan(AtTime(NOW - 2.995 * HOUR, named))
    assert plan.end.revision == 35


def test_refusal_propagates_without_a_named_snapshot(backups: Backups) -> None:
    with pytest.raises(PlanRefused):
        Executor.of_store(backups).plan(module.AtPoint(Timeline(ID), RecoveryPoint(5)))


@pytest.mark.parametrize(("hours_ago", "is_read"), [(4, 0), (3, 1), (1, 1), (0, 0)])
def test_the_times_in_the_segments_around_a_time_are_read(
    backups: Backups, hours_ago: int, is_read: int
) -> None:
    store(backups, 3)
    segment = piece(37, 40, 1)
    with backups.repository.writing() as files:
        add_segment(backups.run.config, files, segment)
    executor = Executor.of_store(backups)
    with suppress(Refused):
        executor.plan(AtTime(NOW - hours_ago * HOUR))
    assert executor.catalog.timeline(ID).archived_times == set(segment.times * is_read)


def test_snapshot_after_a_revision_is_the_first_intact_one(backups) -> None:
    store(backups, 3, is_damaged=True)
    whole = store(backups, 2)
    executor = Executor.of_store(backups)
    timeline = executor.catalog.timeline(ID)
    assert executor.snapshot_after(timeline, 36).manifest == whole
    assert executor.snapshot_after(timeline, 37) is None
    plan = Plan(timeline, RecoveryPoint(36), later=whole)
    assert executor.later(plan).manifest == whole


def test_running_cluster_is_snapshotted_only_once(backups, monkeypatch, capsys) -> None:
    manifest = snapshots.manifest()

    def take(run, views, path):
        assert (run, dict(views), path.exists()) == (backups.run, RUNNING, False)
        snapshots.put(path, WHOLE)
        return manifest

    monkeypatch.setattr(module.create, "snapshot_best_effort", take)
    executor = Executor.of_store(backups)
    timeline = Timeline(ID, running=RUNNING)
    snapshot = executor.later(Plan(timeline, RecoveryPoint(5)))
    assert (snapshot.name, snapshot.manifest) == (manifest.name, manifest)
    assert (snapshot.path.parent, snapshot.info.revision) == (backups.work, 36)
    assert executor.snapshot_after(timeline, 5) is snapshot
    said = "==> Take a snapshot of the running cluster: no backup is recent enough\n"
    assert capsys.readouterr().err == said


@pytest.mark.parametrize(
    ("error", "why"),
    [(HostError("a"), "a"), (HostsFailed([HostError("a"), HostError("b")]), "a; b")],
)
def test_plan_continues_if_the_live_snapshot_fails(
    backups, monkeypatch, capsys, error, why
):
    monkeypatch.setattr(module.create, "snapshot_best_effort", Mock(side_effect=error))
    plan = Plan(Timeline(ID, running=RUNNING), RecoveryPoint(5))
    assert Executor.of_store(backups).later(plan) is None
    assert capsys.readouterr().err.endswith(
        f"warning: could not take a snapshot: {why}\n"
    )


def test_the_hosts_add_their_members_and_backups(backups, monkeypatch, capsys) -> None:
    stored = store(backups, 3)
    on_host = base(38, 2)
    lost = base(90, 1)
    backups.on_hosts = HostResults({"etcd01": [on_host, lost]})
    loss = HighWaterMark(int(ID, 16), 90, "", behind_since=NOW, fell_to=40)
    FellBehind(furthest=loss).write(backups.run.config)

    def ask(run, also):
        assert run is backups.run
        away = Unreachable("is off", host="etcd02")
        return HostResults({"etcd01": asked(RUNNING["etcd01"], *also), "etcd02": away})

    def find(repository, views, known):
        assert (repository, [*views]) == (backups.repository, ["etcd01"])
        assert known == [on_host, lost, stored]
        return SimpleNamespace(reason=Reason("writes are missing"))

    monkeypatch.setattr(module, "query_members", ask)
    monkeypatch.setattr(module.rollback, "find", find)
    executor = Executor.with_hosts(backups)
    timeline = executor.catalog.timeline(ID)
    assert (timeline.backups, [*timeline.running]) == ([stored, on_host], ["etcd01"])
    assert timeline.member_times[-1].time == NOW
    assert executor.catalog.unresponsive == ["etcd02"]
    assert executor.stored.timeline(ID).backups == [stored]
    assert (executor.locator.run, executor.locator.work) == (backups.run, backups.work)
    assert capsys.readouterr().err.splitlines()[1:] == [
        "warning: cannot use a host's WAL and backups: etcd02: is off",
        "warning: writes are missing; a backup with those writes is used only if you"
        " specify it by name",
    ]


@pytest.mark.parametrize(
    ("id_", "named", "warns"), [("c2", None, False), (ID, None, True), (ID, 1, False)]
)
def test_restoring_from_an_old_timeline_prints_a_warning(
    backups, capsys, id_, named, warns
) -> None:
    restore = record("c2", "restore", NOW - 2 * HOUR, parent=ID)
    both = catalog([], [base(5, 3), base(9, 1, cluster_id="c2")], [restore])
    executor = Executor(backups, both, both, named=named)
    executor.warn_if_old_timeline(Plan(Timeline(id_), RecoveryPoint(5)))
    warning = (
        f"warning: that point is on timeline {ID}, which is not the current one: there"
        " has been a restore, recovery or deploy in between\n"
    )
    assert capsys.readouterr().err == (warning if warns else "")


def test_snapshot_history_starts_at_its_compaction_revision() -> None:
    snapshot = SimpleNamespace(info=snapshots.info())
    inside = [
        revision for revision in range(40) if history_includes(snapshot, revision)
    ]
    assert inside == [*range(COMPACTED, 37)]


@pytest.mark.parametrize("is_named", [True, False])
def test_a_running_or_named_timeline_is_ours(backups, monkeypatch, is_named) -> None:
    store(backups, 1, cluster_id="a")
    ours = base(5, 2, members=at(THERE))
    backups.repository._manifests = [*backups.repository.manifests(), ours]
    backups.on_hosts = HostResults({})
    set_members(monkeypatch, *([] if is_named else RUNNING.values()))
    executor = Executor.with_hosts(backups, ID if is_named else "")
    assert executor.stored.own_backups == [ours]


def test_uncompacted_history_starts_at_revision_1(backups, monkeypatch) -> None:
    info = replace(snapshots.info(), compact_revision=None)
    monkeypatch.setattr(backups, "find", lambda _: Snapshot("a", Path(), info, None))
    assert Executor.of_store(backups).plan(AtRevision(1, Backup("a"))).end.revision == 1


def test_backup_pruned_during_a_restore_is_not_replaced_by_an_older_one(
    tmp_path: Path,
) -> None:
    archive = Archive(tmp_path, {})
    archive.back_up(30)
    planned = archive.back_up(1)
    with open_backups(archive.run) as backups:
        executor = Executor.of_store(backups)
        archive.back_up(0)
        backups.store.remove(planned)
        with pytest.raises(Refused) as refusal:
            executor.fetch(planned)
    assert refusal.value.kind == "store-changed"


@pytest.mark.parametrize(("ids", "hosts"), [([ID], ["etcd02"]), ([], [])])
def test_timeline_with_only_set_aside_data_is_found_by_its_id(
    backups, monkeypatch, ids: list[str], hosts: list[str]
) -> None:
    wals = [replace(wal, aside="aside-1") for _, wal in wal_from(0)]
    backups.on_hosts = HostResults({})
    stopped = View(healthy=False, status=None)
    set_members(monkeypatch, stopped, replace(stopped, probed={WALS: wals}))
    timeline = Executor.with_hosts(backups, *ids).catalog.timeline(ID)
    assert [host for host, _ in timeline.wals] == hosts


def test_encrypted_archive_is_read_with_the_configured_identity(tmp_path: Path) -> None:
    archive = Archive(tmp_path, {"age": age(tmp_path).model_dump()})
    archive.back_up(2)
    archive.write(1)
    with open_backups(archive.run) as backups:
        executor = Executor.of_store(backups)
        reader = executor.archive_of(executor.catalog.timeline(ID))
        assert [entry.index for entry in reader.entries_from(1)] == [2, 3]
