"""Keep ``restore latest`` from dropping writes that a dead cluster's hosts still have.

On a serving cluster, `latest` is a deliberate rollback. On a dead one, it is a request
for the newest data.
"""

from dataclasses import replace

from etcdops.formats.etcd_files.canary_writes import MAX_REVISIONS
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tasks.restore import verdict
from etcdops.tasks.restore.candidates import Candidate, Trace
from etcdops.tasks.restore.member_copy import MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.search import Search
from etcdops.tasks.restore.verdict import Overrides


def check(
    backups: Backups,
    old: OldCluster,
    id_: str,
    snapshot: Snapshot,
    overrides: Overrides,
) -> None:
    """Raise ``Refused`` if timeline ``id_`` has writes that ``snapshot`` omits."""
    assert snapshot.manifest
    search = Search(backups, id_ or snapshot.manifest.cluster_id)
    # If nothing of this timeline is stored, `latest` is the state before its first
    # entry, and before its revisions were bumped.
    is_parent = snapshot.manifest.cluster_id != search.cluster_id
    entry = 0 if is_parent else snapshot.last_entry or last_entry_in(snapshot.path)
    revision = snapshot.info.revision
    name = snapshot.name
    # It needs no witness, because it has been verified like any restore from the store.
    search.wanted = Candidate(name, snapshot, Position(0, entry), name, "", revision)
    search.candidates.append(search.wanted)
    if not is_parent:
        _add_revisions(search, old)
    choice = search.choice_so_far()
    # A damaged database has no revision, any can lag, and none says who has written.
    if all(trace.revision - revision <= MAX_REVISIONS for trace in choice.losses):
        _add_wals(search, entry)
        choice = search.choice_so_far()
    if not any(trace.revision for trace in choice.losses):
        choice = search.choose()
    # The other copies only show what is omitted, since none can take its place.
    choice = replace(choice, rivals=(), refuted=(), witnesses=())
    verdict.settle(search, choice, overrides, lambda trace: _keep(search, old, trace))


def _add_revisions(search: Search, old: OldCluster) -> None:
    names = [name for name, fact in old.facts.items() if fact.has_data]
    for name, mark in rollback.read_data_marks(search.run, names).items():
        if mark and f"{mark.cluster_id:x}" == search.cluster_id:
            source = f"the data of {name}"
            search.traces.append(Trace(source, name, revision=mark.revision))


def _add_wals(search: Search, entry: int) -> None:
    """Add the writes after ``entry`` in the hosts' current and set-aside WALs."""
    work = search.backups.work
    for host, wal in search.timeline.wals:
        aside = wal.aside.removeprefix("aside-")
        copy = MemberCopy.with_wal(search.run, host, work, aside, since=entry)
        search.traces += [
            replace(trace, source=f"{trace.source} in {aside}", origin=aside)
            if aside
            else trace
            for trace in copy.traces
        ]
        copy.delete_files()


def _keep(search: Search, old: OldCluster, trace: Trace) -> str:
    run = search.run
    if any(trace.origin in state.set_aside for state in old.restores.values()):
        return f"to keep them: `inv restore --from-set-aside={trace.origin}`"
    if trace.origin not in run.names:
        return f"to keep them: `inv restore {trace.origin}`"
    intact = [] if old.unfinished else old.intact_quorum(run.config)
    if intact and (old.is_kubeadm or {*intact}.isdisjoint(old.stopped)):
        return "to keep them, repair the cluster instead: `inv status`"
    if intact:
        return "to keep them: `inv start`"
    if old.is_kubeadm:
        return f"to keep them: `inv restore --from-member={trace.origin}`"
    return "to keep them: `inv recover`"
