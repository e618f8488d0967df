"""Makes the snapshot that restore and recover put in place: of an earlier moment, or of
the last writes that the logs have."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from pathlib import Path

from etcdops import __version__
from etcdops.backup import moment
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.latest import warn_of_doubts
from etcdops.backup.manifest import Manifest
from etcdops.backup.stored import Backup, Latest
from etcdops.errors import OpsError, Refused
from etcdops.etcd_files.verify import RecordedMember, verify_snapshot
from etcdops.etcd_state import snapshots
from etcdops.etcd_state.snapshots import LEASE_SECONDS
from etcdops.etcd_state.state import State
from etcdops.etcd_state.users import Users
from etcdops.output import count, printable
from etcdops.past import store_alone
from etcdops.past.histories import History
from etcdops.past.member_logs import FOREVER
from etcdops.past.reach_moment import UNCONFIRMED, Location, find_moment
from etcdops.past.replay import END, Replay, replay_from
from etcdops.past.sources import Sources
from etcdops.past.wanted_moment import Wanted
from etcdops.runs import typed_times
from etcdops.runs.run import Run


def snapshot_at(backups: Backups, wanted: Wanted) -> Snapshot:
    """All of the cluster as it was at a time or right after a revision.

    Only a log tells the users and leases of that moment. Without one they are those of
    a later snapshot, and a warning says so.
    """
    run = backups.run
    location = find_moment(backups, wanted)
    chosen = location.chosen
    run.ui.line(f"back to {chosen.words}")
    path = backups.work / f"revision-{chosen.revision}.db"

    def save(state: State) -> int:
        snapshots.save(state, path)
        return state.keys.count()

    try:
        keys = location.replay(save)
    except OpsError as why:
        # One of the two is wrong. Only the user can say that it is the log.
        differs = isinstance(why, Refused) and why.kind == "data-differs"
        if not location.with_keys or (differs and not location.named):
            raise
        path.unlink(missing_ok=True)
        keys = _without_log(location, location.with_keys, path, why)
    if location.later:
        users = map(snapshots.users_in, (path, location.later.path))
        for change in later_changes(*users):
            run.ui.line(f"taken back: {printable(change)}")
    raw = location.later is not None and location.later.info.raw
    known = location.history.known if location.history else []
    source = location.later.manifest if location.later else None
    if location.history and not source:
        source = _manifest_of(run, location.history)
    taken = chosen.time or moment.time_of(chosen.revision, known)
    origin = location.named.name if location.named else run.config.cluster.name
    name = f"{origin} at revision {chosen.revision}"
    snapshot = _described(name, path, keys, source, taken)
    # It has a SHA-256 now, but damage in a database without one may have come along.
    return replace(snapshot, info=replace(snapshot.info, raw=raw))


def _without_log(location: Location, later: Snapshot, path: Path, why: OpsError) -> int:
    """Write the keys of the moment with the users and leases of ``later``. Returns how
    many keys."""
    backups = location.sources.backups
    run = backups.run
    manifest = later.manifest
    is_new = not location.named and manifest not in backups.everywhere
    # the cluster may drop this history at any time
    if manifest and is_new and not run.dry_run:
        backups.add_rescue(later.path, manifest)
    with snapshots.empty_state(path.parent) as state:
        snapshots.load(state, later.path, location.chosen.revision)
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


def snapshot_of_logs(backups: Backups) -> Snapshot | None:
    """The cluster after the last write that any log on the hosts has, from the newest
    backup on. None if there is no such log, or no backup for it."""
    run = backups.run
    sources = Sources.look(backups)
    history = next(iter(sources.histories), None)
    if not history or not history.logs:
        return None
    written = max(log.written for _, log in history.logs)
    for base in sources.bases(history, [*reversed(history.bases), None]):
        source = (base and base.manifest) or _manifest_of(run, history)
        with replay_from(base, history, backups) as replay:
            _go_to_end(run, replay, sources, history)
            times = moment.as_lines(one for one in history.known if one.time < FOREVER)
            source = source.model_copy(update={"times": times})
            return _saved(replay, backups.work / "end-of-logs.db", source, written)
    return None


def latest_in_store(backups: Backups) -> Snapshot:
    """The cluster at the end of the log that the store has after the latest backup;
    that backup if there is none."""
    base = store_alone.before_old_disks(backups)
    latest = backups.find(Backup(base.name) if base else Latest())
    snapshot = _with_stored_log(backups, latest)
    assert snapshot.manifest
    warn_of_doubts(backups.run, backups.manifests, snapshot.manifest, backups.id_)
    return snapshot


def _with_stored_log(backups: Backups, latest: Snapshot) -> Snapshot:
    run = backups.run
    manifest = latest.manifest
    assert manifest  # it is from the store
    store_alone.warn_of_unused_log(backups, manifest)
    history = store_alone.stored_history(backups, manifest.cluster_id)
    end = history.stored_end
    if not end or not store_alone.is_after(end, manifest):
        return latest
    path = backups.work / "end-of-stored-log.db"
    with replay_from(latest, history, backups) as replay:
        store_alone.go_to_end(replay, end)
        run.ui.line(store_alone.describe_end(history, end, replay.state.revision))
        run.ui.warn(UNCONFIRMED)
        return _saved(replay, path, manifest, end.time)


def _saved(replay: Replay, path: Path, source: Manifest, taken: datetime) -> Snapshot:
    """Write the cluster as ``replay`` has it now to ``path``."""
    state = replay.state
    snapshots.save(state, path)
    name = f"{replay.origin} with the log up to revision {state.revision}"
    return _described(name, path, state.keys.count(), source, taken)


def _go_to_end(run: Run, replay: Replay, sources: Sources, history: History) -> None:
    """Repeat all of the logs, and say what is not certain."""
    rescue = history.first_after(replay.state.revision + 1)
    is_confirmed = False
    if rescue:  # of a survivor
        for _ in replay.writes(rescue.revision):
            pass
        later = sources.snapshot_after(history, rescue.revision)
        is_confirmed = replay.confirm(later)
    replay.go_to(END)
    revision = replay.state.revision
    if trouble := replay.chain.trouble:
        run.ui.warn(f"writes after revision {revision} may be lost: {trouble}")
    last = next(reversed(history.known), None)
    if last and last.revision > revision:
        run.ui.warn(
            f"the logs only lead to revision {revision}, and the cluster had reached"
            f" {last.revision}"
        )
    if not is_confirmed:
        run.ui.warn(UNCONFIRMED)


def _manifest_of(run: Run, history: History) -> Manifest:
    """For what only a log has given; ``_described`` adds the rest."""
    cluster = run.config.cluster
    scheme = "https" if cluster.tls else "http"
    return Manifest(
        cluster=cluster.name,
        cluster_id=history.cluster_id,
        member=", ".join(sorted({host for host, _ in history.logs})) or "the store",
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
