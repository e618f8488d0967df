"""``restore --from-set-aside``: undo a restore with the data that it has replaced.

It is needed if the rescue backup is missing, or was taken while a degraded cluster
still accepted writes. Only the set-aside data has the last of them.
"""

from collections import Counter
from collections.abc import Mapping

from etcdops.errors import Reason, Refused, UsageError
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tasks.restore import verdict
from etcdops.tasks.restore.member_copy import SALVAGE_HINT, MemberCopy
from etcdops.tasks.restore.search import Search
from etcdops.tasks.restore.verdict import Overrides


def read_set_aside(
    backups: Backups,
    states: Mapping[str, RestoreState],
    aside: str,
    overrides: Overrides,
) -> tuple[Snapshot, bool]:
    """Return the last state of the cluster whose data is set aside as ``aside``.

    Also return whether it is known to have every acknowledged write.
    """
    run = backups.run
    names = [name for name, state in states.items() if aside in state.set_aside]
    if not names:
        raise UsageError(
            f"no host has old data named {aside}",
            hint="for another way to undo the last restore: `inv restore-undo`",
        )
    copies = [MemberCopy.with_wal(run, name, backups.work, aside) for name in names]
    copies.sort(key=lambda copy: copy.wal.end, reverse=True)
    # A host that had missed an earlier restore had the data of a different cluster.
    known_ids = [copy.cluster_id for copy in copies if copy.cluster_id]
    [(id_, _)] = Counter(known_ids or [""]).most_common(1)
    own = [copy for copy in copies if copy.cluster_id == id_]
    own[0].rebuild()
    search = Search(backups, id_, overrides.trusted)
    for copy in copies:
        search.add_copy(copy)
    choice = search.choose()
    if not choice.chosen:
        raise Refused(
            f"no host has usable data in {aside}",
            details=[Reason(copy.error, host=copy.name) for copy in own],
            hint=f"{SALVAGE_HINT}; or restore a -rescue backup: `inv snapshot.list`",
            kind="no-data",
        )
    chosen = verdict.settle(search, choice, overrides)
    run.left_to_do += verdict.unused_data(search, choice)
    # Every acknowledged write is on a majority of the members.
    has_majority = len(own) >= quorum(len(run.names))
    if not has_majority:
        run.ui.warn(
            f"writes after revision {chosen.revision} may be missing, because {aside}"
            f" is only on {', '.join(copy.name for copy in own)}"
        )
    has_doubts = choice.omitted or any(verdict.doubts(choice))
    return chosen.snapshot, has_majority and not has_doubts
