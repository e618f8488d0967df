"""``restore MEMBER``: use one member's data as the snapshot for all members."""

from __future__ import annotations

from etcdops import paths
from etcdops.errors import Refused
from etcdops.formats.etcd.restore_state import NO_RESTORE
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.cluster import host_changes
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.survivors import restart_survivors, save_newest, store_rescue


def record_plan(run: Run, old: OldCluster, name: str) -> None:
    """Record the plan for restoring the data of member ``name``, or print it.

    It is only an outline, because the details depend on the member's snapshot.
    """
    other = old.restores.get(name, NO_RESTORE).blocked_by
    # Saving the member's data would lift the block that keeps it from starting.
    if other not in ("", paths.RECOVERY):
        raise Refused(
            f"restore {other} was interrupted on this host",
            host=name,
            hint="`inv restore-undo`; then run the same command again",
            kind="restore-cut-short",
        )
    replace_data = (
        "then inspect the host again; stop etcd, replace its data, and start it"
    )
    lines = [f"{name}  {change}" for change in _pod_preparation_lines(run, old, name)]
    lines += [f"{name}  save its data and restore it on all hosts"]
    lines += [f"{host}  {replace_data}" for host in run.names]
    run.record_plan(lines)


def _pod_preparation_lines(run: Run, old: OldCluster, name: str) -> list[str]:
    """Return the plan lines for reading the data of a static pod that is down."""
    if name in old.statuses or not old.is_kubeadm:
        return []
    return [f"install etcd {run.config.cluster.version}", KubeadmPods.stop]


def snapshot_member(backups: Backups, old: OldCluster, name: str) -> Snapshot:
    """Take a snapshot of one member, which may have writes that the others do not.

    If the member does not respond, etcd is stopped on its host while the data is saved.
    """
    run = backups.run
    if name not in old.statuses:
        member_run = run.only([name])
        member_facts = old.facts.without({*run.names} - {name})
        runtime = member_facts[name].runtime
        if runtime.in_container:  # its binaries are unavailable once it stops
            wanted = host_changes.desired_states(member_run, member_facts, "")
            changes = host_changes.changes_for(wanted, desired.release)
            host_changes.push(member_run, changes, member_facts)
        try:
            saved = save_newest(member_run, [name], backups, runtime)
            return store_rescue(backups, saved.snapshot)
        finally:
            with run.interrupts.rolling_back(f"etcd was being restarted on {name}"):
                restart_survivors(member_run, OldCluster(member_facts))
                run.dependents.forget_running(member_run.fleet, name)
    run.ui.step(f"Save the data of {name}")
    path = backups.work / f"{name}.db"
    views = views_of(old.facts)
    manifest = create.snapshot_member(run, views, name, path, quorum=False)
    return Snapshot(manifest.name, path, verify_snapshot(path), manifest)
