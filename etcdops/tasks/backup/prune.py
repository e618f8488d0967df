"""The ``snapshot.prune`` task: apply the retention settings to the store.

``backup.keep`` controls the backups, and ``backup.continuous.keep`` the WAL archive.
"""

from __future__ import annotations

from etcdops.config.settings import KeepSection
from etcdops.errors import UsageError
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.repository.expire import effective_retention, expire
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import Retention
from etcdops.recovery.store.manifest import Manifest, describe_other_cluster
from etcdops.remote.runs.run import Run


def prune(run: Run, id_: str = "", *, keep: int = 0) -> None:
    """Delete this cluster's expired backups, and report why the others are kept.

    Args:
        id_: The cluster ID, if known.
        keep: If nonzero, keep this many of the newest backups instead of applying
            ``backup.keep``.
    """
    if keep < 0:
        raise UsageError("--keep must be a number of backups")
    rule = KeepSection(last=keep) if keep else run.config.backup.keep
    repository = Repository(run, id_)
    health = repository.health()
    catalog = health.catalog
    retention = effective_retention(run.config, health, rule, bool(keep))
    deleted = []
    for name in expire(repository, retention):
        deleted.append(name)
        run.ui.result(f"{name}  {'would be deleted' if run.dry_run else 'deleted'}")
    for problem in repository.store.damaged:
        run.ui.warn(f"{problem}; not deleted")
    for backup in catalog.listing.backups:
        is_ours = (backup.cluster, backup.purpose) == (catalog.cluster, "backup")
        if is_ours and backup.name not in deleted:
            run.ui.result(
                f"{backup.name}  kept: {_keep_reason(backup, catalog, retention)}"
            )
    if not deleted:
        run.ui.result("nothing to do")


def _keep_reason(backup: Manifest, catalog: Catalog, retention: Retention) -> str:
    if backup.cluster_id not in catalog.timelines or not catalog.history.is_ours:
        return f"from {describe_other_cluster(backup)}"
    if retention.blocker or backup in retention.expired_backups:
        return "a restore might still need it"
    return retention.kept.get(backup.name, "it is not on the chosen timeline")
