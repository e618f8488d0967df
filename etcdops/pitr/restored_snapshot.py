"""Makes the snapshot that restore and recover put in place, from a plan."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path

from etcdops import __version__
from etcdops.backup import revision_times
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.manifest import Manifest
from etcdops.backup.revision_times import RevisionTime
from etcdops.backup.stored import Latest
from etcdops.errors import OpsError, Refused
from etcdops.etcd_files.verify import RecordedMember, verify_snapshot
from etcdops.etcd_state import snapshots
from etcdops.etcd_state.snapshots import LEASE_SECONDS
from etcdops.etcd_state.state import State
from etcdops.etcd_state.users import Users
from etcdops.output import count, printable
from etcdops.pitr.executor import UNCONFIRMED, Executor, Replay, has_keys_of
from etcdops.pitr.latest import carry_out_latest, warn_of_doubts
from etcdops.pitr.left_out import backups_passed_over, writes_left_out
from etcdops.pitr.member_wal import FOREVER
from etcdops.pitr.planner import Plan
from etcdops.pitr.recovery_target import EndOfWal, Wanted
from etcdops.pitr.timeline import Timeline
from etcdops.runs import typed_times
from etcdops.runs.run import Run

MOST_TIMES = 5000  # records in a manifest, whose size is limited


def snapshot_at(backups: Backups, target: Wanted) -> Snapshot:
    """All of the cluster as it was at a time or right after a revision."""
    executor = Executor.with_hosts(backups, target.timeline)
    snapshot = executor.carry_out(target, partial(_at_point, executor))
    _show_left_out(executor, snapshot, backups.run.ui.line)
    return snapshot


def without_wal(backups: Backups, snapshot: Snapshot) -> Snapshot:
    """One snapshot without any WAL, after a warning of what that leaves out."""
    _show_left_out(Executor.of_store(backups), snapshot, backups.run.ui.warn)
    return snapshot


def latest_in_store(backups: Backups, target: Latest) -> Snapshot:
    """The cluster after the last write that the store has."""
    run = backups.run
    executor = Executor.of_store(backups, target.timeline)
    snapshot = carry_out_latest(executor, target, partial(_at_end, executor))
    assert snapshot.manifest  # it is from the store
    for why in backups_passed_over(executor.stored, snapshot.manifest):
        run.ui.warn(why)
    warn_of_doubts(run, snapshot.name, snapshot.manifest)
    _show_left_out(executor, snapshot, run.ui.warn)
    return snapshot


def _show_left_out(
    executor: Executor, snapshot: Snapshot, show: Callable[[str], None]
) -> None:
    catalog = executor.stored
    manifest = snapshot.manifest
    id_ = manifest.cluster_id if manifest else "unknown"
    for reason in writes_left_out(
        catalog, id_, snapshot.info.revision, executor.damage
    ):
        show(reason.text)


def _at_end(executor: Executor, plan: Plan) -> Snapshot:
    if not plan.end.is_end and plan.replays:  # a fork, after which nothing is stored
        return _at_point(executor, plan)
    assert plan.base and plan.end.time
    ui = executor.backups.run.ui
    if plan.replays:
        path = executor.backups.work / "end-of-archive.db"
        with executor.replay(plan) as replay:
            replay.go_to(plan.end)
            ui.warn(UNCONFIRMED)
            snapshot = _saved(replay, path, plan.base, plan.end.time)
    else:
        snapshot = executor.fetch(plan.base)
    if plan.end.is_end and plan.end.time > plan.base.taken:
        written = revision_times.time_of(snapshot.info.revision, plan.timeline.times())
        ui.line(
            f"the WAL archive has all writes until about"
            f" {typed_times.show(plan.end.time)};"
            f" the last one was made by {typed_times.show(written or plan.end.time)}"
        )
    return snapshot


def _at_point(executor: Executor, plan: Plan) -> Snapshot:
    """Only the WAL tells the users and leases of that point. Without it they are those
    of a later snapshot, and a warning says so."""
    backups = executor.backups
    run = backups.run
    end = plan.end
    path = backups.work / f"revision-{end.revision}.db"

    def save(state: State) -> int:
        snapshots.save(state, path)
        return state.keys.count()

    later = executor.later(plan)  # first, so that the WAL has all of it
    try:
        keys = executor.read_at_end(plan, later, save)
    except OpsError as why:
        # One of the two is wrong. Only the user can say that it is the WAL.
        differs = isinstance(why, Refused) and why.kind == "data-differs"
        has_keys = later and has_keys_of(later, end.revision)
        if not later or not has_keys or (differs and not executor.named):
            raise
        path.unlink(missing_ok=True)
        keys = _without_wal(executor, end.revision, later, path, why)
    executor.warn_of_old_timeline(plan)
    run.ui.line(f"back to {end.words}")
    if later:
        for change in later_changes(*map(snapshots.users_in, (path, later.path))):
            run.ui.line(f"taken back: {printable(change)}")
    source = later.manifest if later else plan.base or _manifest_of(run, plan.timeline)
    known = plan.timeline.times([plan.later] if plan.later else [])
    taken = end.time or revision_times.time_of(end.revision, known)
    origin = executor.named.name if executor.named else run.config.cluster.name
    name = f"{origin} at revision {end.revision}"
    snapshot = _described(name, path, keys, source, taken)
    # It has a SHA-256 now, but damage in a database without one may have come along.
    raw = later is not None and later.info.raw
    return replace(snapshot, info=replace(snapshot.info, raw=raw))


def _without_wal(
    executor: Executor, revision: int, later: Snapshot, path: Path, why: OpsError
) -> int:
    """Write the keys of a revision with the users and leases of ``later``. Returns how
    many keys."""
    backups = executor.backups
    run = backups.run
    manifest = later.manifest
    is_new = not executor.named and manifest not in backups.everywhere
    # the cluster may drop this history at any time
    if manifest and is_new and not run.dry_run:
        backups.add_rescue(later.path, manifest)
    with snapshots.empty_state(path.parent) as state:
        snapshots.load(state, later.path, revision)
        short_lived = snapshots.add_ended_leases(state)
        snapshots.save(state, path)
        when = typed_times.show(manifest.taken) if manifest else later.name
        run.ui.warn(
            f"only the keys go back; users, roles, passwords and leases are those of"
            f" {when}: {why.message}"
        )
        if short_lived:
            run.ui.warn(
                f"{count(short_lived, 'key')} with a lease that has ended since: etcd"
                f" deletes them {LEASE_SECONDS} s after the restore, unless their"
                " application renews the lease"
            )
        return state.keys.count()


def later_changes(then: Users, later: Users) -> list[str]:
    """What has happened to users and roles in between, such as 'user anna was added'.

    Passwords are not compared: etcd 3.4 hashes each with another salt on each member.
    """
    changes = []
    for kind, old, new in (
        ("user", _roles_by_user(then), _roles_by_user(later)),
        ("role", then.roles, later.roles),
    ):
        for name in sorted({*old, *new}):
            what = (
                "added" if name not in old else "changed" if name in new else "deleted"
            )
            if old.get(name) != new.get(name):
                changes.append(f"{kind} {name.decode(errors='replace')} was {what}")
    return changes


def _roles_by_user(users: Users) -> dict[bytes, set[bytes]]:
    return {name: user.roles for name, user in users.users.items()}


def end_of_wal(executor: Executor, id_: str, survivor: Snapshot | None) -> Snapshot:
    """The cluster after the last write that any host or the store has of a timeline.

    On the way, it is compared with the data of a ``survivor``.
    """
    run = executor.backups.run
    timeline = executor.catalog.timeline(id_)
    known = [one for one in timeline.times(timeline.backups[-1:]) if one.time < FOREVER]
    written = [wal.written for _, wal in timeline.wals]
    written += [record.time for record in known[-1:]]

    def work(plan: Plan) -> Snapshot:
        with executor.replay(plan) as replay:
            for _ in replay.writes(survivor.info.revision if survivor else 0):
                pass
            if not replay.confirm(survivor):
                run.ui.warn(UNCONFIRMED)
            replay.go_to(plan.end)
            _warn_of_lost_writes(run, replay, known)
            source = plan.base or _manifest_of(run, timeline)
            times = revision_times.as_lines(known[-MOST_TIMES:])
            source = source.model_copy(update={"times": times})
            path = executor.backups.work / "end-of-wal.db"
            return _saved(replay, path, source, max(written))

    return executor.carry_out(EndOfWal(timeline), work)


def _warn_of_lost_writes(
    run: Run, replay: Replay, known: Sequence[RevisionTime]
) -> None:
    revision = replay.state.revision
    if trouble := replay.wal.trouble:
        run.ui.warn(f"writes after revision {revision} may be lost: {trouble}")
    if known and known[-1].revision > revision:
        run.ui.warn(
            f"the WAL only leads to revision {revision}, and the cluster had reached"
            f" {known[-1].revision}"
        )


def _saved(replay: Replay, path: Path, source: Manifest, taken: datetime) -> Snapshot:
    """Write the cluster as ``replay`` has it now to ``path``."""
    state = replay.state
    snapshots.save(state, path)
    name = f"{replay.origin} with the WAL up to revision {state.revision}"
    return _described(name, path, state.keys.count(), source, taken)


def _manifest_of(run: Run, timeline: Timeline) -> Manifest:
    """For what only the WAL has given; ``_described`` adds the rest."""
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
        # by their addresses, later runs know it for a backup of this cluster
        members=tuple(
            RecordedMember("0", member.name, (member.for_peers.url(scheme),))
            for member in run.config.members
        ),
        size=0,
        sha256="0" * 64,
        tool_version=__version__,
        stored_size=0,
        stored_sha256="0" * 64,
    )


def rewritten(snapshot: Snapshot, path: Path, keys: int) -> Snapshot:
    """The file ``path``, which was made of ``snapshot``."""
    return _described(snapshot.name, path, keys, snapshot.manifest, None)


def _described(
    name: str, path: Path, keys: int, source: Manifest | None, taken: datetime | None
) -> Snapshot:
    """The new snapshot ``path``, with a manifest if its ``source`` has one."""
    info = verify_snapshot(path)
    manifest = source and source.model_copy(
        update={
            "taken": taken or source.taken,
            "revision": info.revision,
            "compact_revision": info.compact_revision,
            "keys": keys,
            "hash": None,
            "entry": None,
            "compressed": False,
            "encrypted": False,
            **dict.fromkeys(("size", "stored_size"), info.size),
            **dict.fromkeys(("sha256", "stored_sha256"), info.sha256),
        }
    )
    return Snapshot(name, path, info, manifest)
