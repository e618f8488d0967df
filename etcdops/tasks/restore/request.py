"""Turn what the operator asked to restore into a snapshot on the control machine."""

from dataclasses import dataclass
from functools import cached_property

from etcdops.recovery.execution.restored_snapshot import (
    latest_in_store,
    snapshot_at,
    without_wal,
)
from etcdops.recovery.plan import planner
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.source_cluster import open_source_backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest, LocalFile
from etcdops.tasks.restore import newer_than_latest
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.canary_revisions import CanaryRevisions
from etcdops.tasks.restore.from_member import snapshot_member
from etcdops.tasks.restore.from_set_aside import read_set_aside
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.source import MemberSource, SetAsideSource, Source
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.verdict import Overrides


@dataclass(frozen=True)
class RestoreRequest:
    """A request to replace the data of the cluster ``old`` with ``source``.

    Attributes:
        backups: The backups in this cluster's own store.
        of_cluster: The name of the cluster whose backup to restore, or ''.
        as_it_is: Whether to restore Patroni's keys unedited.
    """

    backups: Backups
    old: OldCluster
    source: Source
    of_cluster: str
    as_it_is: bool
    overrides: Overrides

    @property
    def is_copy(self) -> bool:
        """Whether the source belongs to a different cluster."""
        return self.of_cluster not in ("", self.backups.run.config.cluster.name)

    @cached_property
    def canary(self) -> CanaryRevisions:
        return CanaryRevisions(self.backups.repository, self.old)

    def inspect_store(self, *, is_restored: bool) -> StaleDirectory:
        """List the store, and return what the project directory is missing from it.

        ``is_restored`` means that an interrupted run has already replaced the data.
        """
        repository = self.backups.repository
        if isinstance(self.source, Latest) and not (self.is_copy or is_restored):
            # Fail now, before any step continues without the store.
            repository.require_store()
        return StaleDirectory.find(repository)

    def fetch_snapshot(self) -> Snapshot:
        """Fetch or build the verified snapshot that the source refers to."""
        own = self.backups
        source = self.source
        old = self.old
        canary = self.canary.in_store
        if isinstance(source, MemberSource):
            snapshot = snapshot_member(own, old, source.name, self.overrides)
            return without_wal(own, snapshot, canary)
        if isinstance(source, SetAsideSource):
            snapshot, _ = read_set_aside(own, old.restores, source.name, self.overrides)
            return without_wal(own, snapshot, canary)
        with open_source_backups(self.of_cluster, own) as backups:
            match source:
                case LocalFile() | Backup():
                    snapshot = backups.identify(backups.find(source))
                    return without_wal(backups, snapshot, canary)
                case Latest():
                    return latest_in_store(backups, source, canary)
                case AtTime() | AtRevision():
                    return snapshot_at(backups, source, canary)

    def check_omitted_writes(self, snapshot: Snapshot) -> None:
        """Refuse or warn if no member serves, and the hosts may have later writes."""
        old = self.old
        source = self.source
        if old.with_quorum or isinstance(source, MemberSource):
            return
        # The interrupted run has already decided this, and has stopped the cluster.
        is_resumed = old.unfinished_swap.endswith(snapshot.fingerprint)
        if isinstance(source, Latest) and not (self.is_copy or is_resumed):
            catalog = self.backups.repository.catalog()
            id_ = source.timeline or planner.chosen_timeline(catalog).id
            newer_than_latest.check(self.backups, old, id_, snapshot, self.overrides)
            if id_ == old.recorded_id:
                return
        if warning := old.newer_data_warning(snapshot.manifest):
            self.backups.run.ui.warn(warning)

    def plan_cutover(
        self, snapshot: Snapshot, stale: StaleDirectory
    ) -> ApplicationCutover:
        """Plan what the applications need in order to work with ``snapshot``."""
        return ApplicationCutover.plan(
            self.backups.run,
            self.old,
            snapshot,
            as_it_is=self.as_it_is,
            is_copy=self.is_copy,
            old_passwords=stale.old_passwords,
            backups=self.backups,
        )
