"""Deletes what retention does not keep."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from operator import attrgetter

from etcdops.config.settings import Config, KeepSection
from etcdops.output import count
from etcdops.recovery.plan.high_water_mark import Reached
from etcdops.recovery.repository.last_seen import (
    known_loss,
)
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import Retention, retention_of
from etcdops.recovery.repository.scrub import check_files
from etcdops.recovery.repository.shared_retention import longest_retention
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.repository.unreadable_files import for_other_keys, in_cold_storage
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings


def retention_here(
    config: Config, health: StoreHealth, keep: KeepSection, is_typed: bool = False
) -> Retention:
    """With what this machine knows of damaged files and of lost writes.

    ``is_typed``: a person has asked for ``keep``, whatever other machines keep.
    """
    # Missing files may be put back, and then need those that look useless now.
    if health.shortfall:
        return Retention(doubt=health.shortfall.text)
    catalog = health.catalog
    now = health.now
    own = RetentionSettings.of(config, keep)
    longest, of_others = longest_retention(own, catalog.own_backups, now)
    keep = keep if is_typed else longest.keep
    # If the clocks of the hosts jump ahead, that of the control machine counts.
    ahead = max(now - datetime.now(UTC), timedelta())
    window = timedelta(seconds=longest.wal_s) + ahead if longest.wal_s else None
    # Whole files that cannot be read here stop it until they have expired themselves.
    locked = for_other_keys(catalog)
    damage = health.damage.without(locked | in_cold_storage(catalog))
    retention = retention_of(catalog, damage, keep, window, now)
    staying = locked | in_cold_storage(catalog, set(retention.expired_segments))
    for backup in retention.expired_backups:
        staying.pop(backup.name, None)
    if staying:
        return Retention(doubt=next(iter(staying.values())))
    lost = backups_with_lost_writes(known_loss(config), catalog.own_backups)
    kept = {backup.name: "it has writes that the cluster has lost" for backup in lost}
    kept |= {backup.name: "its folder keeps more than this one" for backup in of_others}
    old = [backup for backup in retention.expired_backups if backup.name not in kept]
    return replace(retention, kept=kept | retention.kept, expired_backups=old)


def backups_with_lost_writes(
    loss: Reached | None, backups: Iterable[Manifest]
) -> list[Manifest]:
    """The backup that has most of them, if there is one."""
    useful = [
        backup
        for backup in backups
        if loss
        and backup.cluster_id == f"{loss.cluster_id:x}"
        and loss.was_lost_with(backup.taken, backup.revision)
    ]
    return sorted(useful, key=attrgetter("revision"))[-1:]


def expire(
    repository: Repository, retention: Retention, just_stored: str = ""
) -> Iterator[str]:
    """Delete the expired files, and yield the name of each backup among them.

    First it reads the backups that a restore will need instead, except for the one that
    this run has ``just_stored``.
    """
    run = repository.run
    doubts = [retention.doubt] if retention.doubt else []
    segments = retention.expired_segments
    has_expired = segments or retention.expired_backups
    if has_expired and run.sync.stale:
        doubts.append("this directory is stale, so its retention may be outdated")
    elif has_expired and not run.dry_run:
        unread = [one for one in retention.successors if one.name != just_stored]
        doubts += check_files(repository, unread).values()
    if doubts:
        run.ui.warn(f"nothing old is deleted from the store: {doubts[0]}")
        return
    if segments and not run.dry_run:
        repository.forget_expired_window()
        with repository.writing() as store:
            for file in segments:
                store.delete(file.path)
    if segments:
        done = "would be deleted" if run.dry_run else "deleted"
        run.ui.line(f"{count(len(segments), 'old file')} of the WAL archive {done}")
    for backup in retention.expired_backups:
        if not run.dry_run:
            with repository.writing() as store:
                store.remove(backup)
        yield backup.name
