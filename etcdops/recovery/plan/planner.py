"""Decide which backup and which part of the WAL reach a recovery target.

Restores, test restores, retention and ``status`` all call ``plan``, so they cannot
disagree about what is recoverable. It depends only on its arguments, so the same store
gives the same plan on any machine.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter

from etcdops.errors import Refused
from etcdops.output import count
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import NO_DAMAGE, Coverage, Damage
from etcdops.recovery.plan.member_wal import FOREVER
from etcdops.recovery.plan.recovery_target import (
    END,
    AtPoint,
    AtRevision,
    ChangesSince,
    CommandLineTarget,
    PointTarget,
    RecoveryPoint,
    Target,
    flags_of,
    restore_command_for,
)
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.archive.file_names import (
    ArchiveFile,
    WalPosition,
    end_of,
    furthest,
)
from etcdops.recovery.store.manifest import CLOCK_SKEW, Manifest
from etcdops.recovery.store.revision_times import by_revision
from etcdops.remote.runs.time_args import show
from etcdops.tolerated import tolerate

OTHER_BACKUPS_HINT = (
    "to list the backups: `inv snapshot.list`; to restore one without its later"
    " writes: `inv restore NAME`"
)
MISSING_STORE_HINT = (
    "if the backups should be there, mount the disk or correct the path in config.yaml"
)


class PlanRefused(Refused):
    """No plan reaches the target. ``alternatives`` are targets that can be reached."""

    def __init__(
        self,
        message: str,
        *,
        kind: str,
        hint: str,
        alternatives: Sequence[CommandLineTarget] = (),
    ) -> None:
        super().__init__(message, kind=kind, hint=hint)
        self.alternatives = alternatives


@dataclass(frozen=True)
class Plan:
    """A recipe for recovery: start from the backup ``base`` and replay to ``end``.

    The WAL comes from ``segments`` and from the hosts of ``timeline``.
    """

    timeline: Timeline
    end: RecoveryPoint
    base: Manifest | None = None  # None means the empty cluster
    segments: Sequence[ArchiveFile] = ()
    replays: bool = True  # False if the base itself is the result
    # A later backup to compare the result with. If there is none, a snapshot of a
    # running member is used.
    later: Manifest | None = None
    # Set if no WAL reaches the target. The keys can then be recovered only from the
    # history in a later snapshot.
    no_wal: PlanRefused | None = field(default=None, compare=False)


def plan(catalog: Catalog, target: Target, damage: Damage = NO_DAMAGE) -> Plan:
    """Return a plan that reaches ``target``, or raise ``PlanRefused``."""
    if isinstance(target, Latest):
        return _plan_latest(catalog, target, damage)
    if isinstance(target, PointTarget):
        return _plan_point_target(catalog, target, damage)
    coverage = Coverage(target.timeline, damage)
    match target:
        case AtPoint():
            return _plan_point(catalog, coverage, target.point)
        case ChangesSince():
            bases = _bases_for_changes(coverage, target)
            return _plan_replay(catalog, coverage, bases, RecoveryPoint(target.until))


def plan_or_none(catalog: Catalog, target: Target, damage: Damage) -> Plan | None:
    with tolerate(PlanRefused):
        return plan(catalog, target, damage)
    return None


def chosen_timeline(catalog: Catalog, damage: Damage = NO_DAMAGE) -> Timeline:
    """Return the chosen timeline, or raise ``PlanRefused`` if it is ambiguous."""
    timelines = [catalog.timeline(id_) for id_ in catalog.chosen_in_store]
    if len(timelines) > 1:
        raise _ambiguous_timeline_refusal(catalog, timelines, Latest(), damage)
    return timelines[0] if timelines else Timeline("")


def latest_backup(catalog: Catalog, timeline: Timeline) -> Manifest:
    """Return the timeline's backup with the highest revision.

    Raise ``PlanRefused`` if there is none, or if a backup with a lower revision may
    have been taken after it.
    """
    if not timeline.bases:
        raise _no_backup_refusal(catalog, timeline)
    highest = timeline.bases[-1]
    for backup in reversed(timeline.bases):
        is_later = timeline.shows_rollback(end_of(highest), backup, CLOCK_SKEW)
        if is_later and backup.name not in catalog.from_future:
            raise _latest_unknown_refusal(catalog, timeline, backup)
    return highest


def _plan_latest(catalog: Catalog, target: Latest, damage: Damage) -> Plan:
    """Plan up to the timeline's last stored write, refusing to settle for less."""
    timeline = _named_timeline(catalog, target) or chosen_timeline(catalog, damage)
    coverage = Coverage(timeline, damage)
    is_empty = not (timeline.stored_revision or catalog.listing.unreadable)
    if is_empty and (fork := catalog.history.fork_of(timeline.id)):
        return plan_fork(catalog, fork, damage)
    newest = end_of(latest_backup(catalog, timeline))
    stored = timeline.stored_end or newest
    revision = max([stored.revision, *_unreadable_revisions(catalog, target, newest)])
    if not coverage.bases:
        raise _incomplete_refusal(catalog, coverage, None, revision)
    end = coverage.end
    bases = [
        backup
        for backup in reversed(coverage.bases)
        if coverage.end_from(backup) == end
    ]
    # A backup dated after the end may have been taken after an undetected rollback.
    base = next((backup for backup in bases if backup.taken <= end.time), bases[0])
    # Users and leases change without a new revision.
    is_missing_entries = stored == timeline.archive_end and end.entry < stored.entry
    if end.revision < revision or is_missing_entries:
        raise _incomplete_refusal(catalog, coverage, end, revision)
    point = RecoveryPoint(end.revision, end.time, end.entry, is_end=True)
    replays = end.entry > end_of(base).entry
    return Plan(timeline, point, base, coverage.segments_after(base), replays)


def _unreadable_revisions(
    catalog: Catalog, target: Latest, newest: WalPosition
) -> list[int]:
    """Return the revisions in the names of later backups with unreadable manifests."""
    named = () if target.timeline else catalog.listing.unreadable_backups
    return [backup.revision for backup in named if backup.time >= newest.time]


def plan_fork(catalog: Catalog, fork: TimelineRecord, damage: Damage) -> Plan:
    """Plan for the data that a timeline started from: its parent's at the fork."""
    parent = Coverage(catalog.timeline(fork.parent).until(fork.began), damage)
    point = RecoveryPoint(fork.fork_revision, fork.began, fork.fork_entry)
    # The rescue backup of a running cluster holds the data that was replaced, whose
    # users may differ. So does a complete one. Any other without an entry was built
    # from stopped members' data in order to be restored.
    built = [
        backup
        for backup in parent.backups
        if backup.entry is None and not backup.complete
    ]
    usable = parent.backups if fork.cause == "recover" else [*parent.bases, *built]
    for backup in reversed(usable):
        is_missing_entries = point.entry and end_of(backup).entry < point.entry
        if backup.revision == point.revision and not is_missing_entries:
            return Plan(parent.timeline, point, backup, replays=False)
    with tolerate(PlanRefused):  # replaced by a more specific refusal below
        return _plan_point(catalog, parent, point)
    ends = [parent.end_from(base) for base in _bases_before(parent, point) if base]
    end = furthest(ends) if ends else None
    raise _incomplete_refusal(catalog, parent, end, point.revision)


def _plan_point_target(catalog: Catalog, target: PointTarget, damage: Damage) -> Plan:
    timeline = _named_timeline(catalog, target) or _resolve_timeline(
        catalog, target, damage
    )
    coverage = Coverage(timeline, damage)
    try:
        return _plan_point(catalog, coverage, _resolve_point(coverage, target))
    except Refused as refusal:
        raise _with_alternatives(refusal, catalog, coverage, target) from None


def _resolve_timeline(
    catalog: Catalog, target: PointTarget, damage: Damage
) -> Timeline:
    """Return the timeline that ``target`` refers to.

    Raise ``PlanRefused`` if the operator could equally mean another one. Missing files
    do not settle the question.
    """
    timeline = _timeline_with(catalog, target)
    chosen = catalog.history.chosen
    ambiguous = map(catalog.timeline, chosen if timeline.id in chosen else ())
    rivals = [
        rival
        for rival in (*ambiguous, *catalog.unchosen_running)
        if rival.id != timeline.id and _spans(rival, target)
    ]
    if not rivals:
        return timeline
    if len(rivals) == 1 and rivals[0].id in chosen and not _spans(timeline, target):
        return rivals[0]
    raise _ambiguous_timeline_refusal(catalog, [timeline, *rivals], target, damage)


def _named_timeline(catalog: Catalog, target: CommandLineTarget) -> Timeline | None:
    if not target.timeline:
        return None
    ids = {*catalog.timelines, *catalog.history.chosen}
    if target.timeline not in ids:
        raise PlanRefused(
            f"{catalog.cluster} has no timeline '{target.timeline}'",
            hint=f"its timelines: {', '.join(sorted(ids)) or 'none'}",
            kind="no-such-timeline",
        )
    return catalog.timeline(target.timeline)


def _timeline_with(catalog: Catalog, target: PointTarget) -> Timeline:
    """Return the most likely timeline for ``target``.

    For a time, that is the timeline that was the chosen one then. For a revision, it is
    the newest of the timelines that come closest to it.
    """
    if not catalog.periods and catalog.listing.is_missing:
        raise _missing_dir_refusal(catalog)
    if not catalog.periods:
        raise PlanRefused(
            f"{catalog.listing.where} has no backup of '{catalog.cluster}', and"
            f" {_no_wal_reason(catalog)}",
            hint="`inv status`",
            kind="no-later-backup",
        )
    if isinstance(target, AtRevision):
        return min(
            catalog.followed, key=lambda timeline: timeline.distance_to(target.revision)
        )
    started = [period for period in catalog.periods if period.begin <= target.time]
    return (started[-1] if started else catalog.periods[0]).timeline


def _spans(timeline: Timeline, target: PointTarget) -> bool:
    if isinstance(target, AtRevision):
        return timeline.distance_to(target.revision) == 0
    return timeline.began <= target.time <= timeline.ended


def _resolve_point(coverage: Coverage, target: PointTarget) -> RecoveryPoint:
    timeline = coverage.timeline
    newest = END if timeline.ends_in_wal else timeline.revision
    if isinstance(target, AtRevision):
        return target.choose(timeline.times_near(timeline.began), 1, newest)
    # The recovery window starts at the time of a backup, so that time must be known.
    times = {wal.start.record for wal in coverage.ranges if wal.start}
    timeline = replace(timeline, archived_times=timeline.archived_times | times)
    end = timeline.archive_end
    is_exact = end is not None and end.time == target.time
    return target.choose(timeline.times_near(target.time), 1, newest, is_exact)


def _plan_point(catalog: Catalog, coverage: Coverage, point: RecoveryPoint) -> Plan:
    timeline = coverage.timeline
    later = backup_after(coverage, point.revision)
    try:
        replay = _plan_replay(catalog, coverage, _bases_before(coverage, point), point)
    except PlanRefused as refusal:
        has_keys = later and (later.compact_revision or 0) <= point.revision
        if not has_keys and not timeline.running:
            raise
        return Plan(timeline, point, later=later, no_wal=refusal)
    return replace(replay, later=later)


def backup_after(coverage: Coverage, revision: int) -> Manifest | None:
    """Return the first backup whose history contains ``revision``.

    If there is none, return the first backup at or past that revision, or None.
    """
    rolled_back = coverage.timeline.rolled_back
    later = [
        backup
        for backup in sorted(coverage.backups, key=by_revision)
        if backup.revision >= revision
        and not (rolled_back and backup.taken < rolled_back)
    ]
    covering = (
        backup
        for backup in later
        if revision_times.oldest_revision_in(backup) <= revision
    )
    return next(covering, later[0] if later else None)


def _bases_before(coverage: Coverage, point: RecoveryPoint) -> list[Manifest | None]:
    """Return the bases at or before ``point``, nearest first, followed by None.

    Users and leases change without a new revision. So among backups with the same
    revision, prefer the last if the target is a time, and the first if it is a
    revision.
    """
    limit = (point.revision, point.time or FOREVER)
    before = [base for base in coverage.bases if (base.revision, base.taken) <= limit]
    before.sort(key=attrgetter("taken"), reverse=bool(point.time))
    before.sort(key=by_revision, reverse=True)  # equal ones keep their order
    return [*before, None]


def _bases_for_changes(
    coverage: Coverage, target: ChangesSince
) -> list[Manifest | None]:
    """Return the last base before the changes, followed by later ones as fallbacks.

    The fallbacks apply if the WAL does not go back far enough. Each shows fewer changes
    than the one before it.

    The WAL of a replaced timeline is replayed only for the changes that are not in the
    history of its last backup, which is usually the rescue backup.
    """
    earlier = [base for base in coverage.bases if base.revision <= target.after]
    later = [
        base
        for base in coverage.bases
        if target.after < base.revision < target.before and coverage.has_wal_at(base)
    ]
    bases = [earlier[-1] if earlier else None, *later]
    last = _last_backup_if_replaced(coverage)
    if not last or target.until != END:
        return bases
    with_more_changes = [
        base
        for base in bases
        if max(target.after, _history_start(base)) < _history_start(last)
    ]
    return [*with_more_changes, last]


def _last_backup_if_replaced(coverage: Coverage) -> Manifest | None:
    """Return the last backup that the timeline's set-aside WALs continue, if any."""
    timeline = coverage.timeline
    if timeline.rolled_back or not any(wal.aside for _, wal in timeline.wals):
        return None
    # Only the snapshot of a running member records its entry.
    backups = [backup for backup in coverage.backups if backup.entry is not None]
    return max(backups, key=attrgetter("revision", "entry"), default=None)


def _history_start(base: Manifest | None) -> int:
    if not base or base.compact_revision == 0:
        return 0
    return revision_times.oldest_revision_in(base)


def _plan_replay(
    catalog: Catalog,
    coverage: Coverage,
    bases: Sequence[Manifest | None],
    point: RecoveryPoint,
) -> Plan:
    """Plan a replay from the first of ``bases`` whose WAL reaches ``point``."""
    for base in bases:
        if coverage.reaches_revision(point.revision, base):
            return Plan(coverage.timeline, point, base, coverage.segments_after(base))
    nearest = next(filter(None, bases), None)
    is_end = point.revision == END
    where = "the end of the timeline" if is_end else f"revision {point.revision}"
    reason = "; ".join(coverage.damage.reasons[:3]) or _no_wal_reason(catalog)
    if not nearest and not coverage.gaps:
        raise PlanRefused(
            f"no usable backup predates {where}, and no WAL goes back to the creation"
            f" of the cluster: {reason}",
            hint=OTHER_BACKUPS_HINT,
            kind="no-earlier-backup",
        )
    origin = nearest.name if nearest else "the beginning of the cluster"
    raise PlanRefused(
        f"no WAL covers the range from {origin} to {where}: {reason}",
        hint=OTHER_BACKUPS_HINT,
        kind="log-does-not-reach",
    )


def _no_wal_reason(catalog: Catalog) -> str:
    if catalog.unresponsive:
        return (
            f"the WAL may be on {', '.join(catalog.unresponsive)}, which did not"
            " respond"
        )
    return "no host has that WAL"


def _with_alternatives(
    refusal: Refused, catalog: Catalog, coverage: Coverage, target: PointTarget
) -> PlanRefused:
    """Add the nearest stored revisions before and after the target to a refusal."""
    ends = [*map(end_of, coverage.bases), *map(coverage.end_from, coverage.bases)]
    before = [end.revision for end in ends if target.is_after(end.record)]
    after = [end.revision for end in ends if not target.is_after(end.record)]
    nearest = sorted({max(before, default=0), min(after, default=0)} - {0})
    targets = [
        _at_revision(catalog, coverage.timeline, revision) for revision in nearest
    ]
    hint = refusal.hint
    if targets:
        hint += (
            "; the nearest restorable points in the store:"
            f" {' and '.join(map(flags_of, targets))}"
        )
    return PlanRefused(
        refusal.message, kind=refusal.kind, hint=hint, alternatives=targets
    )


def _at_revision(catalog: Catalog, timeline: Timeline, revision: int) -> AtRevision:
    """Return a target for ``revision``, with the timeline unless it is the only one."""
    is_only = [*catalog.timelines] == catalog.history.chosen == [timeline.id]
    return AtRevision(revision, timeline="" if is_only else timeline.id)


def _incomplete_refusal(
    catalog: Catalog, coverage: Coverage, end: WalPosition | None, stored: int
) -> PlanRefused:
    reasons = [*coverage.damage.reasons, *catalog.listing.unreadable.values()]
    reason = "; ".join(reasons[:3]) or "a segment of the WAL archive is missing"
    hint = "while the cluster runs, protect it with a new backup: `inv backup`"
    if not end:
        others = _other_timelines_hint(catalog, coverage.timeline, coverage.damage)
        return PlanRefused(reason, hint=f"{hint}; {others}", kind="stored-log-broken")
    target = _at_revision(catalog, coverage.timeline, end.revision)
    return PlanRefused(
        f"the store reaches only revision {end.revision} ({show(end.time)}), which"
        f" omits {count(stored - end.revision, 'later write')} to keys: {reason}",
        hint=f"{hint}; to restore what is available: {restore_command_for(target)}",
        kind="stored-log-broken",
        alternatives=[target],
    )


def _latest_unknown_refusal(
    catalog: Catalog, timeline: Timeline, later: Manifest
) -> PlanRefused:
    target = _at_revision(catalog, timeline, Coverage(timeline, NO_DAMAGE).end.revision)
    return PlanRefused(
        f"cannot determine the latest backup: {later.name} is dated later than"
        f" {timeline.bases[-1].name} but has a lower revision, so either a clock was"
        " wrong or the cluster reverted to older data",
        hint=(
            f"the furthest restorable point is: {restore_command_for(target)}; or"
            " specify a backup by name instead of latest: `inv snapshot.list`"
        ),
        kind="latest-unknown",
        alternatives=[target],
    )


def _other_timelines_hint(catalog: Catalog, timeline: Timeline, damage: Damage) -> str:
    """Return a hint on what to restore if nothing of ``timeline`` is restorable."""
    for other in catalog.followed:
        coverage = Coverage(other, damage)
        if other.id not in ("", timeline.id) and coverage.bases:
            target = AtRevision(coverage.end.revision, timeline=other.id)
            return (
                f"the furthest restorable point is: {restore_command_for(target)};"
                f" {OTHER_BACKUPS_HINT}"
            )
    return OTHER_BACKUPS_HINT


def _missing_dir_refusal(catalog: Catalog) -> PlanRefused:
    message = f"{catalog.listing.where}: the directory does not exist"
    return PlanRefused(message, hint=MISSING_STORE_HINT, kind="no-backup")


def _no_backup_refusal(catalog: Catalog, timeline: Timeline) -> PlanRefused:
    if catalog.listing.is_missing:
        return _missing_dir_refusal(catalog)
    message = f"{catalog.listing.where} has no backup of '{catalog.cluster}'"
    hint = "to take one: `inv backup`; if the store should have backups, mount its disk"
    others = _other_timelines_hint(catalog, timeline, NO_DAMAGE)
    names = sorted({backup.cluster for backup in catalog.listing.backups})
    if unreadable := catalog.listing.unreadable:
        message += f" that can be used: {min(unreadable.values())}"
        hint = f"replace that file with an intact copy; {others}"
    elif catalog.cluster in names:
        message += f" on timeline {timeline.id}"
        hint = others
    elif names:
        message += f", only of {', '.join(names)}"
        name = "NAME" if names[1:] else names[0]
        hint = (
            "to replace any data on these hosts with a copy of that cluster:"
            f" `inv restore latest --of-cluster={name}`; if that cluster is lost and"
            " these hosts replace it: `etcdops init --from=STORE`"
        )
    return PlanRefused(message, hint=hint, kind="no-backup")


def _ambiguous_timeline_refusal(
    catalog: Catalog,
    timelines: Sequence[Timeline],
    target: CommandLineTarget,
    damage: Damage,
) -> PlanRefused:
    # Backups that record no cluster ID cannot be selected with --timeline.
    named = [
        replace(target, timeline=candidate.id)
        for candidate in timelines
        if candidate.id
    ]
    targets = [
        reachable
        for candidate in named
        for reachable in _reachable_targets(catalog, candidate, damage)
    ]
    commands = "; or ".join(map(restore_command_for, targets))
    return PlanRefused(
        "cannot determine which timeline you mean:"
        f" {' or '.join(map(describe_timeline, timelines))}",
        hint=f"choose one: {commands}" if commands else OTHER_BACKUPS_HINT,
        kind="timeline-unknown",
        alternatives=targets,
    )


def _reachable_targets(
    catalog: Catalog, target: CommandLineTarget, damage: Damage
) -> Sequence[CommandLineTarget]:
    """Return ``target`` if it is reachable, or else the alternatives to `latest`."""
    try:
        plan(catalog, target, damage)
    except PlanRefused as refusal:
        return refusal.alternatives if isinstance(target, Latest) else []
    return [target]


def describe_timeline(timeline: Timeline) -> str:
    """Return a timeline's ID and extent, for messages.

    For example: '8e9e05c5 (stored up to revision 73 at 2026-12-20 14:31:02 CET)'.
    """
    if not timeline.stored_end:
        return f"{timeline.id} (without a backup)"
    return f"{timeline.id} (stored up to {timeline.stored_end.record})"
