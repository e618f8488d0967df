"""Extend a recovery with writes from the store and from damaged members' WALs.

The store is treated as an additional survivor. It is optional: the recovery continues
without it if it cannot be read.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_state.snapshots import users_in
from etcdops.output import count
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.execution.restored_snapshot import end_of_wal
from etcdops.recovery.plan.omitted_writes import omitted_write_reasons
from etcdops.recovery.plan.planner import PlanRefused, describe_timeline
from etcdops.recovery.plan.recovery_target import END, restore_command_for
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.restore.candidates import Candidate
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tolerated import tolerate


def show_stored(executor: Executor, hosts: OldCluster) -> None:
    """Show what the store can contribute, before asking for confirmation."""
    ui = executor.backups.run.ui
    catalog = executor.stored
    id_ = hosts.recorded_id
    if catalog.timeline(id_).bases:
        stored = describe_timeline(catalog.timeline(id_))
        try:
            _require_key(executor, catalog.timeline(id_).bases[-1])
        except UsageError as error:
            ui.warn(
                "writes that exist only in the store will be omitted, because timeline"
                f" {stored} cannot be decrypted: {error}; {error.hint}"
            )
        else:
            ui.line(f"the store is used as an additional survivor: timeline {stored}")
    for reason in omitted_write_reasons(catalog, id_, END, executor.damage):
        ui.warn(reason.text)


def _require_key(executor: Executor, backup: Manifest) -> None:
    config = executor.backups.run.config
    if backup.encrypted:
        AgeKeys(config.backup.age, config.resolve).identities(backup.name)


def recover_without_survivor(backups: Backups) -> Candidate | None:
    """Return the state at the end of the members' WALs.

    Return None if the hosts have no WAL, or if no backup connects to it.
    """
    executor = Executor.with_hosts(backups)
    catalog = executor.catalog
    for timeline in (*catalog.followed, *catalog.timelines.values()):
        if not all(wal.aside for _, wal in timeline.wals):
            with tolerate(PlanRefused):  # a database may still be usable
                return replay_to_end(executor, timeline.id, "the WAL")
            break
    return None


def replay_to_end(
    executor: Executor, id_: str, source: str, survivor: Snapshot | None = None
) -> Candidate:
    """Return the state at the end of timeline ``id_``; see ``end_of_wal``."""
    snapshot, replay = end_of_wal(executor, id_, survivor)
    lost = f"writes after revision {snapshot.info.revision} may be lost"
    return Candidate(
        source,
        snapshot,
        replay.position,
        is_past_wal=not replay.position.term,
        warnings=(f"{lost}: {replay.trouble}",) if replay.trouble else (),
    )


def recover_later_writes(
    backups: Backups, saved: Candidate, damaged: Mapping[str, Position]
) -> Candidate:
    """Return ``saved``, unless the store or a damaged member's WAL has later writes.

    Args:
        saved: The newest data that was read from a single member.
        damaged: The last readable WAL entry of each member that cannot start.
    """
    ui = backups.run.ui
    id_ = saved.cluster_id
    position = saved.position
    revision = saved.snapshot.info.revision
    sources = [f"the WAL of {', '.join(damaged)}"] if damaged else []
    try:
        store = Executor.of_store(backups, id_)
        stored = store.stored.timeline(id_)
        # Compare term and index, as Raft does. A partitioned leader may have more
        # revisions, but they were never committed.
        is_overtaken = _archive_end(store, stored) > saved.last_entry
        if is_overtaken or stored.stored_revision > revision:
            sources.append("the store")
        if (more := stored.stored_revision - revision) > 0:
            ui.line(f"the store has {count(more, 'revision')} more than any survivor")
        if not sources:
            return saved
        has_new_leader = any(end.term > position.term for end in damaged.values())
        may_be_superseded = position.committed < position.index and (
            is_overtaken or has_new_leader
        )
        replayed = replay_to_end(
            Executor.with_hosts(backups, id_),
            id_,
            " or ".join(sources),
            None if may_be_superseded else saved.snapshot,
        )
    except OpsError as error:
        ui.warn(
            f"could not use {' or '.join(sources) or 'the store'}, which may have"
            f" later writes: {error}; to restore from the store later, losing"
            f" all writes made after this recovery: {restore_command_for(Latest(id_))}"
        )
        return saved
    snapshot = replayed.snapshot
    has_all_stored = is_overtaken and snapshot.info.revision >= stored.stored_revision
    is_superseded = may_be_superseded and replayed.position.term > position.term
    is_ahead = _progress(snapshot) > _progress(saved.snapshot)
    # The end of a truncated WAL says nothing, and a database has only committed writes.
    is_behind = saved.is_past_wal and _progress(snapshot) < _progress(saved.snapshot)
    if is_ahead or ((has_all_stored or is_superseded) and not is_behind):
        return replayed
    # Any further entries have changed nothing.
    return replace(
        saved,
        position=max(position, replayed.position),
        warnings=(*saved.warnings, *replayed.warnings),
    )


def _archive_end(executor: Executor, timeline: Timeline) -> tuple[int, int]:
    """Return the term and index of the last archived entry, or zeros if unknown."""
    if timeline.archive_end:
        with tolerate(OpsError):  # the caller can still compare revisions
            entries = executor.archive_of(timeline).entries_from(
                timeline.archive_end.entry
            )
            return max(((entry.term, entry.index) for entry in entries), default=(0, 0))
    return 0, 0


def _progress(snapshot: Snapshot) -> tuple[int, int]:
    """Return the snapshot's key revision and auth revision."""
    return snapshot.info.revision, users_in(snapshot.path).revision
