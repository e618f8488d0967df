"""Adds a verified snapshot of the cluster, with its manifest, to the store."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.create import snapshot_cluster, warn_of_v2_keys
from etcdops.recovery.snapshots.read_trust import read_trust
from etcdops.recovery.store import workspace
from etcdops.recovery.store.age_keys import key_misfit
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.recovery.store.store import part_of
from etcdops.remote.runs.run import Run


def backup_without_pruning(run: Run, views: Views, repository: Repository) -> Manifest:
    """Store a snapshot of the cluster, for a task that is not `backup`."""
    repository.refuse_other_store()
    return store_snapshot(run, views, repository)


def _copy(content: Iterable[bytes], target: Path) -> None:
    """Write the user's own copy, whole or not at all."""
    part = part_of(target)
    with file_errors(target):
        part.unlink(missing_ok=True)  # of a killed run
        try:
            with create_private(part) as stream:
                stream.writelines(content)
            part.rename(target)
        finally:
            part.unlink(missing_ok=True)


def store_snapshot(
    run: Run, views: Views, repository: Repository, copy: Path | None = None
) -> Manifest:
    store = repository.store
    run.sync.require_recipients()
    warn_of_v2_keys(run)
    if misfit := key_misfit(run.config):
        run.ui.warn(misfit.message)
    with workspace.workspace_for(run.config) as work:
        run.ui.step(f"Back up {run.config.cluster.name} to {store.where}")
        path = work / "snapshot.db"
        repository.listing()  # before the snapshot, which must not be older
        manifest = snapshot_cluster(run, views, path)
        stored = add_backup(repository, path, manifest, list(views))
        if copy:
            own = store.read(stored.file) if stored.encrypted else read_chunks(path)
            _copy(own, copy)
    return stored


def add_backup(
    repository: Repository, path: Path, manifest: Manifest, hosts: Sequence[str]
) -> Manifest:
    """Store a verified snapshot as an ordinary backup, with what ``hosts`` enforce."""
    run = repository.run
    catalog = repository.catalog(manifest.cluster_id)
    known = {
        "retention": RetentionSettings.of(run.config),
        "trust": read_trust(run, hosts),
        "accepted": catalog.history.accepts(manifest.cluster_id),
        "stored_revision": catalog.timeline(manifest.cluster_id).stored_revision,
    }
    with run.ui.transfer("store") as progress:
        stored = repository.add(path, manifest.model_copy(update=known), progress)
    repository.remember_backup(stored)
    return stored
