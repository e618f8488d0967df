"""Detect that the cluster has lost writes by reverting to older data.

This happens, for example, when the hosts are rolled back to last night's VM snapshots.

A cluster's revision never decreases, so writes have been lost if it is below a
*high-water mark*: a revision found in a backup, recorded on a host, or stored by a
member that is not serving. A restore is never treated as a rollback, because it starts
a new cluster with a different ID. Neither is a minority that has skipped writes,
because the other members still serve them.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter

from etcdops import host_scripts
from etcdops.errors import HostError, OpsError, Reason
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views, has_quorum, statuses_of
from etcdops.formats.etcd.revision_gaps import minimum_revision, minority_behind
from etcdops.host_results import HostResults
from etcdops.output.markup import TaskHint
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.repository.last_seen import FellBehind, LastBackup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.snapshots.take_snapshot import DATABASE_SIZE
from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.remote.cluster.compare_data import DIFFERS_HINT
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report, optional_time
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host, TimeoutPolicy, timeout_for_size
from etcdops.tolerated import tolerate

# Timeouts for reading the database of a member that is not running, in seconds. The
# first is for a routine check. The second applies before the data is set aside, and is
# extended for large databases.
QUICK_SECONDS = 5
READ_SECONDS = 100


@dataclass(frozen=True)
class ClusterRollback:
    """A cluster that is at ``revision`` but had previously reached ``furthest``."""

    revision: int
    furthest: HighWaterMark
    command: str  # a hint with the command that recovers the most writes, or ''
    # The serving members that are ahead, if they are the only evidence. They may have
    # applied writes twice, in which case the majority has lost nothing.
    only_on: tuple[str, ...] = ()

    @property
    def reason(self) -> Reason:
        if self.only_on:
            verb = "holds" if len(self.only_on) == 1 else "hold"
            return Reason(
                f"{', '.join(self.only_on)} {verb} different data from the majority"
                f" (revision {self.furthest.revision} instead of {self.revision})",
                f"{DIFFERS_HINT}; if the majority was rolled back and writes are"
                f" missing, {self.command}",
            )
        before = f"{self.furthest.revision} ({self.furthest.source})"
        description = (
            f"the cluster is at revision {self.revision}, but had previously reached"
            f" {before}"
        )
        if since := self.furthest.behind_since:
            description = (
                f"the cluster had reached revision {before}, but was at a lower"
                f" revision on {since:%F %H:%M} UTC"
            )
        return Reason(
            "writes are missing because the cluster has reverted to older data, for"
            f" example after a VM snapshot rollback: {description}",
            self.command
            or TaskHint.of(
                "look for a backup from before the rollback", "inv snapshot.list"
            ),
        )


def _restore_hint(source: str) -> TaskHint:
    label = "to restore them and discard all writes since the rollback"
    return TaskHint.of(label, f"inv restore {source}")


def mark_from_backup(backup: Manifest) -> HighWaterMark:
    return HighWaterMark(
        int(backup.cluster_id or "0", 16),
        backup.revision,
        f"backup {backup.name}",
        command=_restore_hint(backup.name),
        taken=backup.taken,
    )


def _scheduled(views: Mapping[str, View]) -> list[Manifest]:
    """Return the newest scheduled backup on each host."""
    schedules = filter(None, map(SCHEDULE.of, views.values()))
    return [schedule.newest for schedule in schedules if schedule.newest]


def _parse_record(report: Report) -> HighWaterMark | None:
    """Parse a host's record of the highest revision that it has seen.

    The format is 'CLUSTER_ID REVISION', optionally followed by the time at which the
    cluster was first seen below that revision.
    """
    cluster, revision, since, *_ = [*report.get("reached", "").split(), "", "", ""]
    if not (cluster.isdigit() and revision.isdigit()):
        return None
    return HighWaterMark(int(cluster), int(revision), "", optional_time(since))


RECORD = Probe(_parse_record, host_scripts.HIGHEST_REVISION)
PROBES = (SCHEDULE, RECORD)  # the probes that ``find`` needs in its views


def marks_from_records(views: Mapping[str, View]) -> list[HighWaterMark]:
    """Return the highest revision that each host has recorded for the cluster."""
    return [
        replace(record, source=f"record of {name}")
        for name, view in views.items()
        if (record := RECORD.of(view))
    ]


def _mark_from_data(name: str, cluster_id: int, revision: int) -> HighWaterMark:
    return HighWaterMark(
        cluster_id,
        revision,
        f"data of {name}",
        command=_restore_hint(f"--from-member={name}"),
    )


def members_ahead(views: Mapping[str, View]) -> dict[str, HighWaterMark]:
    """Return the members whose revision is too high for their position in the log.

    Such a member has writes that another is missing (see revision_gaps.py). This can
    happen because a member with newer data rejoins, without discarding that data, once
    the other members' logs have grown as long as its own.
    """
    statuses = statuses_of(views)
    return {
        name: _mark_from_data(name, status.cluster_id, status.revision)
        for name, status in statuses.items()
        if any(
            other.revision < minimum_revision(other, status)
            for other in statuses.values()
        )
    }


def compare(
    views: Mapping[str, View],
    reached: Sequence[HighWaterMark],
    own: Iterable[Manifest] = (),
) -> ClusterRollback | None:
    """Return the rollback that the high-water marks in ``reached`` reveal, if any.

    Return None if there is no quorum, because the unavailable members may still have
    the writes. ``own`` lists this cluster's backups under any of its IDs.
    """
    ahead = members_ahead(views)
    now: dict[int, int] = {}
    for name, view in views.items():
        if view.has_quorum and view.status and name not in ahead:
            id_ = view.status.cluster_id
            now[id_] = max(view.status.revision, now.get(id_, 0))
    behind = [
        mark
        for mark in reached
        if mark.cluster_id in now
        and (mark.behind_since or mark.revision > now[mark.cluster_id])
    ]
    if not behind:
        return None
    furthest = max(behind, key=attrgetter("revision"))
    revision = now[furthest.cluster_id]
    furthest = replace(furthest, fell_to=max(mark.fell_to for mark in behind))

    def has_missing_writes(mark: HighWaterMark) -> bool:
        if mark.taken and furthest.covers_lost_writes(mark.taken, mark.revision):
            return True
        return mark.revision > revision or mark.revision == furthest.revision

    useful = [
        mark
        for mark in reached
        if mark.command
        and mark.cluster_id == furthest.cluster_id
        and has_missing_writes(mark)
    ]
    newest = max(
        useful, key=lambda mark: (mark.revision, bool(mark.taken)), default=None
    )
    # Look for a newer backup, unless the best source is a member's data, which is newer
    # than any backup.
    if not newest or newest.taken:
        newest = _newer_backup_with_other_id(newest or furthest, own) or newest
    return ClusterRollback(revision, furthest, newest.command if newest else "")


def _newer_backup_with_other_id(
    best: HighWaterMark, own: Iterable[Manifest]
) -> HighWaterMark | None:
    """Return the newest backup with a different cluster ID, if newer than ``best``.

    A restore gives the cluster a new ID, but the cluster reverts to its old ID if the
    old data is put back or a kubeadm pod starts with an empty data directory. If
    ``best`` has no timestamp, compare revisions instead, since a restore bumps the
    revision.
    """
    later = [
        backup
        for backup in own
        if mark_from_backup(backup).cluster_id != best.cluster_id
        and (
            backup.taken > best.taken if best.taken else backup.revision > best.revision
        )
    ]
    return mark_from_backup(max(later, key=by_age)) if later else None


def find(
    repository: Repository,
    views: Views,
    backups: Sequence[Manifest] = (),
    read: Mapping[str, HighWaterMark | None] = {},
) -> ClusterRollback | None:
    """Check the cluster against all known high-water marks, and record any rollback.

    The marks come from ``backups``, the last backup taken from this machine, each
    host's newest scheduled backup and recorded revision, the data of members that are
    ahead or not serving, and any rollback detected by an earlier run.

    Args:
        views: The members' views, which must include ``PROBES``.
        backups: Known backups. If empty, the store is listed, but only when writes
            appear to be missing.
        read: Results already obtained from ``read_data_marks``.
    """
    run = repository.run
    last = LastBackup.read(run.config)
    seen = FellBehind.read(run.config)
    known = [*backups, *([last.manifest] if last else []), *_scheduled(views)]
    intact = views.without(minority_behind(views))
    ahead = members_ahead(intact)
    reached = [
        *marks_from_records(intact),
        *ahead.values(),
        *filter(None, read.values()),
        *_unresponsive_member_marks(run, views, read),
        *([seen.furthest] if seen else []),
    ]
    if not compare(intact, [*map(mark_from_backup, known), *reached]):
        return None
    # The views may simply be older than a mark, so query the members twice more. The
    # first of these queries acts as a barrier: a member that passes its health check
    # has applied all earlier writes.
    query_members(run, list(views))
    if not backups:
        with tolerate(OpsError):  # report the rollback even if the store is down
            known += repository.manifests()
    reached = [*map(mark_from_backup, known), *reached]
    own = [
        backup
        for backup in known
        if (backup.cluster, backup.purpose) == (run.config.cluster.name, "backup")
        and backup.addresses & run.config.peer_hosts
    ]
    current = query_members(run, list(intact))
    missing = compare(current, reached, own)
    claims = [
        *ahead.values(),
        *marks_from_records({name: views[name] for name in ahead}),
    ]
    if missing and not compare(
        current, [mark for mark in reached if mark not in claims]
    ):
        return replace(missing, only_on=tuple(ahead))
    if missing and not (seen and seen.furthest.revision == missing.furthest.revision):
        _remember(run, missing)
    return missing


def _remember(run: Run, missing: ClusterRollback) -> None:
    # Do not store the command, because its backup may be deleted later.
    furthest = replace(missing.furthest, command="")
    if not furthest.behind_since:
        furthest = replace(furthest, behind_since=run.now(), fell_to=missing.revision)
    FellBehind(furthest=furthest).try_write(run.config)


def _unresponsive_member_marks(
    run: Run, views: Views, read: Collection[str]
) -> list[HighWaterMark]:
    names = [name for name, view in views.items() if not (view.status or name in read)]
    if not names or not has_quorum(views):
        return []
    return [*filter(None, read_data_marks(run, names, QUICK_SECONDS).values())]


def read_data_marks(
    run: Run, names: Sequence[str], seconds: int = 0
) -> HostResults[HighWaterMark | None]:
    """Call ``read_data_mark`` for these members, and warn about each failure."""
    answers = run.fleet.try_all(lambda host: read_data_mark(host, seconds), names)
    for error in answers.errors.values():
        run.ui.warn(
            f"{error}, so it is unknown whether this member has the only copy of some"
            " writes"
        )
    return answers


def read_data_mark(host: Host, seconds: int = 0) -> HighWaterMark | None:
    """Return the revision of the member's data, whether or not it is serving.

    Return None if the host has no data that etcd can read. Raise ``HostError`` after a
    timeout of ``seconds``, which by default depends on the size of the database.
    """
    if not seconds:
        seconds = READ_SECONDS + timeout_for_size(int(host.run(DATABASE_SIZE).stdout))
    done = host.run_with_credentials(
        host_scripts.DATA_REVISION, str(seconds), timeout=TimeoutPolicy(seconds)
    )
    values = Report(done.stdout)
    if not values.get("revision") and done.seconds >= seconds:
        raise HostError(
            f"reading its database timed out after {seconds} s", host=host.name
        )
    try:
        # Metrics may use exponent notation, such as 1.2e+06.
        revision = int(float(values["revision"]))
        return _mark_from_data(host.name, int(values["cluster"], 16), revision)
    except KeyError, ValueError:
        return None
