"""Obtain recovery plans and fetch their backups, replanning around damaged files.

Callers plan and execute inside ``Executor.attempt`` in a loop. Each failed attempt adds
to the known damage, so the next plan avoids it. plan_replay.py replays the WAL.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain

from etcdops.errors import (
    DiskFull,
    HostError,
    HostsFailed,
    OpsError,
    Refused,
    UsageError,
    cause,
    reason_lines,
)
from etcdops.formats.etcd.quorum_and_leader import cluster_ids_of
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.host_results import HostResults
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan import planner
from etcdops.recovery.plan.catalog import Catalog, with_hosts
from etcdops.recovery.plan.coverage import NO_DAMAGE, Coverage, Damage
from etcdops.recovery.plan.member_wal import TIMES, WALS
from etcdops.recovery.plan.planner import Plan, PlanRefused
from etcdops.recovery.plan.recovery_target import (
    AtPoint,
    AtTime,
    PointTarget,
    Target,
)
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.last_seen import (
    known_loss,
)
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.archive.wal_archive import ArchiveReader
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import AccessDenied
from etcdops.remote.cluster.query_members import query_members


class PlanFailed(Exception):
    """A plan ran into ``damage`` that the planner did not know about.

    ``errors`` holds the errors for the files that could not be read.
    """

    def __init__(self, damage: Damage, errors: Sequence[OpsError] = ()) -> None:
        self.damage = damage
        self.errors = errors


@dataclass
class Executor:
    """The state of one recovery, including the damage found so far.

    Attributes:
        stored: The catalog of the store alone.
        catalog: The catalog to plan from, which may also cover the hosts.
        named: A snapshot that the user specified, whose history contains the target.
    """

    backups: Backups
    stored: Catalog
    catalog: Catalog
    damage: Damage = NO_DAMAGE
    named: Snapshot | None = None
    _denied: OpsError | None = None  # a permission error that was treated as damage

    @classmethod
    def of_store(cls, backups: Backups, *ids: str) -> Executor:
        """Plan from the store alone. ``ids`` are this cluster's known IDs."""
        catalog = backups.repository.catalog(*ids)
        return cls(backups, catalog, catalog)

    @classmethod
    def with_hosts(cls, backups: Backups, *ids: str) -> Executor:
        """Plan from the store and from every host that responds."""
        if not backups.repository.is_own:
            backups.repository.require_store()
            return cls.of_store(backups, *ids)
        run = backups.run
        run.announce_inspection()
        views = query_members(run, also=(WALS, TIMES, *rollback.PROBES))
        for line in reason_lines(views.errors.values()):
            run.ui.warn(f"cannot use a host's WAL and backups: {line}")
        repository = backups.repository
        stored = repository.catalog(*ids, *cluster_ids_of(views).values())
        on_hosts = list(chain(*backups.on_hosts.values()))
        known = [*on_hosts, *stored.own_backups]
        if missing := rollback.find(repository, views, known):
            run.ui.warn(
                f"{missing.reason.message}; a backup with those writes is used only if"
                " you specify it by name"
            )
        loss = known_loss(run.config)
        catalog = with_hosts(stored, views, on_hosts, loss, run.now(), ids)
        return cls(backups, stored, replace(catalog, unresponsive=list(views.errors)))

    def without_disputed(self) -> Executor:
        """Return an executor that treats the disputed backups as damaged."""
        return replace(self, damage=self.damage | Damage(self.stored.disputed))

    def plan(self, target: Target) -> Plan:
        """Return the best plan that avoids known damage, or raise ``PlanRefused``."""
        if isinstance(target, AtTime):
            self.read_times_around(target)
        if isinstance(target, PointTarget) and target.backup:
            named = self.named or self.backups.find(target.backup)
            target = self._in_named_backup(target, named)
        try:
            return planner.plan(self.catalog, target, self.damage)
        except PlanRefused as why:
            if self.named and isinstance(target, AtPoint):
                return Plan(target.timeline, target.point, no_wal=why)
            if error := self.no_access:
                raise access_denied_refusal(why, error) from None
            raise

    @property
    def no_access(self) -> OpsError | None:
        """The access error, if any, that may be hiding data in the store."""
        return self._denied or self.backups.repository.no_access

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Catch ``PlanFailed`` and record its damage, so that a loop can replan.

        Each failed attempt rules out a backup or the WAL after one, so the loop ends.
        """
        try:
            yield
        except PlanFailed as failed:
            denials = (
                error for error in failed.errors if isinstance(error, AccessDenied)
            )
            self._denied = next(denials, self._denied)
            self._record_damage(failed.damage)

    def _record_damage(self, damage: Damage) -> None:
        if any(gap in self.damage.gaps for gap in damage.gaps):
            raise Refused(damage.gaps[0].why, kind="log-does-not-reach")
        for name, why in damage.files.items():
            self.backups.run.ui.warn(f"{why}; continuing without {name}")
        self.damage |= damage

    def _in_named_backup(self, target: PointTarget, named: Snapshot) -> AtPoint:
        self.named = named
        known = revision_times.from_backup(named.manifest, self.stored.own_backups)
        info = named.info
        point = target.choose(known, info.compact_revision or 1, info.revision)
        id_ = named.manifest.cluster_id if named.manifest else "unknown"
        return AtPoint(self.catalog.timeline(id_), point)

    def read_times_around(self, target: AtTime) -> None:
        """Load the archive's records of which revisions existed around a time."""
        for timeline in self.catalog.timelines.values():
            if timeline.began <= target.time <= timeline.ended:
                self.archive_of(timeline).read_times_around(target.time)

    def archive_of(self, timeline: Timeline) -> ArchiveReader:
        config = self.backups.run.config
        store = self.backups.store
        return ArchiveReader(config, store, timeline.archive, timeline.archived_times)

    def fetch(self, backup: Manifest) -> Snapshot:
        """Fetch and verify a backup, raising ``PlanFailed`` if it is unusable."""
        try:
            return self.backups.find(Backup(backup.name))
        except HostError, UsageError, DiskFull:
            raise  # a different backup would not help, as when the store is down
        except OpsError as error:
            self._refuse_if_pruned(backup)
            damage = Damage({backup.name: str(cause(error))})
            raise PlanFailed(damage, [error]) from None

    def _refuse_if_pruned(self, backup: Manifest) -> None:
        """Raise ``Refused`` if another run has deleted ``backup`` since the listing.

        That run has stored a newer backup, so an older one is no substitute.
        """
        is_listed = backup in self.stored.listing.backups
        if is_listed and backup.document not in self.backups.store.files():
            raise Refused(
                f"another run has just deleted {backup.name} from the store",
                hint="run the same command again",
                kind="store-changed",
            )

    def later(self, plan: Plan) -> Snapshot | None:
        """Return a snapshot taken at or after the end of the plan, if there is one."""
        if plan.later and not self.named:
            return self.fetch(plan.later)
        return self.named or self._snapshot_of_running(plan.timeline)

    def snapshot_after(self, timeline: Timeline, revision: int) -> Snapshot | None:
        """Return a backup at or after ``revision``, or else a live snapshot."""
        while backup := planner.backup_after(Coverage(timeline, self.damage), revision):
            with self.attempt():
                return self.fetch(backup)
        return self._snapshot_of_running(timeline)

    def _snapshot_of_running(self, timeline: Timeline) -> Snapshot | None:
        run = self.backups.run
        taken = self.backups.live_snapshots
        if timeline.running and timeline.id not in taken:
            run.ui.step(
                "Take a snapshot of the running cluster: no backup is recent enough"
            )
            path = self.backups.work / f"running-{timeline.id}.db"
            try:
                manifest = create.snapshot_best_effort(
                    run, HostResults(timeline.running), path
                )
            except (HostError, HostsFailed, DiskFull) as error:
                path.unlink(missing_ok=True)  # the WAL may still reach the target
                run.ui.warn(f"could not take a snapshot: {error.summary}")
                return None
            info = verify_snapshot(path)
            taken[timeline.id] = Snapshot(manifest.name, path, info, manifest)
        return taken.get(timeline.id)

    @cached_property
    def locator(self) -> EtcdLocator:
        """The locator that finds an etcd for replays."""
        return EtcdLocator(self.backups.run, self.backups.work)

    def warn_if_old_timeline(self, plan: Plan) -> None:
        newest = [timeline.id for timeline in self.catalog.followed[:1]]
        if not self.named and plan.timeline.id not in newest:
            self.backups.run.ui.warn(
                f"that point is on timeline {plan.timeline.id}, which is not the"
                " current one: there has been a restore, recovery or deploy in between"
            )


def access_denied_refusal(why: PlanRefused, error: OpsError) -> PlanRefused:
    """Return a refusal that advises fixing the access instead of giving up writes."""
    message = f"{error}; this does not mean that any data is lost"
    refusal = PlanRefused(message, kind=why.kind, hint=error.hint)
    refusal.exit_code = error.exit_code
    return refusal


def history_includes(snapshot: Snapshot, revision: int) -> bool:
    """Return whether ``revision`` is within the snapshot's uncompacted history."""
    return (snapshot.info.compact_revision or 0) <= revision <= snapshot.info.revision
