"""Deletes what retention does not keep."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from operator import attrgetter

from etcdops.config.settings import Config, KeepSection
from etcdops.output import count
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.repository.last_seen import (
    known_loss,
)
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import Retention, plan_retention
from etcdops.recovery.repository.scrub import check_files
from etcdops.recovery.repository.shared_retention import longest_retention
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.repository.unreadable_files import (
    in_cold_storage,
    undecryptable_backups,
)
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings


def effective_retention(
    config: Config, health: StoreHealth, keep: KeepSection, is_explicit: bool = False
) -> Retention:
    """With what this machine knows of damaged files and of lost writes.

    ``is_explicit``: a person has asked for ``keep``, whatever other machines keep.
    """
    # Missing files may be put back, and then need those that look useless now.
    if health.shortfall:
        return Retention(blocker=health.shortfall.text)
    catalog = health.catalog
    now = health.now
    own = RetentionSettings.of(config, keep)
    longest, pinned_by_others = longest_retention(own, catalog.own_backups, now)
    keep = keep if is_explicit else longest.keep
    # If the clocks of the hosts jump ahead, that of the control machine counts.
    clock_skew = max(now - datetime.now(UTC), timedelta())
    window = timedelta(seconds=longest.wal_s) + clock_skew if longest.wal_s else None
    # Whole files that cannot be read here stop it until they have expired themselves.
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
    lost = backups_with_lost_writes(known_loss(config), catalog.own_backups)
    kept = {backup.name: "it has writes that the cluster has lost" for backup in lost}
    kept |= {
        backup.name: "its folder keeps more than this one"
        for backup in pinned_by_others
    }
    old = [backup for backup in retention.expired_backups if backup.name not in kept]
    return replace(retention, kept=kept | retention.kept, expired_backups=old)


def backups_with_lost_writes(
    loss: HighWaterMark | None, backups: Iterable[Manifest]
) -> list[Manifest]:
    """The backup that has most of them, if there is one."""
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
    """Delete the expired files, and yield the name of each backup among them.

    First it reads the backups that a restore will need instead, except for the one that
    this run has ``just_stored``.
    """
    run = repository.run
    blockers = [retention.blocker] if retention.blocker else []
    segments = retention.expired_segments
    has_expired = segments or retention.expired_backups
    if has_expired and run.sync.stale:
        blockers.append("this directory is stale, so its retention may be outdated")
    elif has_expired and not run.dry_run:
        unread = [
            backup for backup in retention.successors if backup.name != just_stored
        ]
        blockers += check_files(repository, unread).values()
    if blockers:
        run.ui.warn(f"nothing old is deleted from the store: {blockers[0]}")
        return
    if segments and not run.dry_run:
        repository.forget_expired_window()
        with repository.writing() as store:
            for file in segments:
                store.delete(file.path)
    if segments:
        outcome = "would be deleted" if run.dry_run else "deleted"
        run.ui.line(f"{count(len(segments), 'old file')} of the WAL archive {outcome}")
    for backup in retention.expired_backups:
        if not run.dry_run:
            with repository.writing() as store:
                store.remove(backup)
        yield backup.name
