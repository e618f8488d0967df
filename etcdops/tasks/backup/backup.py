"""The ``backup`` task: store a snapshot, and delete expired backups.

``backup`` lists the phases, which are described under "The path of backup" in
DESIGN.md. No backup is deleted until the new one is verified and stored.
"""

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from etcdops.errors import NeedsAttention, OpsError
from etcdops.formats.etcd import quorum_and_leader
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.releases import unsupported_release_reason
from etcdops.formats.etcd.running_restore import refuse_during_restore, running_restore
from etcdops.output import format_size
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.repository.expire import effective_retention, expire
from etcdops.recovery.repository.freshness_metric import record_recovery_point
from etcdops.recovery.repository.last_seen import MOUNT_HINT
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.store_health import unchosen_reason
from etcdops.recovery.repository.timeline_switch import (
    choose_timeline,
    require_chosen,
    send_records,
)
from etcdops.recovery.snapshots.create import require_one_cluster
from etcdops.recovery.snapshots.record_metrics import exporting_members, record
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.output_file import backup_copy_path
from etcdops.tasks.backup.save import StoreAttempt, save


def backup(
    run: Run,
    file: str = "",
    *,
    new_store: bool = False,
    new_timeline: bool = False,
    for_repair: bool = False,
) -> None:
    """Store a snapshot of the cluster, and delete the backups that have expired.

    Args:
        file: Also write the snapshot to this path, even if the store fails.
        new_store: Accept a store that is missing the last backup from this machine.
        new_timeline: Make the running cluster's timeline the chosen one.
        for_repair: The backup precedes a repair, so take it even if it will not become
            the latest or can only be saved locally.

    Raises:
        NotStored: The store failed, and the backup was saved locally.
    """
    copy = backup_copy_path(run, file) if file else None
    started = time.monotonic()
    views = inspect_members(run)
    repository = Repository(run, quorum_and_leader.cluster_id_of(views))
    attempt = StoreAttempt(is_required=not (copy or for_repair))
    check_store(repository, views, attempt, new_store, new_timeline)
    manifest, local = save(repository, views, attempt, copy)

    if attempt.error:
        assert local
        document = {"file": str(local), "store": "", "stored": False, "pruned": []}
        _emit(run, views, manifest, document, f"saved as {local}", started)
        raise _not_stored_error(attempt.error, local)

    try:
        update_records(repository, manifest, new_store, new_timeline)
        pruning = delete_expired(repository, views, manifest)
        record_metrics(run, views, manifest, pruning.catalog)
        report(repository, views, manifest, pruning, copy, started)
    except OpsError as error:
        if not for_repair:
            raise
        run.ui.warn(f"{error}; the repair continues, because its backup is stored")


def inspect_members(run: Run) -> Views:
    """Query the members, and raise ``Unhealthy`` if they form several clusters."""
    run.announce_inspection()
    views = query_members(run, also=rollback.PROBES)
    require_one_cluster(views)
    return views


def check_store(
    repository: Repository,
    views: Views,
    attempt: StoreAttempt,
    new_store: bool,
    new_timeline: bool,
) -> None:
    """List the store, and check that it is the usual one and follows this cluster."""
    id_ = repository.id_
    # Check for lost writes first: the previous backup may be the only evidence of
    # them, and the new one may replace it.
    if missing := rollback.find(repository, views):
        repository.run.ui.warn(missing.reason.text)
    with attempt.trying():
        # List the store first, so that the snapshot is newer than the listing.
        listing = repository.listing()
        if listing.missing_backup_reason and not new_store:
            if attempt.is_required:
                repository.refuse_other_store()
            # Not a refusal, because the backup is still saved locally.
            raise OpsError(listing.missing_backup_reason, hint=MOUNT_HINT)
    if id_ and attempt.is_required and not new_timeline:
        if not repository.catalog().history.accepts(id_):
            refuse_during_restore(views)
        require_chosen(repository.catalog(), id_)


def update_records(
    repository: Repository, manifest: Manifest, new_store: bool, new_timeline: bool
) -> None:
    """Record what the flags have decided, and store any unsent timeline records."""
    if new_timeline:
        choose_timeline(repository, manifest.cluster_id)
    if new_store:
        repository.forget_window()
    send_records(repository)


@dataclass
class Pruning:
    """The outcome of deleting expired backups.

    Attributes:
        catalog: The store's contents before any deletion.
        error: What stopped the deletion. It is raised once the backup is reported.
    """

    catalog: Catalog
    deleted: list[str] = field(default_factory=list)
    error: OpsError | None = None


def delete_expired(repository: Repository, views: Views, manifest: Manifest) -> Pruning:
    """Delete the backups that backup.keep does not retain, if that is safe."""
    run = repository.run
    health = repository.health({manifest.member: manifest.cluster_id})
    catalog = health.catalog
    pruning = Pruning(catalog)
    if not catalog.history.accepts(manifest.cluster_id):
        reason = running_restore(views) or unchosen_reason(catalog, repository.id_)
        run.ui.warn(
            "this backup does not become the latest, because its timeline has not been"
            f" chosen; {reason.hint}"
        )
    elif quorum_and_leader.is_corrupt(views):
        run.ui.warn(
            "no old backups were deleted: one from before the CORRUPT alarm may be"
            " needed"
        )
    else:
        try:
            retention = effective_retention(run.config, health, run.config.backup.keep)
            for name in expire(repository, retention, manifest.name):
                # Append one at a time, so that an error keeps the names so far.
                pruning.deleted.append(name)
                run.ui.line(f"{name} deleted according to backup.keep")
        except OpsError as error:
            pruning.error = error
    return pruning


def record_metrics(
    run: Run, views: Views, manifest: Manifest, catalog: Catalog
) -> None:
    """Record the backup's time on the hosts that export metrics."""
    record(run, "backup", manifest.taken, names=exporting_members(views))
    if catalog.history.chosen == [manifest.cluster_id] and not manifest.disputed:
        record_recovery_point(run, manifest.taken, exporting_members(views))


def report(
    repository: Repository,
    views: Views,
    manifest: Manifest,
    pruning: Pruning,
    copy: Path | None,
    started: float,
) -> None:
    """Report the stored backup, then fail if it is unreadable or the pruning failed."""
    store = repository.store.where
    document = {"store": store, "stored": True, "pruned": pruning.deleted}
    where = f"{store} and {copy}" if copy else store
    _emit(repository.run, views, manifest, document, f"stored in {where}", started)
    keys = pruning.catalog.listing.keys
    if keys.mismatch and manifest.name in keys.undecryptable_backups:
        raise OpsError(
            "the backup is stored, but backup.age.identity cannot read it",
            hint=keys.mismatch.hint,
        )
    if pruning.error:
        raise OpsError(
            "the backup is complete, but old backups could not be deleted:"
            f" {pruning.error}",
            hint=pruning.error.hint,
        )


def _emit(
    run: Run,
    views: Views,
    manifest: Manifest,
    document: Mapping[str, object],
    outcome: str,
    started: float,
) -> None:
    seconds = time.monotonic() - started
    if reason := unsupported_release_reason(manifest.etcd_version):
        run.ui.warn(reason.text)
    for failure in views.errors.values():
        run.ui.warn(f"{failure} (the backup is complete without this member)")
    run.emit(
        {**manifest.fields(), **document},
        f"{manifest.file}: revision {manifest.revision}, {format_size(manifest.size)}"
        f" from {manifest.member}, verified and {outcome}; it took {seconds:.1f} s",
    )


class NotStored(NeedsAttention):
    """The backup is complete, but only on the control machine."""


def _not_stored_error(error: OpsError, local: Path) -> NotStored:
    retry = "when the store works again: `inv backup`"
    return NotStored(
        f"the backup is only in {local}, because the store failed: {error}",
        hint="; ".join(filter(None, [error.hint, retry])),
    )
