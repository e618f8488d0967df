"""The final snapshot of a cluster whose data a restore is about to replace.

It is stored as a rescue backup, so that the old data outlives the hosts' copies.
"""

from etcdops.errors import (
    CommandTimeout,
    ConnectionLost,
    LockLost,
    OpsError,
    Unreachable,
)
from etcdops.formats.etcd.credentials import Denied
from etcdops.formats.etcd.split_brain import find_subclusters
from etcdops.host_results import HostResults
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots import create
from etcdops.remote.hosts.facts import views_of
from etcdops.tasks.restore.old_cluster import OldCluster, unsaved_data_reason

SAVE_LAST_SNAPSHOT = "save a final snapshot of the current cluster"


# If the last snapshot of a healthy cluster fails with one of these errors, the restore
# stops instead of continuing without it.
RETRYABLE_ERRORS = (Denied, Unreachable, ConnectionLost, CommandTimeout, LockLost)


def save_last_snapshot(backups: Backups, old: OldCluster) -> None:
    """Store a rescue backup of the running cluster, or of each after a split brain.

    Without a quorum, the snapshot comes from the most up-to-date member.
    """
    run = backups.run
    parts = find_subclusters(views_of(old.facts))
    for part in parts:
        views = HostResults({name: old.facts[name].view for name in part.names})
        path = backups.work / "last-snapshot.db"
        what = part if len(parts) > 1 else "the current cluster"
        run.ui.step(f"Take a final snapshot of {what}")
        try:
            manifest = create.snapshot_best_effort(run, views, path)
            backups.repository.add_rescue(path, manifest)
        except OpsError as error:
            # A full disk or damaged data may be the very reason for the restore.
            is_transient = all(
                isinstance(failure, RETRYABLE_ERRORS) for failure in error.failures
            )
            if is_transient and create.can_take_complete_snapshot(views):
                raise
            run.warn_and_continue(
                f"could not save a final snapshot: {error.summary}; continuing with"
                " the restore, which keeps the old data on each host",
                unsaved_data_reason(", ".join(sorted(part.names))),
            )
        finally:
            # This run may save another snapshot to the same path.
            path.unlink(missing_ok=True)
