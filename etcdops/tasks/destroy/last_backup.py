"""The last backup of a cluster that is destroyed, and the writes that come after it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

from etcdops.errors import OpsError
from etcdops.formats.etcd.quorum_and_leader import cluster_id_of
from etcdops.output import count
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.new_backup import backup_without_pruning
from etcdops.recovery.repository.repository import open_repository
from etcdops.recovery.repository.timeline_switch import send_records
from etcdops.recovery.snapshots.create import snapshot_cluster
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.ask_members import ask_members
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.recover import save_survivors


@dataclass
class FinalBackup:
    """``manifest``: of the stored snapshot that has all writes, once there is one."""

    run: Run
    manifest: Manifest | None = None

    @property
    def way_back(self) -> str:
        """The command that restores it. `latest` never means a rescue backup."""
        manifest = self.manifest
        if not manifest:  # an earlier run may have stored it
            with suppress(OpsError), open_repository(self.run) as repository:
                manifest = last_stored(repository.catalog())
        if not manifest:
            return "no backup is known, see `inv snapshot.list`"
        is_rescue = manifest.purpose == "rescue"
        return f"`inv restore {manifest.name if is_rescue else 'latest'}`"

    def store(self) -> None:
        """While the cluster serves. It deletes no old backup."""
        try:
            with open_backups(self.run) as backups:
                self.manifest = _store_snapshot(backups)
        except OpsError as error:
            without = (
                "to go on without a last backup: `inv stop`; then run the same command"
                " again"
            )
            error.hint = "; ".join(filter(None, [error.hint, without]))
            raise

    def add_later_writes(self) -> None:
        """When all members have stopped. Clients may have written until then."""
        run = self.run
        assert self.manifest
        reached = run.fleet.all(rollback.data_of)
        revisions = {name: data.revision for name, data in reached.items() if data}
        if not revisions:
            run.ui.warn("no member tells whether writes came after the last backup")
            return
        furthest = max(revisions, key=lambda name: revisions[name])
        later = revisions[furthest] - self.manifest.revision
        if later <= 0:
            return
        writes = count(later, "write")
        run.ui.line(f"{writes} came after the last backup")
        with open_backups(run) as backups:
            snapshot, _ = save_survivors(run, [furthest], backups)
            if snapshot.manifest not in backups.repository.manifests():
                raise OpsError(
                    f"etcd is stopped, and the store lacks the last {writes}",
                    hint="the same command goes on without them; or `inv recover`",
                )
        self.manifest = snapshot.manifest


def last_stored(catalog: Catalog) -> Manifest | None:
    """The newest backup. A rescue counts only if it has writes that `latest` lacks,
    and that no restore has replaced."""
    history = catalog.history
    for backup in catalog.own_backups:
        if backup.purpose != "rescue":
            return backup
        if backup.cluster_id in history.chosen:
            if backup.revision > catalog.timeline(backup.cluster_id).stored_revision:
                return backup
        elif all(record.began < backup.taken for record in history.switches):
            return backup
    return None


def _store_snapshot(backups: Backups) -> Manifest:
    """A cluster that the store does not keep to must not change what `latest` means."""
    run = backups.run
    repository = backups.repository
    repository.require_store()
    views = ask_members(run)
    id_ = cluster_id_of(views)
    if not repository.catalog(id_).history.accepts(id_):
        path = backups.work / "last-snapshot.db"
        rescue = repository.add_rescue(path, snapshot_cluster(run, views, path))
        if rescue not in repository.manifests():
            raise OpsError("the store has not taken the last backup")
        return rescue
    manifest = backup_without_pruning(run, views, repository)
    run.ui.line(manifest.file)
    send_records(repository)
    return manifest
