"""Periodic maintenance of the WAL archive.

Maintenance takes a new backup if one is due, merges segments into bundles, and deletes
expired WAL.
"""

from datetime import timedelta

from etcdops.config.settings import KeepSection
from etcdops.errors import Unhealthy
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Coverage, Damage
from etcdops.recovery.repository.expire import effective_retention, expire
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import backup_due_reason
from etcdops.recovery.store.archive.bundles import bundle_segments
from etcdops.recovery.store.archive.file_names import ARCHIVE_DIR, unfinished_paths
from etcdops.recovery.store.store import DeletionRefused, Store
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.archiver.archiver import back_up
from etcdops.tasks.backup.archiver.remote_wal import MemberSample

ABANDONED_AFTER = timedelta(days=1)


def maintain_archive(run: Run, sample: MemberSample) -> None:
    """Run one round of maintenance.

    ``sample`` is the sample that was taken for the newest segment. If the store refuses
    a deletion, the backup and expiry are still attempted before ``DeletionRefused`` is
    raised. Raise ``Unhealthy`` instead if the archive depends on a disputed backup, so
    that the operator is notified.
    """
    id_ = sample.cluster_id
    repository = Repository(run, id_)
    catalog = repository.catalog()
    damage = repository.damage(catalog)
    if reason := backup_due_reason(catalog, damage, id_, sample.status.version):
        run.ui.line(f"a backup is due: {reason}")
        back_up(repository, sample)
    try:
        with repository.writing() as store:
            _bundle(store, catalog, damage, sample)
    except DeletionRefused:
        _check_and_expire(repository)  # older files may no longer be locked
        raise
    _check_and_expire(repository)


def _bundle(
    store: Store, catalog: Catalog, damage: Damage, sample: MemberSample
) -> None:
    wals = [
        wal
        for timeline in reversed(catalog.followed)
        for wal in Coverage(timeline, damage).ranges
    ]
    bundle_segments(store, *wals)
    before = sample.time - ABANDONED_AFTER
    store.delete(*unfinished_paths(store.files(ARCHIVE_DIR), before))


def _check_and_expire(repository: Repository) -> None:
    health = repository.health()
    repository.remember_window(health.catalog)
    if dispute := health.dispute_reason:
        raise Unhealthy(dispute.message, hint=dispute.hint)
    # An empty rule keeps all backups; other tasks are responsible for deleting them.
    retention = effective_retention(repository.run.config, health, KeepSection())
    list(expire(repository, retention))
