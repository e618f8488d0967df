"""The ``snapshot.prune`` task: apply the retention settings, or delete one backup.

``backup.keep`` controls the backups, and ``backup.continuous.keep`` the WAL archive.
"""

from etcdops.config.settings import KeepSection
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.repository.expire import (
    PROTECTED,
    effective_retention,
    expire,
    retention_of_one,
)
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import Retention
from etcdops.recovery.repository.stored_backup import name_of_backup, stored_backup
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


def prune_one(run: Run, word: str) -> None:
    """Delete one backup after confirmation, unless it is protected or needed."""
    repository = Repository(run)
    backup = stored_backup(repository, name_of_backup(repository, word))
    name = backup.name
    _plan_deletion(repository, backup)
    run.confirm(
        f"{name} will be deleted from {repository.store.where}",
        otherwise="nothing was deleted",
    )
    repository.forget_listing()  # the store may have changed during the prompt
    retention = _plan_deletion(repository, backup)
    if not list(expire(repository, retention)):
        raise OpsError(f"{name} was not deleted", hint="`inv snapshot.list`")
    run.ui.result(f"{name}  {'would be deleted' if run.dry_run else 'deleted'}")
    last = repository.last_backup
    if last and last.manifest.name == name and not run.dry_run:
        # Otherwise, the next backup would suspect that the store is not mounted.
        for successor in retention.successors[-1:]:
            repository.remember_backup(successor)
    if backup.scheduled and not backup.digits and backup.purpose == "backup":
        run.ui.line(
            f"{backup.member} may still have its own copy, which upkeep collects again"
            " if backup.keep retains it"
        )


def _plan_deletion(repository: Repository, backup: Manifest) -> Retention:
    """Return the plan that deletes ``backup``, or raise ``Refused``."""
    health = repository.health()
    refusal = f"cannot delete {backup.name}"
    if not _is_own(backup, health.catalog):
        raise Refused(
            f"{refusal}: it belongs to a different cluster",
            hint="run this command in that cluster's project directory",
            kind="snapshot-of-other-cluster",
        )
    retention = retention_of_one(repository.run.config, health, backup)
    if retention.expired_backups:
        return retention
    if retention.blocker:
        raise Refused(
            f"{refusal}, because a restore might need it: {retention.blocker}",
            hint="`inv status`",
            kind="backup-needed",
        )
    reason = retention.kept[backup.name]
    if backup.name in health.catalog.listing.protected:
        raise Refused(
            f"{refusal}: {reason}",
            hint=f"to release it: `inv snapshot.keep {backup.name} --release`",
            kind="backup-protected",
        )
    raise Refused(
        f"{refusal}: {reason}",
        hint=(
            "it can be deleted once later backups cover the recovery window; to take"
            " one: `inv backup`"
        ),
        kind="backup-needed",
    )


def _is_own(backup: Manifest, catalog: Catalog) -> bool:
    return catalog.history.is_ours and backup.name in catalog.own_files


def _keep_reason(backup: Manifest, catalog: Catalog, retention: Retention) -> str:
    if backup.name in catalog.listing.protected:
        return PROTECTED
    if not _is_own(backup, catalog):
        return f"from {describe_other_cluster(backup)}"
    if retention.blocker or backup in retention.expired_backups:
        return "a restore might still need it"
    return retention.kept.get(backup.name, "it is not on the chosen timeline")
