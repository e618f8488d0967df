"""backup: stores a snapshot of the chosen timeline, and deletes old backups."""

from __future__ import annotations

import time
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import (
    OpsError,
    UsageError,
)
from etcdops.formats.etcd import quorum_and_leader
from etcdops.formats.etcd.releases import too_new
from etcdops.output import format_size
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.repository.expire import expire, retention_here
from etcdops.recovery.repository.metric import record_recovery_point
from etcdops.recovery.repository.new_backup import store_snapshot
from etcdops.recovery.repository.repository import open_repository
from etcdops.recovery.repository.store_health import unchosen
from etcdops.recovery.repository.timeline_switch import (
    choose_timeline,
    require_chosen,
    send_records,
)
from etcdops.recovery.snapshots.create import require_one_cluster
from etcdops.recovery.snapshots.record_metrics import exporting, record
from etcdops.remote.cluster.ask_members import ask_members
from etcdops.remote.runs.run import Run


def backup(
    run: Run,
    file: str = "",
    *,
    new_store: bool = False,
    new_timeline: bool = False,
    any_timeline: bool = False,
) -> None:
    """Store a snapshot of the cluster, and delete the old backups that ``backup.keep``
    does not keep.

    ``file``: also write it there. ``new_store``: the store need not have the last
    backup any more. ``new_timeline``: the running cluster replaces the stored one.
    ``any_timeline``: a repair needs the backup, even if it does not become the latest.
    """
    copy = _new_file(run, file) if file else None
    began = time.monotonic()
    run.announce_look()
    views = ask_members(run, also=rollback.PROBES)
    require_one_cluster(views)
    id_ = quorum_and_leader.cluster_id_of(views)
    with open_repository(run, id_) as repository:
        store = repository.store
        # before the new backup replaces the last one, which may be all that shows it
        if missing := rollback.find(repository, views):
            run.ui.warn(missing.reason.text)
        if not new_store:
            repository.refuse_other_store()
        if id_ and not (new_timeline or any_timeline or copy):
            require_chosen(repository.catalog(), id_)
        manifest = store_snapshot(run, views, repository, copy)
        if new_timeline:
            choose_timeline(repository, manifest.cluster_id)
        if new_store:
            repository.forget_window()
        send_records(repository)
        health = repository.health({manifest.member: manifest.cluster_id})
        catalog = health.catalog
        deleted: list[str] = []
        prune_error = None
        if not catalog.history.accepts(manifest.cluster_id):
            run.ui.warn(
                f"this backup does not become the latest, because nobody has chosen"
                f" its timeline; {unchosen(catalog, id_).hint}"
            )
        elif quorum_and_leader.is_corrupt(views):
            run.ui.warn(
                "no old backup was deleted: one from before the alarm CORRUPT may be"
                " needed"
            )
        else:
            try:
                retention = retention_here(run.config, health, run.config.backup.keep)
                for name in expire(repository, retention, manifest.name):
                    # one by one, to report what was deleted before an error
                    deleted.append(name)
                    run.ui.line(f"{name} deleted, as backup.keep says")
            except OpsError as error:
                prune_error = error
    record(run, "backup", manifest.taken, names=exporting(views))
    if catalog.history.chosen == [manifest.cluster_id]:
        record_recovery_point(run, manifest.taken, exporting(views))
    seconds = time.monotonic() - began
    if reason := too_new(manifest.etcd_version):
        run.ui.warn(reason.text)
    for failure in views.errors.values():
        run.ui.warn(f"{failure} (the backup is complete without this member)")
    where = f"{store.where} and {copy}" if copy else store.where
    run.emit(
        {**manifest.fields(), "store": store.where, "pruned": deleted},
        lambda: run.ui.result(
            f"{manifest.file}: revision {manifest.revision},"
            f" {format_size(manifest.size)} from {manifest.member}, verified and stored"
            f" in {where}; it took {seconds:.1f} s"
        ),
    )
    keys = catalog.listing.keys
    if keys.misfit and manifest.name in keys.for_other_keys and not any_timeline:
        raise OpsError(
            "the backup is stored, but backup.age.identity cannot read it",
            hint=keys.misfit.hint,
        )
    if prune_error:
        raise OpsError(
            f"the backup is complete, but old ones were not deleted: {prune_error}",
            hint=prune_error.hint,
        )


def _new_file(run: Run, name: str) -> Path:
    """The path of a file to write, in a folder if ``name`` is one; ``UsageError`` if it
    exists, or has no folder."""
    if "://" in name:
        raise UsageError(
            f"{name} is no file",
            hint="to store all backups in a bucket: `inv config backup.s3.bucket NAME`",
        )
    path = Path(name)
    with file_errors(path):
        if name.endswith("/") or not path.suffix:
            path.mkdir(mode=0o700, exist_ok=True)
        if path.is_dir():
            path /= f"{run.config.cluster.name}-{run.now():%Y%m%dT%H%M%SZ}.db"
        if run.config.backup.age:  # the copy is the stored file, and is named like it
            stem = path.name.removesuffix(".age")
            if run.config.backup.compress and not stem.endswith(".gz"):
                stem += ".gz"
            path = path.with_name(f"{stem}.age")
        if path.exists():
            raise UsageError(f"{name} exists already", hint="name a new file")
        if not path.parent.is_dir():
            hint = "make this folder first"
            raise UsageError(f"{path.parent} does not exist", hint=hint)
    return path
