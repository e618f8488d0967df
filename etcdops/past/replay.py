"""Goes back further than etcd's history does, with an older backup and a member's log.

Kubernetes has etcd drop its history every five minutes. But each member keeps a log of
all requests for much longer. A temporary etcd on the host of a member restores the last
backup before the wanted moment, and repeats what the log has since then. It leaves out
the compactions. So its snapshot has the whole history since that backup, and is used
like any other.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from pathlib import Path

from etcdops import programs
from etcdops.atomic_file import read_chunks
from etcdops.backup import create, moment, temporary_certificates
from etcdops.backup.fetch_file import fetch_file
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.manifest import Manifest
from etcdops.backup.stored import Backup
from etcdops.backup.take_snapshot import fetch, manifest_of
from etcdops.cluster import compare_data
from etcdops.cluster.ask_members import ask_members
from etcdops.cluster.compare_data import MemberData
from etcdops.errors import HostError, OpsError, Refused, Unhealthy, raise_local
from etcdops.etcd.cluster_health import different_clusters
from etcdops.etcd.quorum_and_leader import (
    Views,
    cluster_id_of,
    leader_last,
    statuses_of,
)
from etcdops.etcd_files.cut_at_revision import cut
from etcdops.etcd_files.log_entries import last_entry_in, read_entries
from etcdops.etcd_files.replay_log import write_log
from etcdops.etcd_files.verify import verify_snapshot
from etcdops.past.wanted_moment import Wanted
from etcdops.runs.run import Run
from etcdops.ssh import Host

START_TIMEOUT = 1800  # seconds for the temporary etcd to repeat it
DROPPED = "etcd has dropped the history of that moment"
OTHERS = "inv snapshot.list shows the backups; inv restore NAME uses one as it is"


def with_history(backups: Backups, wanted: Wanted, snapshot: Snapshot) -> Snapshot:
    """``snapshot`` if its history goes back to the ``wanted`` moment, else one of the
    running cluster that does.

    Backups that the members have made themselves count, too. ``Refused`` if none is
    from before the moment, or if no member's log goes back to it.
    """
    run = backups.run
    known = moment.recorded(snapshot.manifest, backups.own)
    if not wanted.is_before(snapshot.info.compact_revision, known):
        return snapshot
    views = ask_members(run)
    running = statuses_of(views)
    if not running or different_clusters(views):
        raise Refused(
            f"{DROPPED}, and no cluster runs whose log has it",
            hint=OTHERS,
            kind="no-log",
        )
    cluster_id = cluster_id_of(views)
    times = create.recorded_times(run, cluster_id, ["times.compacted", "times"])
    known = moment.recorded_by_members(times)
    if wanted.is_before(0, known):  # before all records of the members
        return snapshot  # what is known of its own times says more
    newest = max(status.revision for status in running.values())
    revision, _ = wanted.choose(known, 1, newest)
    backup = _last_backup_before(backups, revision, cluster_id)
    _refuse_different_data(run, views)
    failed: list[OpsError] = []
    # the leader has more to do than the others
    for name in leader_last(running, views):
        run.ui.step(f"Repeat what {name} has in its log since {backup.name}")
        answers = run.fleet.try_all(
            lambda host: _repeat_log(
                host, run.config.cluster.name, backup, times, backups.work
            ),
            [name],
        )
        raise_local(answers.errors.values())
        if answers:
            return answers[name]
        failed += answers.errors.values()
    reasons = "; ".join(map(str, failed))
    raise Refused(
        f"{DROPPED}, and no log leads there from {backup.name}: {reasons}",
        hint=OTHERS,
        kind="log-does-not-reach",
    )


def _refuse_different_data(run: Run, views: Views) -> None:
    """The result is compared with one member only, so all must hold the same."""
    try:
        compare_data.check_same(run, views)
    except Unhealthy as error:
        raise Refused(
            f"{DROPPED}, and {error.message}",
            hint="inv check-data",
            kind="data-differs",
        ) from None


def last_before(revision: int, backups: Iterable[Manifest]) -> Manifest | None:
    """The last of the ``backups`` that has nothing from after ``revision``.

    No rescue: it may be the result of a replay, whose log had other numbers.
    """
    before = [
        backup
        for backup in backups
        if backup.revision <= revision and backup.purpose == "backup"
    ]
    return max(before, key=moment.by_revision, default=None)


def _last_backup_before(backups: Backups, revision: int, cluster_id: str) -> Snapshot:
    """The backup to begin with, from the store or from the host that has made it."""
    everywhere = chain(backups.own, *backups.on_hosts.values())
    of_cluster = [backup for backup in everywhere if backup.cluster_id == cluster_id]
    last = last_before(revision, of_cluster)
    if not last:
        raise Refused(
            f"{DROPPED}, and no backup is from before it",
            hint=OTHERS,
            kind="no-earlier-backup",
        )
    return backups.find(Backup(last.name))


def _repeat_log(
    host: Host, cluster: str, backup: Snapshot, times: Sequence[str], work: Path
) -> Snapshot:
    """Let a temporary etcd on ``host`` repeat what the log of its member has since
    ``backup``.

    Returns a snapshot of the cluster as it was when the log was copied. ``times``: what
    the members have recorded. ``HostError`` if the log does not go back to the backup,
    or leads to other data than the member has: the log of another member may do.
    """
    log = work / f"{host.name}.log"
    new_log = work / f"{host.name}.new"
    repeated = work / f"{host.name}.all"
    first = last_entry_in(backup.path) + 1
    report = fetch_file(
        host, partial(host.run_with_credentials, programs.SEND_WAL, str(first)), log
    )
    member = compare_data.from_fields(report)
    revision = member.revision or 0
    try:
        with log.open("rb") as stream:
            applied = int(report["applied"])
            last = write_log(read_entries(stream), first, applied, new_log)
    except Refused as error:
        raise HostError(error.message, host=host.name, hint=error.hint) from None
    log.unlink()
    sizes = (backup.info.size, new_log.stat().st_size)
    compared = (member.revision, _compacted_to(member))
    script = partial(
        host.run,
        programs.REPLAY,
        *map(str, (START_TIMEOUT, *sizes, last, *compared)),
        stdin=chain(
            (temporary_certificates.certificates(),),
            read_chunks(backup.path),
            read_chunks(new_log),
        ),
    )
    said, info = fetch(host, script, repeated)
    new_log.unlink()
    if info.revision < revision:
        raise HostError(
            f"its log only leads to revision {info.revision}, and it is at {revision}",
            host=host.name,
        )
    repeated_hash = compare_data.from_fields(said).hash
    if member.hash is None or repeated_hash != member.hash:
        raise HostError(
            f"its log leads to other data than it has at revision {member.revision}:"
            f" hash {repeated_hash}, not {member.hash}; inv check-data",
            host=host.name,
        )
    # The temporary etcd has ended leases since, which the cluster may not have done.
    path = work / f"{host.name}.db"
    cut(repeated, path, revision)
    repeated.unlink()
    info = verify_snapshot(path)
    manifest = manifest_of(host, cluster, report, info, MemberData())
    more = {"purpose": "rescue", "times": moment.completed(manifest, times)}
    manifest = manifest.model_copy(update=more)
    return Snapshot(manifest.name, path, info, manifest)


def _compacted_to(member: MemberData) -> int:
    """The revision to which a member is compacted; 0 if it never was.

    If that is its newest one, etcd says -1.
    """
    compacted = member.compact_revision or 0
    return (member.revision or 0) if compacted < 0 else compacted
