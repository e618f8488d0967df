"""What a restore shows before it asks: the snapshot, the losses and the plan."""

from itertools import filterfalse

from etcdops.formats.etcd.releases import BUMP
from etcdops.formats.etcd_state.snapshots import users_in
from etcdops.output import count, format_size
from etcdops.recovery.repository.take_over import check_take_over
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.manifest import describe_age
from etcdops.remote.hosts import connected_clients
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import host_lines
from etcdops.tasks.applications.patroni import restore as patroni
from etcdops.tasks.restore import late_rescue, restore_preflight, swap_data
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.request import RestoreRequest
from etcdops.tasks.restore.rescue import SAVE_LAST_SNAPSHOT
from etcdops.tasks.restore.source import SetAsideSource
from etcdops.tasks.restore.swap_data import DataSwap


def show_summary(request: RestoreRequest, cutover: ApplicationCutover) -> None:
    """Show what will be restored and lost, before asking for confirmation.

    Raise ``Refused`` if this would take over the store of a running cluster.
    """
    repository = request.backups.repository
    run = repository.run
    snapshot = cutover.snapshot
    _show_data(request, snapshot)
    # Only the snapshot of a running member records its entry. The undo has already
    # looked for later writes.
    manifest = snapshot.manifest
    is_rescue = manifest and manifest.purpose == "rescue"
    is_early = (
        manifest and is_rescue and manifest.entry is not None and not manifest.complete
    )
    if is_early and not isinstance(request.source, SetAsideSource):
        run.ui.warn(
            f"writes after revision {snapshot.info.revision} may be missing, because"
            " the cluster kept running after this backup; to undo the last restore with"
            " all of them, use the command that this prints: `inv restore-undo`"
        )
    check_take_over(repository)
    for line in cutover.lines:
        run.ui.line(f"it will {line}")
    for warning in cutover.access.warnings():
        run.ui.warn(warning)
    patroni.warn_of_lost_login(run, cutover.postgres)
    if snapshot.coverage:  # last, because the operator's decision depends on it
        run.ui.line(snapshot.coverage)


def _show_data(request: RestoreRequest, snapshot: Snapshot) -> None:
    """Describe the snapshot, and compare it with the running cluster."""
    run = request.backups.run
    info = snapshot.info
    manifest = snapshot.manifest
    summary_line = (
        f"{snapshot.name}: revision {info.revision}, {format_size(info.size)}"
    )
    if manifest:
        keys = f", {count(manifest.keys, 'key')}" if manifest.keys is not None else ""
        age = describe_age(run.now() - manifest.taken)
        summary_line += (
            f"{keys}, {age}, from {manifest.member}, etcd {manifest.etcd_version}"
        )
    elif info.raw:
        summary_line += "; it has no manifest, so its cluster is unknown"
    else:
        summary_line += (
            "; its SHA-256 is valid, but it has no manifest, so its cluster is unknown"
        )
    if info.raw:
        summary_line += (
            "; it is a raw database without a SHA-256, so some damage cannot be"
            " detected"
        )
    run.ui.line(summary_line)
    create.warn_about_v2_keys(run)
    restore_preflight.warn_of_new_settings(run, request.old)
    if info.auth_enabled:
        users = b", ".join(users_in(snapshot.path).users).decode(errors="replace")
        run.ui.line(
            f"authentication is enabled in this snapshot, whose users are {users};"
            " any that client.add did not create get their old passwords back"
        )
    _show_running_cluster(request, snapshot)


def _show_running_cluster(request: RestoreRequest, snapshot: Snapshot) -> None:
    """Show the current cluster's clients, and what it will lose."""
    run = request.backups.run
    old = request.old
    manifest = snapshot.manifest
    if not old.statuses:
        run.ui.line("no member is responding")
        return
    if old.split:
        run.ui.line(f"{old.split}; the data of each will be saved and then replaced")
        return
    members = {
        address for member in run.config.members for address in member.own_addresses
    }
    clients = connected_clients.read(run.fleet) - members
    # Clients on the members' own hosts, such as API servers, cannot be distinguished
    # from etcd itself.
    connected = "no clients on other hosts"
    if clients:
        connected = f"{count(len(clients), 'client host')} connected"
    newer = old.revision - snapshot.info.revision
    lost = ""
    is_other_cluster = (
        manifest
        and manifest.cluster_id
        and int(manifest.cluster_id, 16) not in old.cluster_ids
    )
    # After a revision bump or a rollback, or across clusters, the difference in
    # revisions is not the number of lost writes.
    if is_other_cluster or newer >= BUMP or request.canary.has_rolled_back:
        lost = "; everything that is not in this snapshot will be lost"
    elif newer > 0:
        newer -= len(request.canary.after(snapshot.info.revision))
        lost = "; only the canary has written since the snapshot"
        if newer:
            lost = f"; {count(newer, 'revision')} newer than the snapshot will be lost"
    run.ui.line(f"the running cluster: revision {old.revision}, {connected}{lost}")


def swap_plan_lines(run: Run, old: OldCluster, snapshot: Snapshot) -> list[str]:
    """Return the plan lines for the data swap, host by host."""
    swap = DataSwap.plan(run, old, snapshot)
    lines = [
        f"{member}  not in the new cluster: its old etcd must never start again"
        for member in old.abandoned_members(run.config)
    ]
    if old.split:
        for part in old.split.parts:
            names = " and ".join(sorted(part.names))
            lines.append(f"here  save a final snapshot of {names}")
    elif old.statuses and not late_rescue.can_wait(old):
        lines.append(f"here  {SAVE_LAST_SNAPSHOT}")
    for name, changes in swap.changes.items():
        fact = old.facts[name]
        aside = "set the old data aside and " if fact.data else ""
        steps = [
            *filter(swap_data.precedes_stop, changes),
            "send the snapshot and restore it next to the old data",
            *([fact.runtime.stop] if fact.is_running else []),
            f"{aside}put the restored data in its place",
            *filterfalse(swap_data.precedes_stop, changes),
            fact.runtime.start,
        ]
        lines += host_lines({name: steps})
    return lines
