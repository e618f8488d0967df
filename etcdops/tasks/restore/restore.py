"""The ``restore`` task: replace the data of every member with one snapshot.

``restore`` lists the phases, which are described under "The path of restore" in
DESIGN.md. The old cluster keeps serving until the snapshot is staged on every host, and
is started again with its old data if the new one fails.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from etcdops.errors import HostsFailed, Reason
from etcdops.recovery.lost_writes import diverged_member
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.remote.cluster import certificates
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, host_lines
from etcdops.tasks.applications.patroni import restore as patroni
from etcdops.tasks.restore import (
    from_member,
    interrupted,
    old_cluster,
    post_restore,
    restore_preflight,
    swap_data,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.late_rescue import (
    STORE_OLD_DATA,
    LateRescue,
    can_wait,
    store_and_finish,
)
from etcdops.tasks.restore.leases import LeaseCutover
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.request import RestoreRequest
from etcdops.tasks.restore.rescue import SAVE_LAST_SNAPSHOT, save_last_snapshot
from etcdops.tasks.restore.source import MemberSource, SetAsideSource, Source
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.summary import show_summary, swap_plan_lines
from etcdops.tasks.restore.survivors import store_if_rebuilt
from etcdops.tasks.restore.swap_data import DataSwap
from etcdops.tasks.restore.verdict import Overrides

NOT_FINISHED = Reason(
    "not every host has recorded that the restore is finished",
    "once they respond, run the same command again",
)


def restore(
    run: Run,
    source: Source,
    overrides: Overrides,
    *,
    of_cluster: str = "",
    as_it_is: bool = False,
    trusts_wal: bool = False,
    takes_over: bool = False,
) -> None:
    """Replace all data in the cluster with ``source``."""
    run.dependents.scope = "none" if as_it_is else "restore"
    old = inspect_cluster(run, source)
    is_restored = interrupted.complete_swap(run, old)
    if is_restored and run.dry_run:
        return
    with open_backups(
        run, old.recorded_id, trusts_wal=trusts_wal, takes_over=takes_over
    ) as backups:
        request = RestoreRequest(backups, old, source, of_cluster, as_it_is, overrides)
        stale = request.inspect_store(is_restored=is_restored)
        if is_restored:
            interrupted.run_remaining_steps(request, stale)
            return
        if isinstance(source, MemberSource):
            from_member.refuse_if_blocked(old, source.name)
            if source.name not in old.statuses:
                from_member.record_plan(run, old, source.name)
                if run.dry_run:
                    return

        snapshot = request.fetch_snapshot()
        request.check_omitted_writes(snapshot)
        cutover = request.plan_cutover(snapshot, stale)
        restoration = run_preflight(request, cutover, stale)
        show_summary(request, cutover)

        follow_up = restoration.follow_up()
        steps = [*restoration.prepare_hosts(), restoration.replace_data(), *follow_up]
        # No effects are declared, because the cutover checks the applications itself.
        execute_plan(run, steps, restoration.confirm, effects=())
        if not run.dry_run:
            restoration.check_access()


def inspect_cluster(run: Run, source: Source) -> OldCluster:
    """Return the state of the cluster whose data will be replaced."""
    old = old_cluster.read(run)
    if old.with_quorum and not isinstance(source, MemberSource):
        diverged_member.warn(run, old.stopped)
    interrupted.refuse_relative_time(old, source)
    return old


def run_preflight(
    request: RestoreRequest, cutover: ApplicationCutover, stale: StaleDirectory
) -> Restoration:
    """Return the plan for the restore, or raise ``Refused`` if it cannot work."""
    run = request.backups.run
    old = request.old
    stale = stale.with_backup(cutover.snapshot.manifest)
    stale.warn()
    restore_preflight.check(run, old, cutover.snapshot, request.of_cluster)
    preflight.refuse(cutover.reasons_against())
    firewall = ports.for_restore(run, old.facts)
    return Restoration(
        request.backups,
        old,
        cutover,
        stale,
        firewall,
        request.source,
        request.overrides,
    )


@dataclass
class Restoration:
    """The steps that replace all data in the cluster ``old``."""

    backups: Backups
    old: OldCluster
    cutover: ApplicationCutover
    stale: StaleDirectory
    firewall: ports.RuleChanges
    source: Source
    overrides: Overrides
    started_at: float = 0.0  # monotonic time of the confirmation
    store_old_data: Callable[[], None] = lambda: None  # set if that can wait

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

    def prepare_hosts(self) -> list[Step]:
        """Return the steps that must precede the start of the new cluster."""
        run = self.backups.run
        old = self.old
        steps = [self.firewall.add, self.stale.revocation()]
        if old.unfinished:
            undo = list(interrupted.undo_plan_lines(old))
            if old.may_have_served:
                undo.insert(0, f"here  {SAVE_LAST_SNAPSHOT}")
            steps.append(
                Step(undo, lambda: interrupted.undo_before_restore(self.backups, old))
            )
        if not old.is_kubeadm:  # kubeadm issues its members' certificates itself
            steps += certificates.for_new_cluster(run, old.facts.values())
        return steps

    def replace_data(self) -> Step:
        """Return the step that stages the snapshot and swaps it for the old data."""
        lines = host_lines({"here": self.cutover.lines})
        lines += swap_plan_lines(self.backups.run, self.old, self.cutover.snapshot)
        return Step(lines, self._swap_data)

    def _swap_data(self) -> None:
        run = self.backups.run
        old = self.old
        if old.unfinished:  # the previous steps have undone it
            old = old_cluster.read(run)
        if isinstance(self.source, MemberSource | SetAsideSource):
            # Until its first backup, the new timeline can be restored only from this.
            store_if_rebuilt(self.backups, self.cutover.snapshot)
        stopped = {name: old.facts[name] for name in old.stopped}
        known_revision = swap_data.newest_revision(
            run, self.backups.repository.manifests(), {} if old.statuses else stopped
        )
        # The confirmation prompt may have been open for a long time.
        self.cutover = self.cutover.refreshed(old)
        with patroni.paused(run, self.cutover.postgres):
            data = self.cutover.data(self.backups.work)
            leases = LeaseCutover.for_restore(
                run,
                self.backups.work,
                self.cutover.leases,
                old,
                had_other_data=self.old.may_have_served,
            )
            snapshot = self.cutover.snapshot
            swap = DataSwap.plan(run, old, snapshot, known_revision, data, leases)
            swap.prepare()
            with swap.discard_on_error():
                current, late = self._save_old_cluster()
            swap = replace(swap, old=current, is_unsaved=late is not None)
            clean_stops = swap.start_new_cluster()
        with self.cutover.warn_on_failure():
            swap.commit(self.backups.repository, "restore")
        seconds = time.monotonic() - self.started_at
        run.ui.result(f"restored in {seconds:.1f} s: {swap.result}")
        old_cluster.warn_abandoned_members(run, self.old)
        if late:
            store = partial(late.store, self.backups, swap.id, clean_stops)
            self.store_old_data = partial(store_and_finish, run, swap.id, store)

    def _save_old_cluster(self) -> tuple[OldCluster, LateRescue | None]:
        """Inspect the old cluster again, and take or prepare its rescue backup.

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
        source = self.source
        late = LateRescue.prepare(run, current)
        if not late:
            save_last_snapshot(self.backups, current)
        if isinstance(source, MemberSource) and not self.overrides.accepts_loss:
            snapshot = self.cutover.snapshot
            from_member.refuse_later_writes(
                run, self.old, old_cluster.read(run), source.name, snapshot
            )
        return current, late

    def follow_up(self) -> list[Step]:
        """Return the steps that run once the new cluster is serving."""
        repository = self.backups.repository
        lines = [f"here  {STORE_OLD_DATA}"] if can_wait(self.old) else []
        check_applications, *steps = post_restore.steps(
            repository,
            self.old.facts,
            repository.catalog(),
            lambda: self.cutover.finish(),  # the swap replaces self.cutover
            self.stale.timers,
        )
        rescue = Step(lines, self._finish)
        return [check_applications, rescue, *steps, self.firewall.remove]

    def _finish(self) -> None:
        try:
            self.store_old_data()
        except HostsFailed as error:  # the new cluster still needs its backup
            self.backups.run.warn_and_continue(error.summary, NOT_FINISHED)

    def check_access(self) -> None:
        """Fail if applications are locked out, or if Patroni is still paused."""
        run = self.backups.run
        self.stale.require_access(self.cutover)
        patroni.require_resumed(run.without_password(), self.cutover.postgres)
