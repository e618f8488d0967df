"""Delete the backups and WAL segments that have expired (see retention.py)."""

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
    """Plan retention, allowing for damage, lost writes and other machines' settings.

    Pass ``is_explicit`` if the operator specified ``keep`` on the command line. It then
    applies even if other machines keep more backups.
    """
    # If the missing files are put back, they may depend on files that look unneeded
    # without them.
    if health.shortfall:
        return Retention(blocker=health.shortfall.text)
    catalog = health.catalog
    if not is_explicit and catalog.own_backups and catalog.own_backups[0].disputed:
        return Retention(
            blocker="no majority of members agreed on the data in the newest backup;"
            " `inv check-data`"
        )
    now = health.now
    own = RetentionSettings.of(config, keep)
    longest, pinned_by_others = longest_retention(own, catalog.own_backups, now)
    keep = keep if is_explicit else longest.keep
    # ``now`` comes from the hosts. If their clocks jump ahead, measure the window by
    # the control machine's clock instead.
    clock_skew = max(now - datetime.now(UTC), timedelta())
    window = timedelta(seconds=longest.wal_s) + clock_skew if longest.wal_s else None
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
    lost = backups_with_lost_writes(known_loss(config), catalog.own_backups)
    kept = {
        backup.name: "it contains writes that the cluster has lost" for backup in lost
    }
    kept |= {
        backup.name: "it records the longer retention of another project directory"
        for backup in pinned_by_others
    }
    old = [backup for backup in retention.expired_backups if backup.name not in kept]
    return replace(retention, kept=kept | retention.kept, expired_backups=old)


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
    has_expired = segments or retention.expired_backups
    if has_expired and run.sync.stale:
        blockers.append("this directory is stale, so its retention may be outdated")
    elif has_expired and not run.dry_run:
        unread = [
            backup for backup in retention.successors if backup.name != just_stored
        ]
        blockers += check_files(repository, unread).values()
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
    backups = retention.expired_backups
    if backups and not run.dry_run:
        with repository.writing() as store:
            yield from (backup.name for backup in store.remove_each(backups))
    else:
        yield from (backup.name for backup in backups)
