"""Decide which backups and WAL segments have expired, and when a backup is due.

A backup is kept if ``backup.keep`` selects it, if ``restore latest`` needs it, or if it
is a base for the retained part of the WAL archive. This module only plans; expire.py
deletes the files.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from itertools import takewhile

from etcdops.config.settings import KeepSection
from etcdops.formats.etcd.releases import minor
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Coverage, Damage
from etcdops.recovery.plan.planner import Plan, PlanRefused, plan
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.archive.file_names import (
    STOP,
    ArchiveFile,
    WalRange,
    end_of,
)
from etcdops.recovery.store.key_check import WRONG_RECIPIENTS_MESSAGE
from etcdops.recovery.store.manifest import Manifest, by_age, is_future_dated
from etcdops.recovery.store.revision_times import by_revision

# The target spacing of the base backups that are kept for the WAL archive. It limits
# both the duration of a restore and how long a segment outlives ``keep``.
MAX_WAL_BETWEEN_BASES = 256_000_000  # bytes, as stored
MAX_TIME_BETWEEN_BASES = timedelta(hours=20)  # so that every daily backup is kept
MAX_BASE_AGE = timedelta(hours=30)  # upkeep's daily backup can be hours late
# Refusals of `restore latest` that a new backup would not resolve.
AMBIGUOUS_KINDS = ("timeline-unknown", "latest-unknown")


@dataclass(frozen=True)
class Retention:
    """A plan for which files to keep and which to delete.

    Expired files are listed oldest first, so that a killed run leaves no gap.

    Attributes:
        kept: The reason for keeping each backup, by name.
        successors: The backups that a restore will depend on after the deletion. They
            must be verified first.
        blocker: The reason that nothing can be deleted, or ''.
    """

    kept: dict[str, str] = field(default_factory=dict)
    expired_backups: Sequence[Manifest] = ()
    expired_segments: Sequence[ArchiveFile] = ()
    successors: Sequence[Manifest] = ()
    blocker: str = ""


def plan_retention(
    catalog: Catalog,
    damage: Damage,
    keep: KeepSection,
    window: timedelta | None,
    now: datetime,
) -> Retention:
    """Decide which backups and segments to keep and which to delete.

    ``window`` is ``backup.continuous.keep``. If it is None, keep the entire WAL archive
    and its base backups, because another machine may be configured to archive.
    """
    if not catalog.history.is_ours:
        return Retention()
    if unreadable := [*catalog.listing.unreadable.values(), *damage.reasons]:
        return Retention(blocker=unreadable[0])
    try:
        latest = plan(catalog, Latest())
    except PlanRefused as refusal:
        return Retention(blocker=refusal.message if catalog.history.has_data else "")
    backups = [backup for timeline in catalog.followed for backup in timeline.bases]
    ranges, since = _retained_wal(catalog, damage, window, now)
    kept = _needed(latest, ranges, since) | kept_by_rule(backups, keep, now)
    successors = latest_backups(latest)
    segments: list[ArchiveFile] = []
    needed_by_latest = set(latest.segments)
    for wal in ranges:
        bases = _needed_bases(wal, since)
        expired = _expired(wal, bases, since) if since else []
        segments += [file for file in expired if file not in needed_by_latest]
        successors += bases[:1] if expired else []
    for timeline in catalog.followed:
        # A STOP file, which marks lost writes, is deleted with the last segment before
        # it.
        remaining = set(timeline.archive) - set(segments)
        segments += remaining if all(file.kind == STOP for file in remaining) else []
    old = [backup for backup in backups if backup.name not in kept]
    return Retention(kept, sorted(old, key=by_age), segments, successors)


def needed_backups(
    catalog: Catalog, damage: Damage, window: timedelta | None, now: datetime
) -> dict[str, str]:
    """Return why each backup is needed whatever ``backup.keep`` says, by name.

    Raise ``PlanRefused`` if `restore latest` would be refused.
    """
    latest = plan(catalog, Latest(), damage)
    return _needed(latest, *_retained_wal(catalog, damage, window, now))


def latest_backups(latest: Plan) -> list[Manifest]:
    """Return the backups that the plan for `restore latest` reads.

    A restore avoids a disputed base, so include the newest undisputed one with it.
    """
    backups = [*filter(None, [latest.base, latest.later])]
    if latest.base and latest.base.disputed:
        backups += _undisputed(latest.timeline.bases)[-1:]
    return backups


def _undisputed(backups: Iterable[Manifest]) -> list[Manifest]:
    return [backup for backup in backups if not backup.disputed]


def _needed(
    latest: Plan, ranges: Iterable[WalRange], since: datetime | None
) -> dict[str, str]:
    bases = (backup for wal in ranges for backup in _needed_bases(wal, since))
    needed = {backup.name: "WAL replay starts from it" for backup in bases}
    for backup in latest_backups(latest):
        needed[backup.name] = "restore latest needs it"
    return needed


def _retained_wal(
    catalog: Catalog, damage: Damage, window: timedelta | None, now: datetime
) -> tuple[list[WalRange], datetime | None]:
    """Return the ranges of the WAL archive, and the time from which it is kept."""
    ranges = [
        wal
        for timeline in catalog.followed
        for wal in Coverage(timeline, damage).ranges
    ]
    # Measure the window from the end of the archive. After a disaster the archive stops
    # growing, and it must not expire while it awaits a restore.
    end = max((wal.end.time for wal in ranges), default=now)
    return ranges, min(now, end) - window if window else None


def _needed_bases(wal: WalRange, since: datetime | None) -> list[Manifest]:
    """Return the base backups that are needed to replay ``wal`` from ``since`` on.

    A restore avoids disputed bases, but the recorded recovery window may start at one.
    So choose both with and without them.
    """
    chosen = [
        *_spaced_bases(wal, wal.bases, since),
        *_spaced_bases(wal, _undisputed(wal.bases), since),
    ]
    names = {base.name for base in chosen}
    return [base for base in wal.bases if base.name in names]


def _spaced_bases(
    wal: WalRange, bases: Sequence[Manifest], since: datetime | None
) -> Iterator[Manifest]:
    """Yield the last base before ``since`` (or else the first), and some later ones.

    Those are far enough apart in time or WAL size.
    """
    if not bases or (since and wal.end.time < since):
        return
    earlier = sum(since is not None and base.taken <= since for base in bases)
    last, *later = bases[max(earlier - 1, 0) :]
    yield last
    for base in later:
        size = wal.size_until(base) - wal.size_until(last)
        if (
            size >= MAX_WAL_BETWEEN_BASES
            or base.taken - last.taken >= MAX_TIME_BETWEEN_BASES
        ):
            last = base
            yield base


def _expired(
    wal: WalRange, bases: Sequence[Manifest], since: datetime
) -> list[ArchiveFile]:
    """Return the files before ``since`` that have no entries after the first base."""
    first = end_of(bases[0]) if bases else replace(wal.end, time=since)

    def is_old(file: ArchiveFile) -> bool:
        return file.end.entry <= first.entry and file.end.time < min(since, first.time)

    return list(takewhile(is_old, wal.files))


def kept_by_rule(
    backups: Iterable[Manifest], keep: KeepSection, now: datetime
) -> dict[str, str]:
    """Return the first reason for keeping each backup that ``keep`` selects, by name.

    Three kinds of backup are always kept:

        - the newest backup of each timeline;
        - backups dated in the future, because either clock may be wrong;
        - the backup with the highest revision in each timeline, which is the true
            newest if a slow clock misdated it.
    """
    newest_first = sorted(backups, key=by_age, reverse=True)
    if not keep.deletes_backups:
        reason = "backup.keep is not set, so no backup is deleted"
        return {backup.name: reason for backup in newest_first}
    future = (backup for backup in newest_first if is_future_dated(backup, now))
    reasons = {backup.name: "dated in the future" for backup in future}
    past = [backup for backup in newest_first if not is_future_dated(backup, now)]
    highest_first = sorted(past, key=by_revision, reverse=True)
    for backup in past[: keep.last]:
        reasons[backup.name] = f"one of the newest {keep.last}"
    for label, candidates, name_group, number in (
        ("the newest", past, _day, keep.daily),
        ("the newest", past, _week, keep.weekly),
        ("the newest", past, _month, keep.monthly),
        ("the newest", past, _timeline, None),
        ("the highest revision", highest_first, _timeline, None),
    ):
        first: dict[str, Manifest] = {}
        for backup in candidates:
            first.setdefault(name_group(backup), backup)
        for group in list(first)[:number]:
            reasons.setdefault(first[group].name, f"{label} of {group}")
    return reasons


def _day(backup: Manifest) -> str:
    return f"{backup.taken:%F}"


def _week(backup: Manifest) -> str:
    return f"week {backup.taken:%G-W%V}"


def _month(backup: Manifest) -> str:
    return f"month {backup.taken:%Y-%m}"


def _timeline(backup: Manifest) -> str:
    return f"timeline {backup.cluster_id or 'unknown'}"


def backup_due_reason(
    catalog: Catalog, damage: Damage, id_: str, version: str = ""
) -> str:
    """Return why timeline ``id_`` needs a new backup, or '' if it does not.

    A backup is due if the newest writes cannot be restored as configured, and a new
    backup would fix that.

    The archiver passes the ``version`` of the running etcd. A backup is then also due
    if the base for the WAL archive is missing or outdated.
    """
    keys = catalog.listing.keys
    if any(map(keys.is_outdated, catalog.timeline(id_).bases[-1:])):
        return WRONG_RECIPIENTS_MESSAGE
    if keys.mismatch:  # a new backup would be unreadable here too
        damage = damage.without(keys.undecryptable_backups)
    # Name the timeline only if necessary, because a plain `latest` also considers
    # backups whose manifests are unreadable.
    needs_name = id_ in catalog.timelines and catalog.history.chosen != [id_]
    try:
        latest = plan(catalog, Latest(id_ if needs_name else ""), damage)
    except PlanRefused as refusal:
        is_unused = refusal.kind == "no-backup" and not catalog.history.has_data
        if refusal.kind in AMBIGUOUS_KINDS or (is_unused and not version):
            return ""
        return f"restore latest would be refused: {refusal}"
    return _outdated_base_reason(latest, id_, version) if version else ""


def _outdated_base_reason(latest: Plan, id_: str, version: str) -> str:
    base = latest.base
    if not base or base.cluster_id != id_ or base.entry is None:
        return "the WAL archive has no base backup"
    if minor(base.etcd_version) != minor(version):
        return f"the newest backup is from etcd {base.etcd_version}"
    size = sum(file.size for file in latest.segments)
    if (
        size >= MAX_WAL_BETWEEN_BASES
        or latest.timeline.ended - base.taken > MAX_BASE_AGE
    ):
        return "the WAL since the newest backup is too large or spans too much time"
    return ""
