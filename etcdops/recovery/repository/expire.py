"""Delete the backups and WAL segments that have expired (see retention.py).

Every task that deletes a backup from the store does so through ``expire``.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from operator import attrgetter

from etcdops.config.settings import Config, KeepSection
from etcdops.output import count
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.planner import PlanRefused, plan
from etcdops.recovery.repository.last_seen import (
    known_loss,
)
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import (
    Retention,
    latest_backups,
    needed_backups,
    plan_retention,
)
from etcdops.recovery.repository.scrub import check_files
from etcdops.recovery.repository.shared_retention import longest_retention
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.repository.unreadable_files import (
    in_cold_storage,
    undecryptable_backups,
)
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.protection import protected_backups
from etcdops.recovery.store.retention_settings import RetentionSettings

PROTECTED = "it is protected"


def effective_retention(
    config: Config, health: StoreHealth, keep: KeepSection, is_explicit: bool = False
) -> Retention:
    """Plan retention, allowing for damage, lost writes and other machines' settings.

    Pass ``is_explicit`` if the operator specified ``keep`` on the command line. It then
    applies even if other machines keep more backups.
    """
    # If the missing files are put back, they may depend on files that look unneeded
    # without them.
    if health.shortfall:
        return Retention(blocker=health.shortfall.text)
    catalog = health.catalog
    # `restore latest` cannot use a rescue backup in place of a disputed one.
    bases = [backup for backup in catalog.own_backups if backup.purpose == "backup"]
    if not is_explicit and bases and bases[0].disputed:
        return Retention(
            blocker="no majority of members agreed on the data in the newest backup;"
            " `inv check-data`"
        )
    now = health.now
    own = RetentionSettings.of(config, keep)
    longest, pinned_by_others = longest_retention(own, catalog.own_backups, now)
    keep = keep if is_explicit else longest.keep
    window = _wal_window(longest, now)
    # Intact files that this machine cannot read block deletion until they expire
    # themselves.
    undecryptable = undecryptable_backups(catalog)
    damage = health.damage.without(undecryptable | in_cold_storage(catalog))
    retention = plan_retention(catalog, damage, keep, window, now)
    unreadable = undecryptable | in_cold_storage(
        catalog, set(retention.expired_segments)
    )
    for backup in retention.expired_backups:
        unreadable.pop(backup.name, None)
    if unreadable:
        return Retention(blocker=next(iter(unreadable.values())))
    kept = _pinned(config, health, pinned_by_others)
    old = [backup for backup in retention.expired_backups if backup.name not in kept]
    return replace(retention, kept=retention.kept | kept, expired_backups=old)


def retention_of_one(
    config: Config, health: StoreHealth, backup: Manifest
) -> Retention:
    """Plan to delete only ``backup``, whatever ``backup.keep`` says.

    Damage does not block this plan, because it is how an operator removes a damaged
    backup. Instead, the backup is kept if it is needed either with or without the files
    that are unusable here, which may be intact elsewhere.
    """
    catalog = health.catalog
    now = health.now
    own = RetentionSettings.of(config)
    longest, pinned_by_others = longest_retention(own, catalog.own_backups, now)
    kept = _pinned(config, health, pinned_by_others)
    if backup.name in kept:
        return Retention(kept)
    if health.shortfall:
        return Retention(blocker=health.shortfall.text)
    try:
        for damage in (NO_DAMAGE, health.damage):
            kept |= needed_backups(catalog, damage, _wal_window(longest, now), now)
            if backup.name in kept:
                return Retention(kept)
    except PlanRefused as refusal:
        return Retention(blocker=refusal.message)
    successors = latest_backups(plan(catalog, Latest(), health.damage))
    return Retention(kept, [backup], successors=successors)


def _wal_window(settings: RetentionSettings, now: datetime) -> timedelta | None:
    """Return how long the WAL archive is kept, or None if it has no limit."""
    # ``now`` comes from the hosts. If their clocks jump ahead, measure the window by
    # the control machine's clock instead.
    clock_skew = max(now - datetime.now(UTC), timedelta())
    return timedelta(seconds=settings.wal_s) + clock_skew if settings.wal_s else None


def _pinned(
    config: Config, health: StoreHealth, pinned_by_others: Iterable[Manifest]
) -> dict[str, str]:
    """Return why each backup is kept for its own sake, by name."""
    catalog = health.catalog
    lost = backups_with_lost_writes(known_loss(config), catalog.own_backups)
    kept = {
        backup.name: "it contains writes that the cluster has lost" for backup in lost
    }
    kept |= {
        backup.name: "it records the longer retention of another project directory"
        for backup in pinned_by_others
    }
    return kept | dict.fromkeys(catalog.listing.protected, PROTECTED)


def backups_with_lost_writes(
    loss: HighWaterMark | None, backups: Iterable[Manifest]
) -> list[Manifest]:
    """Return a list of at most one backup: the one with the most lost writes."""
    candidates = [
        backup
        for backup in backups
        if loss
        and backup.cluster_id == f"{loss.cluster_id:x}"
        and loss.covers_lost_writes(backup.taken, backup.revision)
    ]
    return sorted(candidates, key=attrgetter("revision"))[-1:]


def expire(
    repository: Repository, retention: Retention, just_stored: str = ""
) -> Iterator[str]:
    """Delete the expired files, and yield the name of each expired backup.

    First verify the backups that a restore will depend on afterward, except the one
    named ``just_stored``, which this run has already verified. If anything blocks the
    deletion, warn and delete nothing.
    """
    run = repository.run
    blockers = [retention.blocker] if retention.blocker else []
    segments = retention.expired_segments
    backups = retention.expired_backups
    has_expired = segments or backups
    if has_expired and run.sync.stale:
        blockers.append("this directory is stale, so its retention may be outdated")
    elif has_expired and not run.dry_run:
        unread = [
            backup for backup in retention.successors if backup.name != just_stored
        ]
        blockers += check_files(repository, unread).values()
        # Verifying takes long enough for an operator to protect a backup meanwhile.
        if unread and backups:
            protected = protected_backups(repository.store.files())
            backups = [backup for backup in backups if backup.name not in protected]
    if blockers:
        run.ui.warn(f"not deleting old files from the store: {blockers[0]}")
        return
    if segments and not run.dry_run:
        repository.forget_expired_window()
        with repository.writing() as store:
            store.delete(*(file.path for file in segments))
    if segments:
        outcome = "would be deleted" if run.dry_run else "deleted"
        run.ui.line(f"{count(len(segments), 'old WAL archive file')} {outcome}")
    if backups and not run.dry_run:
        with repository.writing() as store:
            yield from (backup.name for backup in store.remove_each(backups))
    else:
        yield from (backup.name for backup in backups)
