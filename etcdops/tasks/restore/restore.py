"""The ``restore`` task: replace the data of every member with one snapshot.

swap_data.py performs the swap, and rolls back if it fails. interrupted.py deals with an
earlier restore that was interrupted.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace

from etcdops.recovery.execution.restored_snapshot import (
    latest_in_store,
    snapshot_at,
    without_wal,
)
from etcdops.recovery.lost_writes import diverged_member
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime
from etcdops.recovery.repository import find
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.source_cluster import open_source_backups
from etcdops.recovery.repository.take_over import check_take_over
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest, LocalFile
from etcdops.remote.cluster import certificates
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, host_lines
from etcdops.tasks.applications.patroni import restore as patroni
from etcdops.tasks.restore import (
    interrupted,
    leases,
    old_cluster,
    post_restore,
    restore_preflight,
    swap_data,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.from_member import restore_from_member, snapshot_member
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.rescue import SAVE_LAST_SNAPSHOT, save_last_snapshot
from etcdops.tasks.restore.set_aside_source import read_set_aside
from etcdops.tasks.restore.source import MemberSource, Source, parse_source
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.summary import show_summary, swap_plan_lines
from etcdops.tasks.restore.swap_data import RESTORE_ID, DataSwap


def restore(
    run: Run,
    which: str | None,
    *,
    at: str | None,
    revision: str | None,
    raw: bool,
    of_cluster: str,
    as_it_is: bool = False,
    timeline: str | None = None,
    trusts_wal: bool = False,
    takes_over: bool = False,
) -> None:
    """Replace all data in the cluster with the source given on the command line.

    See ``parse_source`` for how the arguments select the source.
    """
    source = parse_source(run, which, at, revision, raw, timeline)
    run.dependents.scope = "none" if as_it_is else "restore"
    old = old_cluster.read(run)
    if old.with_quorum and not isinstance(source, MemberSource):
        diverged_member.warn(run, old.stopped)
    interrupted.refuse_relative_time(old, source)
    finished = interrupted.finish(run, old)
    if finished and run.dry_run:
        return
    is_copy = of_cluster not in ("", run.config.cluster.name)
    with find.open_backups(
        run, old.recorded_id, trusts_wal=trusts_wal, takes_over=takes_over
    ) as backups:
        if isinstance(source, Latest) and not (is_copy or finished):
            # Fail now, before any step continues without the store.
            backups.repository.require_store()
        stale = StaleDirectory.find(backups.repository)

        def plan() -> ApplicationCutover:
            snapshot = _resolve_snapshot(backups, old, source, of_cluster)
            return ApplicationCutover.plan(
                run,
                old,
                snapshot,
                as_it_is=as_it_is,
                is_copy=is_copy,
                old_passwords=stale.old_passwords,
            )

        def replace_data() -> None:
            is_member_source = isinstance(source, MemberSource)
            _replace_data(
                backups, plan(), stale, of_cluster, is_member_source=is_member_source
            )

        if finished:
            interrupted.run_remaining_steps(backups, old, source, plan, stale)
        elif isinstance(source, MemberSource):
            restore_from_member(run, old, source.name, replace_data)
        else:
            replace_data()


def _resolve_snapshot(
    own: Backups, old: OldCluster, source: Source, of_cluster: str
) -> Snapshot:
    if isinstance(source, MemberSource):
        return without_wal(own, snapshot_member(own, old, source.name))
    if isinstance(source, Backup) and RESTORE_ID.fullmatch(source.word):
        return without_wal(own, read_set_aside(own, old, source.word))
    with open_source_backups(of_cluster, own) as backups:
        match source:
            case LocalFile() | Backup():
                return without_wal(backups, backups.find(source))
            case Latest():
                return latest_in_store(backups, source)
            case AtTime() | AtRevision():
                return snapshot_at(backups, source)


def _replace_data(
    backups: Backups,
    cutover: ApplicationCutover,
    stale: StaleDirectory,
    of_cluster: str,
    *,
    is_member_source: bool,
) -> None:
    """Run the preflight checks, show what will be lost, confirm, and restore."""
    run = backups.run
    old = cutover.old
    snapshot = cutover.snapshot
    stale = stale.with_backup(snapshot.manifest)
    stale.warn()
    restore_preflight.check(run, old, snapshot, of_cluster)
    preflight.refuse(cutover.reasons_against())
    firewall = ports.for_restore(run, old.facts)
    repository = backups.repository
    show_summary(repository, old, snapshot)
    if not is_member_source and (warning := old.newer_data_warning(snapshot.manifest)):
        run.ui.warn(warning)
    stored = repository.catalog()
    check_take_over(repository)
    for line in cutover.lines:
        run.ui.line(f"it will {line}")
    patroni.warn_of_lost_login(run, cutover.postgres)
    if snapshot.coverage:  # last, because the operator's decision depends on it
        run.ui.line(snapshot.coverage)
    restoration = Restoration(backups, old, snapshot, cutover)
    post_steps = post_restore.steps(
        repository,
        old.facts,
        stored,
        lambda: restoration.cutover.finish(),
        stale.timers,
    )
    steps = [
        firewall.add,
        stale.revocation(),
        *restoration.steps(),
        *post_steps,
        firewall.remove,
    ]
    # No effects are declared, because the cutover checks the applications itself.
    execute_plan(run, steps, restoration.confirm, effects=())
    if not run.dry_run:
        stale.require_access(restoration.cutover)
        patroni.require_resumed(run.without_password(), restoration.cutover.postgres)


@dataclass
class Restoration:
    """The plan for replacing all data in the cluster ``old`` with ``snapshot``."""

    backups: Backups
    old: OldCluster
    snapshot: Snapshot
    cutover: ApplicationCutover
    started_at: float = 0.0  # monotonic time of the confirmation
    may_replace_leases: bool = True  # until the final snapshot shows otherwise

    def confirm(self) -> None:
        run = self.backups.run
        old = self.old
        abandoned_members = old.abandoned_members(run.config)
        leave_out = (
            f"Abandon {', '.join(abandoned_members)} and replace"
            if abandoned_members
            else ""
        )
        run.confirm(
            f"{leave_out or 'Replace'} all data of {run.config.cluster.name} with this"
            " snapshot",
            old.facts,
            answer=run.config.cluster.name,
        )
        # pki.dir may have changed while the prompt was open.
        preflight.refuse(restore_preflight.data_cannot_be_replaced(run, old))
        self.started_at = time.monotonic()

    def steps(self) -> list[Step]:
        run = self.backups.run
        old = self.old
        steps = []
        if old.unfinished:
            undo = list(interrupted.undo_plan_lines(old))
            if old.may_have_served:
                undo.insert(0, f"here  {SAVE_LAST_SNAPSHOT}")
            steps.append(
                Step(undo, lambda: interrupted.undo_before_restore(self.backups, old))
            )
        if not old.is_kubeadm:  # kubeadm issues its members' certificates itself
            steps += certificates.for_new_cluster(run, old.facts.values())
        lines = host_lines({"here": self.cutover.lines})
        lines += swap_plan_lines(run, old, self.snapshot)
        return [*steps, Step(lines, self._swap_data)]

    def _swap_data(self) -> None:
        run = self.backups.run
        old = self.old
        if old.unfinished:  # the previous steps have undone it
            old = old_cluster.read(run)
        stopped = {name: old.facts[name] for name in old.stopped}
        known_revision = swap_data.newest_revision(
            run, self.backups.repository.manifests(), {} if old.statuses else stopped
        )
        # The confirmation prompt may have been open for a long time.
        self.cutover = self.cutover.refreshed(old)
        with patroni.paused(run, self.cutover.postgres):
            data = self.cutover.data(self.backups.work)
            swap = DataSwap.plan(run, old, self.snapshot, known_revision, data)
            swap.prepare()
            with swap.discard_on_error():
                swap = replace(swap, old=self._save_old_cluster())
            swap.start_new_cluster()
        with self.cutover.warn_on_failure():
            swap.commit(self.backups.repository, "restore")
        seconds = time.monotonic() - self.started_at
        run.ui.result(f"restored in {seconds:.1f} s: {swap.result}")
        old_cluster.warn_abandoned_members(run, self.old)
        if self._may_affect_locks():
            leases.request_restart(run, may_have_patroni=bool(self.cutover.postgres))

    def _may_affect_locks(self) -> bool:
        old = self.old
        if self.cutover.is_copy and not any(fact.data for fact in old.facts.values()):
            return False  # a new copy, which no application has used yet
        return (
            self.may_replace_leases
            or old.may_have_served  # with the data of an interrupted restore
            or leases.may_have_leases(self.snapshot.path)
        )

    def _save_old_cluster(self) -> OldCluster:
        """Inspect the old cluster again, take its last snapshot, and return its state.

        Sending the snapshot may have taken a long time, and etcd may have been started
        in the meantime.
        """
        run = self.backups.run
        current = old_cluster.read(run)
        preflight.refuse(
            restore_preflight.running_members_not_in_config(
                run, current.facts, "status"
            )
        )
        self.may_replace_leases = save_last_snapshot(self.backups, current)
        return current
