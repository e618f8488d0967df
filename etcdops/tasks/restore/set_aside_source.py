"""Turn the data that a restore has set aside into a snapshot, to undo that restore.

The rescue backup is taken while the old cluster still accepts writes, to keep the
downtime short. Only the set-aside data has the last of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from etcdops.errors import OpsError, Reason, Refused, UsageError
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tasks.restore import member_copy
from etcdops.tasks.restore.candidates import Candidate
from etcdops.tasks.restore.member_copy import SALVAGE_HINT, MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.recover_from_wal import replay_to_end


def read_set_aside(backups: Backups, old: OldCluster, aside: str) -> Snapshot:
    """Return the newest state in the data that is set aside as ``aside``."""
    run = backups.run
    names = [name for name, state in old.restores.items() if aside in state.set_aside]
    if not names:
        raise UsageError(
            f"no host has old data named {aside}",
            hint="for another way to undo the last restore: `inv restore-undo`",
        )
    copies = [MemberCopy.with_wal(run, name, backups.work, aside) for name in names]
    # A host that had missed an earlier restore had the data of a different cluster.
    [(id_, _)] = Counter(copy.cluster_id for copy in copies).most_common(1)
    own = [copy for copy in copies if copy.cluster_id == id_]
    chosen = _newest_database(own)
    if not (chosen and all(chosen.reaches(copy.wal.end) for copy in own)):
        chosen = member_copy.choose(_replay(backups, id_), own)
    if not chosen:
        raise Refused(
            f"no host has usable data in {aside}",
            details=[Reason(copy.error, host=copy.name) for copy in own],
            hint=f"{SALVAGE_HINT}; or restore a -rescue backup: `inv snapshot.list`",
            kind="no-data",
        )
    run.left_to_do += member_copy.announce(run.ui, chosen, copies)
    # Every acknowledged write is on a majority of the members.
    if len(own) < quorum(len(run.names)):
        run.ui.warn(
            f"writes after revision {chosen.snapshot.info.revision} may be missing,"
            f" because {aside} is only on {', '.join(copy.name for copy in own)}"
        )
    return chosen.snapshot


def _newest_database(copies: Sequence[MemberCopy]) -> Candidate | None:
    """Read only those databases that may have more than the ones before them."""
    chosen = None
    for copy in sorted(copies, key=lambda copy: copy.wal.end, reverse=True):
        if not chosen or not chosen.reaches(copy.wal.end) or copy.wal.tail_problem:
            copy.rebuild()
            chosen = member_copy.choose(chosen, [copy])
    return chosen


def _replay(backups: Backups, id_: str) -> Candidate | None:
    """Replay the WALs of all hosts onto a backup, in place of damaged databases."""
    try:
        return replay_to_end(Executor.with_hosts(backups, id_), id_, "the WAL")
    except OpsError as error:
        backups.run.ui.warn(f"could not replay the WAL onto a backup: {error}")
        return None
