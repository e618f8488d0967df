"""Take the final backup of a cluster that is being destroyed.

The backup is stored before any data is set aside, so an interruption at any point
leaves either the backup or the members' data in place.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, OpsError
from etcdops.formats.etcd.quorum_and_leader import cluster_id_of, quorum
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.output import count
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.new_backup import add_backup, backup_without_pruning
from etcdops.recovery.repository.timeline_switch import send_records
from etcdops.recovery.snapshots.create import snapshot_cluster
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.preflight.member_list import token_time
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandKilled
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.survivors import save_newest

SCRIPT_FAILURES = {HostError, CommandKilled}  # exact types; the connection worked
KEEP_DATA_HINT = "omit --delete-data to leave the data on the hosts"


@dataclass
class FinalBackup:
    """A backup of the running cluster, followed if needed by one after it stops.

    Attributes:
        restore_target: The argument for ``inv restore`` that restores this cluster.
            Data that is not on the chosen timeline, such as that of a rehearsal, must
            not become ``latest``, so it is identified by name or path.
    """

    run: Run
    old: OldCluster
    deletes_data: bool
    restore_target: str = "latest"
    _live_backup: Manifest | None = None

    def store_running(self) -> None:
        """Back up the running cluster, so that a store failure changes nothing."""
        try:
            with open_backups(self.run) as backups:
                self._live_backup = self._store_snapshot(backups)
        except OpsError as error:
            alternative = (
                "to keep the data on this machine instead: `inv stop`; then"
                " `inv destroy`"
            )
            error.hint = "; ".join(filter(None, [error.hint, alternative]))
            raise

    def _store_snapshot(self, backups: Backups) -> Manifest:
        run = self.run
        repository = backups.repository
        repository.require_store()
        views = query_members(run)
        id_ = cluster_id_of(views)
        if repository.catalog(id_).history.accepts(id_):
            manifest = backup_without_pruning(run, views, repository)
            run.ui.line(manifest.file)
            send_records(repository)
            return manifest
        path = backups.work / "last-snapshot.db"
        manifest = repository.add_rescue(path, snapshot_cluster(run, views, path))
        if manifest not in repository.manifests():
            raise OpsError("could not write the final backup to the store")
        self.restore_target = manifest.name
        return manifest

    def store_stopped(self) -> None:
        """Back up any writes on the stopped members that the store is missing."""
        if self._is_complete():
            return
        with open_backups(self.run) as backups:
            clusters = self._clusters()
            for names in clusters:
                if snapshot := self._read(backups, names):
                    target = self._store(backups, snapshot, names)
                    if names is clusters[0]:
                        self.restore_target = target

    def _is_complete(self) -> bool:
        """Return whether the backup of the running cluster includes every write."""
        if not self._live_backup:
            return False
        reached = self.run.fleet.try_all(rollback.read_data_mark, self.old.survivors)
        revisions = [data.revision for data in reached.values() if data]
        if len(revisions) < len(self.old.survivors):
            return False
        later = max(revisions, default=0) - self._live_backup.revision
        if later > 0:
            self.run.ui.line(f"{count(later, 'write')} came after the final backup")
        return later <= 0

    def _clusters(self) -> list[list[str]]:
        """Group the members that have readable data by cluster.

        WALs can be compared only within a group. The current cluster comes first: the
        one with the newest token, or else with the most members.
        """
        old = self.old
        if old.damaged and len(old.survivors) < quorum(len(old.facts)):
            self._warn_or_abort(
                f"the data of {', '.join(old.damaged)} is damaged",
                "to recover the writes in its WAL: `inv recover`",
            )
        groups: dict[object, list[str]] = {}
        for name in old.survivors:
            # After a manual restore, separate clusters can record the same ID.
            id_ = name if old.split else old.facts[name].identity.get("cluster_id")
            groups.setdefault(id_, []).append(name)
        return sorted(
            groups.values(),
            key=lambda names: (token_time(old.facts[names[0]].token), len(names)),
            reverse=True,
        )

    def _read(self, backups: Backups, names: Sequence[str]) -> Snapshot | None:
        try:
            saved = save_newest(self.run, names, backups)
        except HostsFailed as error:
            if {type(failure) for failure in error.failures} - SCRIPT_FAILURES:
                raise  # for example a lost connection, which a retry may fix
            self._warn_or_abort(error.summary, "fix that error")
            return None
        if saved.warnings:
            self._warn_or_abort(f"{saved.source} is damaged or unconfirmed", "")
        return saved.snapshot

    def _store(self, backups: Backups, snapshot: Snapshot, names: Sequence[str]) -> str:
        """Store ``snapshot``, and return the restore target for its cluster."""
        repository = backups.repository
        assert snapshot.manifest
        manifest = self._with_members(snapshot.manifest)
        id_ = manifest.cluster_id
        catalog = repository.catalog(id_)
        # After an interrupted run, the remaining members may be behind the store.
        is_behind = manifest.revision < catalog.timeline(id_).stored_revision
        if catalog.history.accepts(id_) and not (is_behind or self.old.split):
            try:
                repository.refuse_other_store()
                stored = add_backup(repository, snapshot.path, manifest, names)
            except OpsError as error:
                self.run.ui.warn(f"could not store the final backup: {error}")
            else:
                self.run.ui.line(stored.file)
                send_records(repository)
                return self.restore_target
        rescue = repository.add_rescue(snapshot.path, manifest)
        if rescue in repository.manifests():
            return self.restore_target if is_behind else rescue.name
        self._warn_or_abort("it could not be written to the store", "repair the store")
        here = repository.local_rescues()
        return next((path for path in here if here[path] == rescue), "latest")

    def _with_members(self, manifest: Manifest) -> Manifest:
        """Return ``manifest`` with the real member list and backup schedule.

        A stopped member's data is read as a single-member cluster.
        """
        config = self.run.config
        scheme = "https" if config.cluster.tls else "http"
        facts = self.old.facts
        members = tuple(
            RecordedMember(
                str(facts[member.name].identity.get("member_id", "")),
                member.name,
                (member.peer_endpoint.url(scheme),),
                (member.client_endpoint.url(scheme),),
            )
            for member in config.members
        )
        scheduled = any(paths.BACKUP_TIMER in fact.paths for fact in facts.values())
        return manifest.model_copy(update={"members": members, "scheduled": scheduled})

    def _warn_or_abort(self, why: str, repair: str) -> None:
        """Warn about an incomplete backup, or abort if the data would be deleted."""
        message = f"the final backup may be missing writes: {why}"
        if self.deletes_data:
            raise OpsError(
                f"etcd is stopped, but nothing was removed, because {message}",
                hint="; ".join(filter(None, [repair, KEEP_DATA_HINT])),
            )
        self.run.ui.warn(f"{message}; the data stays on the hosts")
