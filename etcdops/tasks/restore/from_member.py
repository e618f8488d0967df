"""``restore --from-member``: use one member's data as the snapshot for all members."""

from dataclasses import replace
from functools import partial

from etcdops import paths
from etcdops.errors import Refused
from etcdops.formats.etcd.quorum_and_leader import statuses_of
from etcdops.formats.etcd.restore_state import NO_RESTORE
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.cluster import host_changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.runtime_support import is_supported
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import verdict
from etcdops.tasks.restore.candidates import ARCHIVE, Trace
from etcdops.tasks.restore.member_copy import SALVAGE_HINT, MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.search import Search
from etcdops.tasks.restore.survivors import restart_survivors, save_stopped
from etcdops.tasks.restore.verdict import Overrides


def refuse_if_blocked(old: OldCluster, name: str) -> None:
    """Refuse if saving the member's data would let it start in the middle of a swap."""
    other = old.restores.get(name, NO_RESTORE).blocked_by
    if other not in ("", paths.RECOVERY):
        raise Refused(
            f"restore {other} was interrupted on this host",
            host=name,
            hint="`inv restore-undo`; then run the same command again",
            kind="restore-cut-short",
        )


def record_plan(run: Run, old: OldCluster, name: str) -> None:
    """Record or print the plan for a member that must be stopped to read its data.

    It is only an outline, because the details depend on that data.
    """
    if run.dry_run:
        run.ui.line(
            f"{name} must be stopped to read its data, so a dry run does not count its"
            " keys, compare them with other copies, or look for later writes"
        )
    replace_data = (
        "then inspect the host again; stop etcd, replace its data, and start it"
    )
    lines = [f"{name}  {change}" for change in _pod_preparation_lines(run, old)]
    lines += [f"{name}  save its data and restore it on all hosts"]
    lines += [f"{host}  {replace_data}" for host in run.names]
    run.record_plan(lines)


def _pod_preparation_lines(run: Run, old: OldCluster) -> list[str]:
    """Return the plan lines for reading the data of a static pod that is down."""
    if not old.is_kubeadm:
        return []
    return [f"install etcd {run.config.cluster.version}", KubeadmPods.stop]


def snapshot_member(
    backups: Backups, old: OldCluster, name: str, overrides: Overrides
) -> Snapshot:
    """Return the data of one member, which may have writes that the others do not.

    If the member does not respond, etcd is stopped on its host while the data is saved.
    """
    run = backups.run
    if status := old.statuses.get(name):
        id_ = f"{status.cluster_id:x}"
        search = Search(backups, id_, overrides.trusted, is_isolated=bool(old.split))
        search.wanted = search.read_running(name)
        return _compare_with_others(search, old, name, overrides)
    member_run = run.only([name])
    member_facts = old.facts.without({*run.names} - {name})
    runtime = member_facts[name].runtime
    if runtime.in_container:  # its binaries are unavailable once it stops
        wanted = host_changes.desired_states(member_run, member_facts, "")
        changes = host_changes.changes_for(wanted, desired.release)
        host_changes.push(member_run, changes, member_facts)
    try:
        own = save_stopped(member_run, [name], backups, runtime)
        id_ = own.cluster_id
        search = Search(backups, id_, overrides.trusted, is_isolated=bool(old.split))
        own.add_to(search)
        search.wanted = next(iter(search.candidates), None)
        return _compare_with_others(search, old, name, overrides)
    finally:
        with run.interrupts.rolling_back(f"etcd was being restarted on {name}"):
            restart_survivors(member_run, OldCluster(member_facts))
            run.dependents.forget_running(member_run.fleet, name)


def _compare_with_others(
    search: Search, old: OldCluster, name: str, overrides: Overrides
) -> Snapshot:
    """Add the other members of the same cluster, and return the verified choice."""
    run = search.run
    names = _members_with(run, old, name)
    statuses = statuses_of(query_members(run, names, queries="status"))
    for other in names:
        fact = old.facts[other]
        if status := statuses.get(other):
            if f"{status.cluster_id:x}" == search.cluster_id:
                search.add_running(other, status)
        elif other != name and fact.has_data:
            copy = MemberCopy.with_wal(run, other, search.backups.work)
            if fact.is_running and not fact.view.is_damaged:
                copy.error = "etcd is using its database"
            search.add_copy(copy)
    choice = search.choose()
    if not choice.chosen:
        raise Refused(
            "its data is unusable, and no WAL continues another copy",
            host=name,
            hint=f"{SALVAGE_HINT}; or restore a backup: `inv snapshot.list`",
            kind="no-data",
        )
    if _cannot_stop_writes(old, name):
        overrides = replace(overrides, accepts_loss=True)
    return verdict.settle(search, choice, overrides, partial(_keep, old)).snapshot


def _members_with(run: Run, old: OldCluster, name: str) -> list[str]:
    """Return all members, or after a split brain, those on the side of ``name``."""
    parts = [part.names for part in old.split.parts] if old.split else [run.names]
    return next(([*part] for part in parts if name in part), [name])


def _cannot_stop_writes(old: OldCluster, name: str) -> bool:
    """Return whether the member serves clients, and no task can stop it."""
    fact = old.facts[name]
    return fact.view.has_quorum and not is_supported("stop", fact.runtime)


def _keep(old: OldCluster, trace: Trace) -> str:
    if trace.origin not in old.facts:
        source = "latest" if trace.origin == ARCHIVE else trace.origin
        return f"to keep them: `inv restore {source}`"
    command = f"`inv restore --from-member={trace.origin}`"
    is_serving = trace.origin in old.with_quorum
    if is_serving and not _cannot_stop_writes(old, trace.origin):
        return f"to keep them: `inv stop`; then {command}"
    return f"to keep them: {command}"


def refuse_later_writes(
    run: Run, old: OldCluster, current: OldCluster, name: str, snapshot: Snapshot
) -> None:
    """Refuse if clients have written to the member's cluster since it was ``old``."""
    assert snapshot.manifest
    for other in _members_with(run, old, name):
        status = current.statuses.get(other)
        if not status or f"{status.cluster_id:x}" != snapshot.manifest.cluster_id:
            continue
        # The choice has already accounted for the writes that it had back then.
        known = old.statuses[other].revision if other in old.statuses else 0
        has_more = status.revision > max(snapshot.info.revision, known)
        if has_more and not _cannot_stop_writes(current, other):
            trace = Trace(f"the data of {other}", other)
            raise verdict.loss_refusal(run, snapshot, [trace], _keep(current, trace))
