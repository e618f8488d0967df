"""Take a verified snapshot of the cluster, and add it to the store as a backup."""

from collections.abc import Sequence
from pathlib import Path

from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.create import snapshot_cluster, warn_about_v2_keys
from etcdops.recovery.snapshots.read_trust import read_trust
from etcdops.recovery.store import workspace
from etcdops.recovery.store.age_keys import key_mismatch
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.remote.runs.run import Run


def backup_without_pruning(run: Run, views: Views, repository: Repository) -> Manifest:
    """Take and store a backup on behalf of another task, without deleting old ones."""
    # This also lists the store, which must happen before the snapshot is taken: the
    # manifest records the store's highest revision at that point.
    repository.refuse_other_store()
    with workspace.workspace_for(run.config) as work:
        path = work / "snapshot.db"
        manifest = take_snapshot(run, views, path, repository.store.where)
        return add_backup(repository, path, manifest, list(views))


def take_snapshot(run: Run, views: Views, path: Path, destination: str) -> Manifest:
    """Save a verified snapshot to ``path``; ``destination`` is only for display."""
    run.sync.require_recipients()
    warn_about_v2_keys(run)
    if mismatch := key_mismatch(run.config):
        run.ui.warn(mismatch.message)
    run.ui.step(f"Back up {run.config.cluster.name} to {destination}")
    return snapshot_cluster(run, views, path)


def add_backup(
    repository: Repository, path: Path, manifest: Manifest, hosts: Sequence[str]
) -> Manifest:
    """Store a verified snapshot as a regular backup.

    The manifest also records the CAs and revocations that ``hosts`` enforce.
    """
    run = repository.run
    catalog = repository.catalog(manifest.cluster_id)
    fields = {
        "retention": RetentionSettings.of(run.config),
        "trust": read_trust(run, hosts),
        "accepted": catalog.history.accepts(manifest.cluster_id),
        "stored_revision": catalog.timeline(manifest.cluster_id).stored_revision,
    }
    with run.ui.transfer("store") as progress:
        stored = repository.add(path, manifest.model_copy(update=fields), progress)
    repository.remember_backup(stored)
    return stored
