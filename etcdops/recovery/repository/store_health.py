"""Assess the store for status, doctor and upkeep.

The assessment covers how much data would be lost if all hosts failed now, and any
problems with the backups, the WAL archive or the choice of timeline.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any

from etcdops.config.settings import ContinuousSection
from etcdops.errors import Reason
from etcdops.output import format_duration
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.planner import (
    Plan,
    PlanRefused,
    describe_timeline,
    plan,
)
from etcdops.recovery.plan.recovery_window import Span, stored_window
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.retention import backup_due_reason
from etcdops.recovery.repository.unreadable_files import (
    in_cold_storage,
    undecryptable_backups,
    unreadable_reasons,
)
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.archive.file_names import WalPosition, is_stopped
from etcdops.recovery.store.manifest import CLOCK_SKEW
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.time_args import show

FOLLOW_HINT = (
    "to archive the WAL, or to see why that fails: `inv backup --follow`; to install"
    " or restart the archiver's service: `inv upkeep.schedule`"
)
NEW_TIMELINE_HINT = "to continue with the running cluster: `inv backup --new-timeline`"
REPAIR_HINT = (
    "old files are not deleted until you replace the file with an intact copy or"
    " delete it from the store; then `inv upkeep`"
)


def max_archive_lag(settings: ContinuousSection) -> timedelta:
    """Return how far the WAL archive may lag before that is reported as a problem."""
    return 3 * settings.every + timedelta(seconds=30)


def lost_writes_reason(end: WalPosition, member: str) -> Reason:
    return Reason(
        f"the cluster has lost writes that are in the store, up to {end.record}: VM"
        " snapshots may have been rolled back; WAL archiving has stopped",
        "to restore those writes, discarding all writes since the rollback:"
        f" `inv restore latest`; to continue without them:"
        f" `inv restore --from-member={member} --accept-loss`",
    )


def unchosen_reason(catalog: Catalog, id_: str) -> Reason:
    """Explain that a cluster is not backed up because its timeline is not chosen."""
    history = catalog.history
    was_replaced = any(record.cluster_id == id_ for record in history.switches)
    state = "was replaced but is running again" if was_replaced else "is new"
    stored = " or ".join(
        describe_timeline(catalog.timeline(chosen_id)) for chosen_id in history.chosen
    )
    kept = f"timeline {stored}" if stored else "the timeline of an unreadable backup"
    hint = (
        "to restore the stored data, replacing all data in the running cluster:"
        f" `inv restore latest`; {NEW_TIMELINE_HINT}"
    )
    if was_replaced and (others := catalog.chosen_elsewhere(catalog.addresses_of(id_))):
        state = "was replaced"
        kept += f", which was restored at {' or '.join(others.values())}"
        hint = (
            f"if that was a rehearsal, {NEW_TIMELINE_HINT}; if clients now use the"
            " restored cluster, stop this one: `inv stop`"
        )
    return Reason(
        f"this cluster {state} (timeline {id_}), so it is not backed up: the store"
        f" follows {kept}",
        hint,
    )


@dataclass(frozen=True)
class StoreHealth:
    """The state of the store at the time ``now``.

    Attributes:
        catalog: The catalog of the store, without any data from the hosts.
        damage: The files that are damaged or unreadable on this machine.
        running: The timeline of each member that responded, by member name.
        shortfall: A warning if files that this machine saw in the store are missing.
        last_try: The last attempt of the archiver on this machine.
    """

    catalog: Catalog
    damage: Damage
    running: Mapping[str, str]
    now: datetime
    shortfall: Reason | None = None
    last_try: ArchiverRecord | None = None

    @property
    def avoided(self) -> Damage:
        """The files that a restore does not use unless the operator names them."""
        return self.damage | Damage(self.catalog.disputed)

    @cached_property
    def latest(self) -> Plan | PlanRefused:
        """The plan for `inv restore latest`, or the reason it would be refused."""
        try:
            return plan(self.catalog, Latest(), self.avoided)
        except PlanRefused as refusal:
            return refusal

    @property
    def recovery_time(self) -> datetime | None:
        """The time up to which the store has all writes, or None if there is none."""
        return self.latest.end.time if isinstance(self.latest, Plan) else None

    @cached_property
    def backup_due_reason(self) -> str:
        id_ = self.timeline.id if self.timeline else ""
        return backup_due_reason(self.catalog, self.damage, id_)

    @cached_property
    def window(self) -> list[Span]:
        return stored_window(self.catalog, self.avoided)

    @property
    def timeline(self) -> Timeline | None:
        """The timeline being backed up, or None if only unchosen ones are running."""
        history = self.catalog.history
        ids = [*self.running.values()] or history.chosen[-1:] or [""]
        return next(map(self.catalog.timeline, filter(history.accepts, ids)), None)

    @property
    def switched_at(self) -> datetime | None:
        """The time of the last timeline switch, which is usually due to a restore."""
        switches = self.catalog.history.switches
        return switches[-1].began if switches else None

    @property
    def archiver_failure(self) -> ArchiverRecord | None:
        """The archiver's last attempt, if it failed on the current timeline."""
        last = self.last_try
        if not last or not last.error:
            return None
        return None if self.switched_at and last.ended < self.switched_at else last

    @property
    def cost(self) -> str:
        """The line in ``inv status`` that shows what losing all hosts would cost."""
        start = "if all hosts were lost now"
        latest = self.latest
        if self.catalog.listing.is_missing:
            where = self.catalog.listing.where
            return (
                f"{start}, there would be no backup to restore: {where} does not exist"
            )
        is_empty = not self.catalog.history.has_data
        if isinstance(latest, PlanRefused) and latest.kind == "no-backup" and is_empty:
            return f"{start}, all data would be lost: the store has no backup"
        if isinstance(latest, PlanRefused) or not latest.end.time:
            return f"{start}, restore latest would be refused"
        age = format_duration(max(self.now - latest.end.time, timedelta()))
        return (
            f"{start}, the last {age} of writes would be lost: the store has revision"
            f" {latest.end.revision} from {show(latest.end.time)}"
        )

    @property
    def document(self) -> dict[str, Any] | None:
        """The recovery point for --json output, or None if there is none."""
        latest = self.latest
        if isinstance(latest, PlanRefused) or not latest.end.time:
            return None
        return {
            "timeline": latest.timeline.id,
            "revision": latest.end.revision,
            "time": latest.end.time.isoformat(),
            "age_s": max(int((self.now - latest.end.time).total_seconds()), 0),
        }

    def reasons(self, settings: ContinuousSection | None) -> Iterator[Reason]:
        """Yield every problem that needs the operator's attention."""
        yield from self.timeline_reasons()
        if settings and self.timeline:
            archive_problems = [*self.archive_reasons(settings, self.timeline)]
            yield from self._archiver_reasons(settings, archive_problems)
            yield from archive_problems
        yield from self.settings_reasons()
        yield from self.damage_reasons()
        if self.dispute_reason:
            yield self.dispute_reason

    @property
    def dispute_reason(self) -> Reason | None:
        """The problem, if only a disputed backup keeps `restore latest` from working.

        That makes no backup due, because the members may well differ again.
        """
        latest = self.latest
        if not self.catalog.disputed or isinstance(latest, Plan):
            return None
        if latest.kind != "stored-log-broken" or self.backup_due_reason:
            return None  # reported as a different problem
        return Reason(
            f"restore latest would be refused: {latest}",
            "to compare the members: `inv check-data`; once they agree: `inv backup`",
        )

    def _archiver_reasons(
        self, settings: ContinuousSection, archive_problems: list[Reason]
    ) -> Iterator[Reason]:
        """Yield the archiver's last error if it is still relevant.

        It is relevant if the archive is behind, or if the archiver keeps failing while
        upkeep keeps the archive current in its place.
        """
        last = self.archiver_failure
        if not last:
            return
        is_behind = any(reason.hint == FOLLOW_HINT for reason in archive_problems)
        is_failing = last.has_lasted and last.age <= max_archive_lag(settings)
        if is_behind or (is_failing and not archive_problems):
            yield last.reason

    def settings_reasons(self) -> Iterator[Reason]:
        """Yield the ways in which the store falls short of config.yaml."""
        if mismatch := self.catalog.listing.keys.mismatch:
            yield mismatch
        if self.shortfall:
            yield self.shortfall

    def timeline_reasons(self) -> Iterator[Reason]:
        """Yield the choices that only the operator can make, with their commands."""
        latest = self.latest
        member_of = {id_: name for name, id_ in reversed([*self.running.items()])}
        for id_, name in member_of.items():
            if self.catalog.history.accepts(id_):
                continue
            if not self.timeline:
                yield unchosen_reason(self.catalog, id_)
                continue
            chosen = member_of[self.timeline.id]
            yield Reason(
                f"{name} is running on timeline {id_}, which is not backed up: the"
                f" store follows the timeline of {chosen}",
                f"to keep the data of the other members: `inv add-member {name}`; to"
                f" replace their data with the data of {name}:"
                f" `inv restore --from-member={name}`",
            )
        timeline = self.timeline
        if timeline and timeline.archive_end and self._is_rolled_back(timeline):
            yield lost_writes_reason(
                timeline.archive_end, member_of.get(timeline.id, "MEMBER")
            )
        if isinstance(latest, PlanRefused) and latest.kind == "timeline-unknown":
            hints = [NEW_TIMELINE_HINT, latest.hint] if self.running else [latest.hint]
            yield Reason(
                f"restore latest would be refused: {latest}", "; or ".join(hints)
            )

    def _is_rolled_back(self, timeline: Timeline) -> bool:
        """Return whether the cluster has lost writes that are in the WAL archive.

        The catalog omits backups taken after a rollback, so a timeline with fewer
        backups than the store also indicates one.
        """
        stored = sum(
            backup.cluster_id == timeline.id for backup in self.catalog.own_backups
        )
        return is_stopped(timeline.archive) or stored > len(timeline.backups)

    def damage_reasons(self) -> Iterator[Reason]:
        latest = self.latest
        # A mismatched age key must be fixed before a new backup is useful.
        if self.backup_due_reason and not self.catalog.listing.keys.mismatch:
            yield Reason(self.backup_due_reason, "`inv backup`")
        if isinstance(latest, PlanRefused) and latest.kind == "latest-unknown":
            yield Reason(latest.message, latest.hint)
        yield from unreadable_reasons(self.catalog)
        unreadable = undecryptable_backups(self.catalog) | in_cold_storage(self.catalog)
        damage = self.damage.without(unreadable)
        if damaged := [*damage.reasons, *self.catalog.listing.unreadable.values()]:
            more = f" (and {len(damaged) - 1} more)" if damaged[1:] else ""
            denial = self.catalog.listing.denial
            hint = (
                denial.hint if denial and denial.message == damaged[0] else REPAIR_HINT
            )
            yield Reason(f"in the store, {damaged[0]}{more}", hint)

    def archive_reasons(
        self, settings: ContinuousSection, timeline: Timeline
    ) -> Iterator[Reason]:
        end = timeline.archive_end
        if not end:
            since = ", only WAL from before a restore" if self.window else ""
            yield Reason(
                f"the store has no WAL for this cluster yet{since}", FOLLOW_HINT
            )
            return
        age = self.now - end.time
        if self._is_rolled_back(timeline):
            return
        if age < -CLOCK_SKEW:
            yield Reason(
                f"the WAL archive is dated {format_duration(-age)} in the future, so"
                " it is unclear whether archiving still works",
                "to compare the clocks: `inv doctor`",
            )
        elif age > max_archive_lag(settings):
            yield Reason(
                f"the newest archived WAL is {format_duration(age)} old", FOLLOW_HINT
            )
        if not timeline.bases:
            yield Reason("the WAL archive has no base backup", "`inv backup`")
