"""Build the snapshot that ``restore`` and ``recover`` install on the hosts.

There is one entry point for each kind of recovery target. Those that replay the WAL
replan until an attempt succeeds or the planner refuses.
"""

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from etcdops import __version__
from etcdops.errors import OpsError
from etcdops.formats.etcd.quota_and_defrag import quota_in_config
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.formats.etcd_state import snapshots
from etcdops.formats.etcd_state.users import Users
from etcdops.output import count, printable
from etcdops.recovery.execution.executor import Executor, history_includes
from etcdops.recovery.execution.latest import (
    explaining_refusals,
    plan_latest,
    warn_about_latest,
)
from etcdops.recovery.execution.plan_replay import PlanReplay
from etcdops.recovery.plan.member_wal import FOREVER
from etcdops.recovery.plan.omitted_writes import (
    CanaryLookup,
    no_canary,
    omitted_write_reasons,
)
from etcdops.recovery.plan.planner import Plan, plan_fork
from etcdops.recovery.plan.recovery_target import END, PointTarget, RecoveryPoint
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.replay.edit import edit_snapshot
from etcdops.recovery.replay.etcd_locator import EtcdFailed
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, SavedData
from etcdops.recovery.replay.replay import WalReplay
from etcdops.recovery.replay.rewind import LEASE_SECONDS, rewind
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.witnesses import ReplayMismatch
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run

MAX_REVISION_TIMES = 5000  # keeps the manifest within its size limit
NEARLY_FULL = 0.8  # as a fraction of the quota


def snapshot_at(
    backups: Backups, target: PointTarget, canary: CanaryLookup = no_canary
) -> Snapshot:
    """Return the cluster's entire state at a time or right after a revision."""
    executor = Executor.with_hosts(backups, target.timeline).without_disputed()
    while True:
        with executor.attempt():
            snapshot = _at_point(executor, executor.plan(target))
            break
    _show_omitted_writes(executor, snapshot, canary, backups.run.ui.line)
    return snapshot


def without_wal(
    backups: Backups, snapshot: Snapshot, canary: CanaryLookup = no_canary
) -> Snapshot:
    """Return ``snapshot`` as is, after warning about the stored writes it omits."""
    _show_omitted_writes(
        Executor.of_store(backups), snapshot, canary, backups.run.ui.warn
    )
    return snapshot


def latest_in_store(
    backups: Backups, target: Latest, canary: CanaryLookup = no_canary
) -> Snapshot:
    """Return the cluster's state after the last write in the store."""
    run = backups.run
    backups.repository.require_store()
    executor = Executor.of_store(backups, target.timeline).without_disputed()
    with explaining_refusals(executor):
        while True:
            with executor.attempt():
                snapshot = _at_end(executor, plan_latest(executor, target))
                break
    assert snapshot.manifest  # it came from the store
    warn_about_latest(executor, snapshot.name, snapshot.manifest, target.timeline)
    _show_omitted_writes(executor, snapshot, canary, run.ui.warn)
    return snapshot


def _show_omitted_writes(
    executor: Executor,
    snapshot: Snapshot,
    canary: CanaryLookup,
    show: Callable[[str], None],
) -> None:
    catalog = executor.stored
    manifest = snapshot.manifest
    id_ = manifest.cluster_id if manifest else "unknown"
    for reason in omitted_write_reasons(
        catalog, id_, snapshot.info.revision, executor.damage, canary
    ):
        show(reason.text)


def _at_end(executor: Executor, plan: Plan) -> Snapshot:
    if not plan.end.is_end and plan.replays:  # a fork with nothing stored after it
        return _at_point(executor, plan)
    assert plan.base and plan.end.time
    if plan.replays:
        saved = _within_quota(executor, PlanReplay(executor, plan).save())
        name = _name_at_end(plan.base.name, saved)
        snapshot = _build_snapshot(name, saved, plan.base, plan.end.time)
    else:
        snapshot = executor.fetch(plan.base)
    if plan.end.is_end and plan.end.time > plan.base.taken:
        written = revision_times.time_of(snapshot.info.revision, plan.timeline.times())
        coverage = (
            "the WAL archive contains all writes up to about"
            f" {time_args.show(plan.end.time)}; the last write was no later than"
            f" {time_args.show(written or plan.end.time)}"
        )
        return replace(snapshot, coverage=coverage)
    return snapshot


def _within_quota(executor: Executor, saved: SavedData) -> SavedData:
    """Return ``saved``, compacted first if it would nearly fill the quota."""
    quota = quota_in_config(executor.backups.run.config.cluster.all_settings)
    if not quota or saved.info.size < NEARLY_FULL * quota:
        return saved
    snapshot = _build_snapshot(saved.path.name, saved, None, None)
    with edit_snapshot(executor.locator, snapshot, saved.release) as editor:
        editor.drop_history()
        return replace(editor.save(saved.path), last_entry=saved.last_entry)


def _at_point(executor: Executor, plan: Plan) -> Snapshot:
    """Return the snapshot for a plan that ends at a specific point.

    Only the WAL can reproduce the users and leases at that point. If it is unusable,
    rewind the keys of a later snapshot instead, and warn that users and leases come
    from that snapshot.
    """
    backups = executor.backups
    run = backups.run
    end = plan.end
    later = executor.later(plan)  # take it first, so that the WAL covers all of it
    try:
        saved = _within_quota(executor, PlanReplay(executor, plan, later).save())
    except EtcdFailed:
        raise
    except OpsError as why:
        # On a mismatch, either the WAL or the snapshot is wrong. Trust the snapshot
        # only if the user specified it.
        differs = isinstance(why, ReplayMismatch)
        has_keys = later and history_includes(later, end.revision)
        if not later or not has_keys or (differs and not executor.named):
            raise
        saved = _rewind_keys(executor, end.revision, later, why)
    executor.warn_if_old_timeline(plan)
    run.ui.line(f"back to {end.description}")
    if later:
        for change in describe_auth_changes(
            *map(snapshots.users_in, (saved.path, later.path))
        ):
            run.ui.line(f"reverted: {printable(change)}")
    source = (
        later.manifest
        if later
        else plan.base or _placeholder_manifest(run, plan.timeline)
    )
    known = plan.timeline.times([plan.later] if plan.later else [])
    taken = end.time or revision_times.time_of(end.revision, known)
    origin = executor.named.name if executor.named else run.config.cluster.name
    # The recorded entry may lie past the plan's revision, so use the saved revision.
    name = f"{origin} at revision {saved.info.revision}"
    snapshot = _build_snapshot(name, saved, source, taken)
    # The result has a SHA-256, but may have inherited damage from a database that had
    # none.
    raw = later is not None and later.info.raw
    return replace(snapshot, info=replace(snapshot.info, raw=raw))


def _rewind_keys(
    executor: Executor, revision: int, later: Snapshot, why: OpsError
) -> SavedData:
    """Return the keys at ``revision`` with the users and leases of ``later``."""
    backups = executor.backups
    run = backups.run
    manifest = later.manifest
    is_new = not executor.named and manifest not in backups.everywhere
    # Store a live snapshot, because the cluster may compact this history at any time.
    if manifest and is_new and not run.dry_run:
        backups.repository.add_rescue(later.path, manifest)
    saved, short_lived = rewind(executor.locator, later, revision)
    when = time_args.show(manifest.taken) if manifest else later.name
    run.ui.warn(
        "only the keys are reverted; users, roles, passwords and leases remain as of"
        f" {when}: {why.message}"
    )
    if short_lived:
        run.ui.warn(
            f"found {count(short_lived, 'key')} whose lease has since expired or been"
            f" revoked: etcd deletes each such key {LEASE_SECONDS} s after the restore,"
            " unless its application renews the lease"
        )
    return _within_quota(executor, saved)


def describe_auth_changes(earlier: Users, later: Users) -> list[str]:
    """List the changes to users and roles, such as 'user anna was added'.

    Passwords are not compared, because etcd 3.4 uses a different salt on each member.
    """
    changes = []
    for kind, old, new in (
        ("user", earlier.users, later.users),
        ("role", earlier.roles, later.roles),
    ):
        for name in sorted({*old, *new}):
            what = (
                "added" if name not in old else "changed" if name in new else "deleted"
            )
            if old.get(name) != new.get(name):
                changes.append(f"{kind} {name.decode(errors='replace')} was {what}")
    return changes


def snapshot_at_fork(executor: Executor, fork: TimelineRecord) -> Snapshot:
    """Return the data with which a restore or recovery started a timeline."""
    while True:
        with executor.attempt():
            return _at_end(executor, plan_fork(executor.stored, fork, executor.damage))


def end_of_wal(
    executor: Executor, timeline: Timeline, base: Snapshot | None, path: Path
) -> tuple[Snapshot, Position, str]:
    """Replay the WALs of all hosts and the store onto ``base``, or an empty cluster.

    Return the result, which is saved in ``path``, its last entry, and why it may be
    missing later writes, or ''.
    """
    known = [
        revision_time
        for revision_time in timeline.times(timeline.backups[-1:])
        if revision_time.time < FOREVER
    ]
    written = [wal.written for _, wal in timeline.wals]
    written += [record.time for record in known[-1:]]
    manifest = base.manifest if base else None
    entry = (base.last_entry or last_entry_in(base.path)) if base else 0
    segments = [file for file in timeline.archive if file.end.entry > entry]
    plan = Plan(timeline, RecoveryPoint(END), manifest, segments)
    replay = PlanReplay(executor, plan, base=base)

    def to_end(wal: WalReplay[EtcdReplayer]) -> tuple[str, SavedData]:
        replay.advance_to_end(wal)
        # Without a recorded hash, the caller compares the result with other copies.
        if wal.mismatch or wal.witnesses.verified.revision >= wal.revision:
            replay.confirm(wal)
        saved = wal.replayer.save(path)
        return _name_at_end(wal.origin, saved), saved

    name, saved = replay.replay_with_etcd(to_end)
    trouble = replay.trouble
    if not trouble and known and known[-1].revision > saved.info.revision:
        trouble = f"the cluster had reached revision {known[-1].revision}"
    source = manifest or _placeholder_manifest(executor.backups.run, timeline)
    times = revision_times.format_records(known[-MAX_REVISION_TIMES:])
    source = source.model_copy(update={"times": times})
    saved = _within_quota(executor, saved)
    snapshot = _build_snapshot(name, saved, source, max(written, default=None))
    return snapshot, replay.position, trouble


def rebuilt_snapshot(
    run: Run, name: str, saved: SavedData, **known: object
) -> Snapshot:
    """Return the snapshot of a data directory, with ``known`` in its manifest."""
    manifest = _placeholder_manifest(run, Timeline("")).model_copy(update=known)
    # The entry is of no use to a later restore, which replays only the store's WAL.
    return _build_snapshot(name, replace(saved, last_entry=0), manifest, None)


def _name_at_end(origin: str, saved: SavedData) -> str:
    return f"{origin} with the WAL up to revision {saved.info.revision}"


def _placeholder_manifest(run: Run, timeline: Timeline) -> Manifest:
    """Return a manifest for data that came only from the WAL.

    ``_build_snapshot`` fills in the revision, sizes and checksums.
    """
    cluster = run.config.cluster
    scheme = "https" if cluster.tls else "http"
    return Manifest(
        cluster=cluster.name,
        cluster_id=timeline.id,
        member=", ".join(sorted({host for host, _ in timeline.wals})) or "the store",
        member_id="",
        etcd_version=cluster.version,
        taken=run.now(),
        revision=0,
        # Later runs use these addresses to recognize a backup of this cluster.
        members=tuple(
            RecordedMember("0", member.name, (member.peer_endpoint.url(scheme),))
            for member in run.config.members
        ),
        size=0,
        sha256="0" * 64,
        tool_version=__version__,
        stored_size=0,
        stored_sha256="0" * 64,
    )


def edited_snapshot(snapshot: Snapshot, saved: SavedData) -> Snapshot:
    """Return the snapshot for ``saved``, which is an edited copy of ``snapshot``."""
    return _build_snapshot(snapshot.name, saved, snapshot.manifest, None)


def _build_snapshot(
    name: str, saved: SavedData, source: Manifest | None, taken: datetime | None
) -> Snapshot:
    """Wrap ``saved`` in a snapshot, with a manifest based on ``source`` if given."""
    info = saved.info
    manifest = source and source.model_copy(
        update={
            "taken": taken or source.taken,
            "etcd_version": saved.release,
            "revision": info.revision,
            "compact_revision": info.compact_revision,
            "keys": saved.keys,
            "hash": None,
            "entry": None,
            "complete": False,
            "compressed": False,
            "encrypted": False,
            **dict.fromkeys(("size", "stored_size"), info.size),
            **dict.fromkeys(("sha256", "stored_sha256"), info.sha256),
        }
    )
    point = info.revision, saved.auth_revision
    return Snapshot(name, saved.path, info, manifest, point, saved.last_entry)
