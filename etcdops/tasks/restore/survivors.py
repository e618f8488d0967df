"""Stop members and save their data as snapshots, including everything in their WALs.

A member's own data is never modified. Instead, etcd is started on a copy. If that is
impossible, because of damage or on a learner, the data is read as a ``MemberCopy``.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from etcdops import host_scripts, paths
from etcdops.errors import DiskFull, HostError, HostsFailed, OpsError, raise_local_error
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.runtime import MANAGED_UNIT, Runtime
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.output import Progress
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.take_snapshot import save_stopped_member
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.remote.cluster.query_members import query_member
from etcdops.remote.cluster.settings_rollback import starting
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tasks.restore import host_steps, member_copy, verdict
from etcdops.tasks.restore.candidates import Candidate
from etcdops.tasks.restore.member_copy import SALVAGE_HINT, MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster, unsaved_data_reason
from etcdops.tasks.restore.search import Search

# Sends the WAL files in name order, which is also their sequence order, and reports the
# size of the last one.
READ_WAL_SCRIPT = r"""
find_member
set -- "$member_wal"/*.wal
[ -e "$1" ] || { report last 0 >&2 && exit; } # only its database is left
cd -- "$member_wal" && pack *.wal || exit 1
for file in *.wal; do last=$file; done
report last "$(stat -c %s -- "$last")" >&2
"""


@dataclass(frozen=True)
class Survivors:
    """The data of stopped members.

    Attributes:
        saved: The data on which etcd could start, newest WAL first.
        damaged: The members on whose data it could not.
    """

    saved: Sequence[Candidate]
    damaged: Sequence[MemberCopy] = ()

    @property
    def cluster_id(self) -> str:
        ids = [
            candidate.snapshot.manifest.cluster_id
            for candidate in self.saved
            if candidate.snapshot.manifest
        ]
        return [*ids, *(copy.cluster_id for copy in self.damaged)][0]

    def add_to(self, search: Search) -> None:
        for copy in self.damaged:
            search.add_copy(copy)
        for candidate in reversed(self.saved):
            search.add_saved(candidate)
            if (
                manifest := candidate.snapshot.manifest
            ) and manifest.purpose == "rescue":
                search.rescued[candidate.origin] = manifest.name


def save_newest(run: Run, names: Sequence[str], backups: Backups) -> Candidate:
    """Stop members of a single cluster, and return the newest of their data.

    Its ``warnings`` are all reasons to keep that data on the hosts. Raise
    ``HostsFailed`` if it is known to omit writes.
    """
    survivors = save_stopped(run, names, backups, stores_rescues=False)
    search = Search(backups, survivors.cluster_id, is_isolated=True)
    survivors.add_to(search)
    choice = search.choice_so_far()
    chosen = choice.chosen
    # An intact member has shown where the WAL of a damaged one ends.
    omitted = choice.losses if chosen in survivors.saved else choice.omitted
    if omitted or not chosen:
        name = omitted[0].origin if omitted else names[0]
        copy = search.copies.get(name)
        why = copy.error if copy and copy.error else "its data is damaged"
        raise _unsaved_newest_error(HostError(why, host=name), name)
    warnings = [*verdict.doubts(choice)]
    warnings += [
        f"{chosen.source} differs from {candidate.source}"
        for candidate in choice.rivals
    ]
    for warning in warnings:
        run.ui.warn(warning)
    return replace(chosen, warnings=(*warnings,))


def save_stopped(
    run: Run,
    names: Sequence[str],
    backups: Backups,
    runtime: Runtime = MANAGED_UNIT,
    *,
    stores_rescues: bool = True,
) -> Survivors:
    """Stop members of a single cluster and take a snapshot of each.

    If ``stores_rescues`` is set, the snapshots of intact members are stored as rescue
    backups.
    """
    work = backups.work
    run.ui.step(f"Stop {', '.join(names)} and save the data")
    run.note_dependents(names)
    run.fleet.all(lambda host: host_steps.step(host, "halt", paths.RECOVERY), names)
    with run.ui.transfer("fetch the WAL from") as progress:
        wals = run.fleet.try_all(
            lambda host: _read_wal(host, work / f"{host.name}.wal", progress), names
        )
    raise_local_error(wals.errors.values())
    wals.raise_errors()
    damaged = [name for name in names if wals[name][0].is_damaged]
    intact = [name for name in names if name not in damaged]
    saved: list[Candidate] = []
    for name in sorted(intact, key=lambda name: wals[name][0].position, reverse=True):
        results = run.fleet.try_all(
            lambda host: _save(run, host, work, runtime, *wals[host.name]), [name]
        )
        error = results.errors.get(name)
        if saved and isinstance(error, DiskFull):
            skip_survivor(run, name, error, work)
            continue
        raise_local_error(results.errors.values())
        if not error:
            saved.append(results[name])
            if stores_rescues:
                saved[-1] = replace(
                    saved[-1], snapshot=store_rescue(backups, saved[-1].snapshot)
                )
            continue
        if messages.FORCED_ON_LEARNER in error.message:
            damaged.append(name)
            continue
        # Only the first survivor is known to have everything that the others have.
        if messages.is_damage(error.message):
            damaged.append(name)
        elif not saved:
            raise _unsaved_newest_error(error, name)
        run.ui.warn(str(error))
    return Survivors(saved, member_copy.read_all(run, damaged, work))


def _save(
    run: Run, host: Host, work: Path, runtime: Runtime, log: wal.Wal, log_end: int
) -> Candidate:
    name = host.name
    path = work / f"{name}.db"
    cluster = run.config.cluster
    binary_dir = runtime.bin_dir(cluster.version)
    with run.ui.transfer("fetch from") as progress:
        manifest, is_past_wal = save_stopped_member(
            host, cluster.name, binary_dir, path, log, log_end, progress
        )
    if is_past_wal:
        run.ui.line(
            f"{name}: the last entries are missing from its WAL, but its database has"
            " them"
        )
    position = log.position
    run.ui.line(
        f"{name}: its WAL ends at term {position.term}, index {position.index} (known"
        f" to be committed up to index {position.committed}); revision"
        f" {manifest.revision}"
    )
    snapshot = Snapshot(manifest.name, path, verify_snapshot(path), manifest)
    return Candidate(
        name, snapshot, position, name, name, manifest.revision, is_past_wal
    )


def store_rescue(backups: Backups, snapshot: Snapshot) -> Snapshot:
    """Store ``snapshot`` as a rescue backup, and return it under that backup's name."""
    assert snapshot.manifest
    manifest = backups.repository.add_rescue(snapshot.path, snapshot.manifest)
    return replace(snapshot, name=manifest.name, manifest=manifest)


def store_if_rebuilt(backups: Backups, snapshot: Snapshot) -> None:
    """Store a snapshot that a replay has produced, which no backup has yet."""
    if snapshot.generated_for:
        store_rescue(backups, snapshot)


def _unsaved_newest_error(error: OpsError, name: str) -> HostsFailed:
    return HostsFailed(
        [error],
        hint=(
            f"{name} has the newest data of all survivors, so fix the error; or,"
            f" {SALVAGE_HINT}; or, to continue without its data, remove {name} from"
            " config.yaml, then repeat: `inv recover`; or, to use no survivor and lose"
            " any writes that are not in the store: `inv restore latest --accept-loss`"
        ),
    )


def skip_survivor(run: Run, name: str, error: DiskFull, work: Path) -> None:
    """Skip a survivor that is not the source because the control machine is full."""
    for suffix in ("wal", "db"):
        (work / f"{name}.{suffix}").unlink(missing_ok=True)
    warning = f"could not save the data of {name}: {error.message}"
    run.warn_and_continue(warning, unsaved_data_reason(name))


def _read_wal(host: Host, path: Path, progress: Progress) -> tuple[wal.Wal, int]:
    """Return the WAL of ``host`` and the offset at which it ends in its last file.

    The WAL can be hundreds of megabytes, so it is first copied to ``path``.
    """
    script = partial(host.run, host_scripts.PACK.then(READ_WAL_SCRIPT))
    report = fetch_file(host, script, path, progress)
    with path.open("rb") as stream:
        log = wal.read(stream)
        continues = wal.find_intact_record(stream, log.end + 8) is not None
    end = log.end - path.stat().st_size + int(report["last"])
    path.unlink()
    return replace(log, is_damaged=log.is_damaged or continues or end < 0), end


def restart_survivors(reachable_run: Run, hosts: OldCluster) -> list[OpsError]:
    """Start etcd where it was running before the recovery, and return any errors."""
    names = [
        name
        for name, fact in hosts.facts.items()
        if fact.is_running
        or fact.unit.active == "activating"
        or name in hosts.stopped_by_recover
    ]

    def restart(host: Host) -> bool:
        # The rollback failed on this host, which has already been reported.
        if query_member(host, queries="").restore.swapped:
            return False
        host_steps.step(
            host, "resume" if host.name in names else "undo", paths.RECOVERY
        )
        return True

    reachable_run.reconnect()  # Ctrl-C has closed every connection
    try:
        with starting(reachable_run, hosts.facts, names, has_quorum=False):
            results = reachable_run.fleet.try_all(restart)
    except HostError as rollback:
        reachable_run.ui.warn(str(rollback))
        return [rollback]
    failed = [*results.errors.values()]
    for error in failed:
        reachable_run.ui.warn(
            f"{error}; etcd will not start on that host while /var/lib/etcd/restoring"
            " exists"
        )
    if not failed and all(results.values()) and hosts.survivors:
        reachable_run.ui.line(
            f"{', '.join(hosts.survivors)}: the data is unchanged, and etcd was"
            " restarted where it had been running"
        )
    return failed
