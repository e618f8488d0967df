"""The recover task: build a new cluster from the survivors after losing quorum.

A survivor is a reachable host with data that is not known to be damaged. The newest of
these sources is restored on every reachable host:

- a snapshot of each survivor (survivors.py);
- a backup, extended with the WALs of the store and all hosts (recover_from_wal.py);
- the database of a member that cannot start, extended with its WAL (member_copy.py).

Lost members are not part of the new cluster. If a quorum of them comes back, the old
cluster runs alongside the new one. This cannot be prevented from here, so the operator
is warned never to start them again.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace

from etcdops import paths
from etcdops.errors import (
    DiskFull,
    HostsFailed,
    OpsError,
    Reason,
    Refused,
    Unreachable,
)
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.why_down import STATUS_HINT, Fault
from etcdops.output import format_size
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.recovery.snapshots.create import warn_about_v2_keys
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.cluster import certificates
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.preflight.settings import exceeds_quota
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines, run_steps
from etcdops.tasks.restore import (
    host_steps,
    leases,
    member_copy,
    old_cluster,
    post_restore,
    recover_from_wal,
    swap_data,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.candidates import Candidate
from etcdops.tasks.restore.leases import LeaseCutover
from etcdops.tasks.restore.member_copy import SALVAGE_HINT, MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.other_installation import REBUILD_HINT, unread_data
from etcdops.tasks.restore.restore_preflight import (
    data_cannot_be_replaced,
    running_members_not_in_config,
    serving_without_ssh,
    warn_of_new_settings,
)
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.survivors import (
    restart_survivors,
    save_newest,
    save_stopped,
    skip_survivor,
    store_rescue,
)
from etcdops.tasks.restore.swap_data import DataSwap

PATRONI_PLAN_LINE = (
    "if the data includes Patroni, restore it paused, without its leader and nodes"
)


def recover(run: Run, *, trusts_wal: bool = False) -> None:
    """Build a new cluster on all reachable hosts from the survivors' data."""
    run.dependents.scope = "restore"
    hosts = old_cluster.read_reachable(run)
    reachable_run = run.only(list(hosts.facts))
    was_interrupted = bool(hosts.unfinished_swap)
    if was_interrupted:
        if not _resolve_interrupted_swap(run, reachable_run, hosts):
            return
        hosts = old_cluster.read_reachable(run)
    not_lost = list(quorum_not_lost(run, hosts))
    if not_lost and hosts.stopped_by_recover:
        _cancel(run, reachable_run, hosts, not_lost[0])
        return
    if was_interrupted and _start_intact_quorum(run, reachable_run, hosts):
        run.ui.result(
            "the old data is back, and has a quorum, so no recovery is needed; for the"
            " remaining members: `inv status`"
        )
        return
    preflight.refuse(_refusals(run, reachable_run, hosts, not_lost))
    firewall = ports.for_restore(run, hosts.facts)
    _show_survivors(run, hosts)
    warn_of_new_settings(reachable_run, hosts)
    with open_backups(
        reachable_run, hosts.recorded_id, trusts_wal=trusts_wal
    ) as backups:
        executor = Executor.of_store(backups)
        recover_from_wal.show_stored(executor, hosts)
        stale = StaleDirectory.find(backups.repository)
        stale.warn()
        recovery = Recovery(run, reachable_run, hosts, backups, stale.old_passwords)
        recovery.read_damaged()
        post_steps = post_restore.steps(
            backups.repository, hosts.facts, executor.stored, recovery.finish_cutover
        )
        steps = [
            firewall.add,
            stale.revocation(),
            *recovery.steps(),
            *post_steps,
            firewall.remove,
        ]
        # No effects are declared, because the cutover checks the applications itself.
        execute_plan(run, steps, recovery.confirm, effects=())
        if not run.dry_run:
            stale.require_access(recovery.cutover)


def _refusals(
    run: Run, reachable_run: Run, hosts: OldCluster, not_lost: Sequence[Refused]
) -> Iterator[Refused]:
    """Yield the reasons to refuse; check the data only if quorum is lost."""
    if not_lost:
        yield from not_lost
    else:
        statuses = [hosts.facts[name].view.status for name in hosts.survivors]
        sizes = [status.db_size if status else 0 for status in statuses]
        yield from no_data_to_recover(hosts)
        yield from exceeds_quota(run.config, min(sizes, default=0))
    yield from data_cannot_be_replaced(reachable_run, hosts)
    yield from preflight.tls.restore_changes_scheme(run.config, hosts.facts)
    yield from preflight.member_list.member_address_mismatches(run.config, hosts.facts)
    yield from running_members_not_in_config(run, hosts.facts, "health")
    if not hosts.with_quorum or hosts.split:
        yield from serving_without_ssh(run, hosts.facts)


def _show_survivors(run: Run, hosts: OldCluster) -> None:
    """Show what is lost and what survives, before asking for confirmation."""
    for error in hosts.facts.errors.values():
        run.ui.line(f"lost: {error}")
    if unknown := hosts.abandoned_members(run.config)[len(hosts.facts.errors) :]:
        run.ui.line(
            f"not in {run.config.path.name} and assumed lost: {', '.join(unknown)}"
        )
    for name, failure in hosts.damaged.items():
        run.ui.line(f"{name}: its data is damaged ({failure}) and will be set aside")
    if hosts.split:
        run.ui.line(f"{hosts.split}; the data of each will be saved")
        return
    run.ui.line(
        f"survivors with data: {', '.join(hosts.survivors) or 'none'}; needed for a"
        f" quorum: {quorum(len(hosts.membership(run.config).voters))}"
    )


@dataclass
class Recovery:
    """The plan for turning the survivors' data into a new cluster."""

    run: Run
    reachable_run: Run  # limited to the reachable hosts
    hosts: OldCluster
    backups: Backups
    old_passwords: Collection[str] = ()  # see ``ApplicationCutover``
    damaged: Sequence[MemberCopy] = ()
    chosen: Candidate | None = None  # set before the confirmation if none survives
    unused: Sequence[Reason] = ()  # the data that may have later writes than ``chosen``
    is_complete: bool = False  # whether ``chosen`` has all writes of all sources
    started_at: float = 0.0  # monotonic time of the confirmation
    cutover: ApplicationCutover = field(init=False)  # set once the data is chosen

    @property
    def sources(self) -> Sequence[str]:
        """The survivors whose data may be used.

        WALs from separate clusters cannot be compared, so after a split brain only the
        largest cluster is considered.
        """
        split = self.hosts.split
        return sorted(split.largest.names) if split else self.hosts.survivors

    def read_damaged(self) -> None:
        """Read the members that cannot start and, if none survives, choose the data.

        Their data cannot change, so this runs before the confirmation prompt, and the
        operator sees the result first.
        """
        run = self.reachable_run
        self.damaged = member_copy.read_all(run, self.hosts.damaged, self.backups.work)
        for copy in self.damaged:
            if obstacle := copy.obstacle:
                run.ui.warn(str(obstacle))
        if self.hosts.survivors:
            return
        chosen = self._extend(None, self.damaged)
        if not chosen:
            raise _no_data_refusal(
                self.hosts,
                "no reachable host has a usable database, or a WAL that continues from"
                " a backup",
            )
        self._use(chosen, self.damaged)
        size = chosen.snapshot.info.size
        preflight.refuse(exceeds_quota(run.config, size))
        run.ui.line(f"{chosen.snapshot.name}: {format_size(size)}")

    def _extend(
        self, survivor: Candidate | None, damaged: Sequence[MemberCopy]
    ) -> Candidate | None:
        """Return the newest data of ``survivor``, the store and damaged members."""
        backups = self.backups
        if survivor:
            ends = {copy.name: copy.wal.end for copy in damaged}
            later = recover_from_wal.recover_later_writes(backups, survivor, ends)
            return member_copy.choose(later, damaged)
        replayed = None
        try:
            replayed = recover_from_wal.recover_without_survivor(backups)
        except OpsError as error:
            if not any(copy.rebuilt for copy in damaged):
                raise
            self.run.ui.warn(f"could not replay the WAL onto a backup: {error}")
        chosen = member_copy.choose(replayed, damaged)
        if chosen and not replayed:  # the store has not been considered yet
            return recover_from_wal.recover_later_writes(backups, chosen, {})
        return chosen

    def _use(self, chosen: Candidate, damaged: Sequence[MemberCopy]) -> None:
        self.chosen = chosen
        self.unused = member_copy.announce(self.run.ui, chosen, damaged)
        self.is_complete = not (self.unused or chosen.warnings or self.hosts.split)
        if self.is_complete:
            self.run.ui.line("only writes that reached no survivor are lost")

    def confirm(self) -> None:
        run = self.run
        hosts = self.hosts
        readable = [copy.name for copy in self.damaged if copy.rebuilt]
        if hosts.split:
            readable = []
        damaged = [
            f"the data of {name}" for name in hosts.damaged if name not in readable
        ]
        lost = [*hosts.abandoned_members(run.config), *damaged]
        action = f"Abandon {', '.join(lost)}, and create" if lost else "Create"
        source = f"the data of {', '.join([*self.sources, *readable])}"
        warn_about_v2_keys(run)
        run.confirm(
            f"{action} a new cluster {run.config.cluster.name} from"
            f" {self.chosen.snapshot.name if self.chosen else source}",
            hosts.facts,
            answer=run.config.cluster.name,
        )
        # pki.dir may have changed while the prompt was open.
        preflight.refuse(data_cannot_be_replaced(self.reachable_run, hosts))
        self.started_at = time.monotonic()

    def steps(self) -> list[Step]:
        new_keys = certificates.for_new_cluster(
            self.reachable_run, self.hosts.facts.values()
        )
        stopped = [
            f"{name}  systemctl stop etcd; save its data"
            for name in self.hosts.survivors
        ]
        data = "the newest saved data"
        if self.hosts.split:
            data = f"the data of {', '.join(self.sources)}"
        started = [
            f"{name}  install {data}, set up etcd, and start it"
            for name in self.reachable_run.names
        ]
        return [
            Step(
                [
                    *stopped,
                    *plan_lines(new_keys),
                    f"here  {PATRONI_PLAN_LINE}",
                    *started,
                ],
                lambda: self._replace_or_restart(new_keys),
            )
        ]

    def _replace_or_restart(self, new_keys: Sequence[Step]) -> None:
        """Start the new cluster, or on error restart the survivors as they were."""
        try:
            swap = self._start_new_cluster(new_keys)
        except BaseException:
            with self.run.interrupts.rolling_back(
                "etcd was being restarted on the survivors"
            ):
                restart_survivors(self.reachable_run, self.hosts)
            raise
        swap.commit(self.backups.repository, "recover")
        seconds = time.monotonic() - self.started_at
        self.run.ui.result(f"recovered in {seconds:.1f} s: {swap.result}")
        old_cluster.warn_abandoned_members(self.run, self.hosts)
        where = f"; it is set aside in {paths.STATE_DIR}/aside-{swap.id}"
        self.run.left_to_do += [
            replace(reason, message=reason.message + where) for reason in self.unused
        ]

    def finish_cutover(self) -> list[Reason]:
        return self.cutover.finish()

    def _newest_data(self) -> Snapshot:
        """Save the survivors' data, and return the newest data of all sources."""
        run = self.reachable_run
        hosts = self.hosts
        backups = self.backups
        if not hosts.survivors:
            assert self.chosen
            store_rescue(backups, self.chosen.snapshot)
            return self.chosen.snapshot
        for name in hosts.survivors:
            if name not in self.sources:
                try:
                    store_rescue(backups, save_newest(run, [name], backups).snapshot)
                except DiskFull as error:
                    skip_survivor(run, name, error, backups.work)
        saved = save_stopped(run, self.sources, backups)
        damaged = [*self.damaged, *saved.damaged]
        if hosts.split:  # the other sources may belong to any of the clusters
            newest = member_copy.choose(saved.best, saved.damaged)
        else:
            newest = self._extend(saved.best, damaged)
        chosen = saved.require_included(newest)
        self._use(chosen, damaged)
        if not saved.best or chosen.snapshot is not saved.best.snapshot:
            store_rescue(backups, chosen.snapshot)
        return chosen.snapshot

    def _start_new_cluster(self, new_keys: Sequence[Step]) -> DataSwap:
        run = self.run
        reachable_run = self.reachable_run
        hosts = self.hosts
        snapshot = self._newest_data()
        preflight.refuse(exceeds_quota(run.config, snapshot.info.size))
        run_steps(new_keys)
        old = replace(hosts, facts=reachable_run.fleet.all(read_facts))
        known_revision = swap_data.newest_revision(
            run, self.backups.repository.manifests(), {}
        )
        self.cutover = ApplicationCutover.plan(
            reachable_run, hosts, snapshot, old_passwords=self.old_passwords
        )
        data = self.cutover.data(self.backups.work)
        sessions = LeaseCutover.for_recovery(
            run,
            self.backups.work,
            self.cutover.leases,
            hosts,
            is_complete=self.is_complete,
        )
        swap = DataSwap.plan(
            reachable_run, old, snapshot, known_revision, data, sessions
        )
        swap.prepare()
        with swap.discard_on_error():
            # Saving and sending the data may have taken a long time, so check again.
            _refuse_if_any_reachable(run, list(hosts.facts.errors))
            preflight.refuse(running_members_not_in_config(run, hosts.facts, "health"))
            preflight.refuse(serving_without_ssh(run, hosts.facts))
        swap.start_new_cluster()
        return swap


def _refuse_if_any_reachable(run: Run, lost: Sequence[str]) -> None:
    """Refuse if a lost host is back, since the old cluster may have a quorum again."""
    results = run.fleet.try_all(lambda host: host.retry_open(), lost)
    reachable = [
        name
        for name in results.names
        if not isinstance(results.errors.get(name), Unreachable)
    ]
    if reachable:
        raise Refused(
            f"{', '.join(reachable)} can be reached again and may have the old data",
            hint="`inv status`",
            kind="lost-host-is-back",
        )


def _resolve_interrupted_swap(run: Run, reachable_run: Run, hosts: OldCluster) -> bool:
    """Resolve an interrupted data swap, and return whether recovery is still needed.

    If the swap still blocks etcd from starting on any host, put the old data back on
    all of them. Otherwise clients may have written to the new data, so keep it and set
    the old data aside.
    """
    id_ = hosts.unfinished_swap
    is_blocked = any(restore.blocked_by == id_ for restore in hosts.restores.values())
    what = (
        "put back the data that it replaced" if is_blocked else "keep the restored data"
    )
    if is_blocked and hosts.may_have_served:
        what += " and set aside any later writes"
    if is_blocked and hosts.with_quorum:
        raise Refused(
            f"restore {id_} was interrupted, but the cluster has a quorum on"
            f" {', '.join(hosts.with_quorum)}",
            hint=(
                "remove any permanently lost hosts from config.yaml, then"
                " `inv restore-undo`"
            ),
            kind="restore-cut-short",
        )
    if not hosts.with_quorum:
        preflight.refuse(serving_without_ssh(run, hosts.facts))

    is_serving = False

    def resolve() -> None:
        nonlocal is_serving
        if is_blocked:
            reachable_run.fleet.all(lambda host: host_steps.step(host, "undo", id_))
            if hosts.may_have_served:
                leases.request_restart(run)
        else:
            is_serving = _keep_restored_data(run, reachable_run, hosts)

    change = (
        f"restore {id_} was interrupted: {what}; then inspect the hosts again, and"
        " start etcd if a quorum is intact"
    )
    seconds = execute_plan(
        run,
        [Step.on(hosts.facts, change, resolve)],
        lambda: run.confirm(
            f"Restore {id_} was interrupted: {what}",
            hosts.facts,
            answer=run.config.cluster.name,
        ),
        effects=(),
    )
    return seconds is not None and not is_serving


def _keep_restored_data(run: Run, reachable_run: Run, hosts: OldCluster) -> bool:
    """Complete an interrupted data swap, and return whether the cluster is serving."""
    id_ = hosts.unfinished_swap
    is_serving = bool(hosts.with_quorum) or _start_intact_quorum(
        run, reachable_run, hosts
    )
    if is_serving:
        swap_data.wait_for_quorum(reachable_run, reachable_run.names)
        views = swap_data.wait_for_ids(reachable_run.without_password())
        token = next(iter(hosts.facts.values())).token
        swap_data.record_joined(reachable_run, hosts.facts, views, token)
    swap_data.set_old_data_aside(reachable_run, id_, reachable_run.names)
    if is_serving:
        repository = Repository(reachable_run, is_optional=True)
        start_timeline(repository, "recover")
        post_restore.finish_interrupted(repository, hosts.facts)
        run.ui.result(
            f"recovery {id_} was interrupted in its last step and is now complete"
        )
        run.announce(ClientImpact.START)
    return is_serving


def _start_intact_quorum(run: Run, reachable_run: Run, hosts: OldCluster) -> bool:
    """Start the intact members if they are a quorum, and return whether they are."""
    intact = hosts.intact_quorum(run.config)
    if intact:
        swap_data.start_old_members(reachable_run, hosts, intact)
        run.announce(ClientImpact.START)
    return bool(intact)


def _cancel(run: Run, reachable_run: Run, hosts: OldCluster, reason: Refused) -> None:
    """Cancel an interrupted recovery that is no longer needed.

    This starts the members that the recovery had stopped.
    """
    run.ui.line(reason.message)
    stopped = hosts.stopped_by_recover
    names = ", ".join(stopped)

    def cancel() -> None:
        if failed := restart_survivors(reachable_run, hosts):
            raise HostsFailed(failed, hint="continue with: `inv recover`")
        run.ui.result(
            f"the interrupted recovery is canceled, and etcd is starting on {names}:"
            " `inv status`"
        )

    change = "cancel the interrupted recovery; systemctl start etcd"
    question = (
        f"Cancel the interrupted recovery and start etcd on {names} with its current"
        " data"
    )
    execute_plan(
        run,
        [Step.on(stopped, change, cancel)],
        lambda: run.confirm(question, hosts.facts),
        effects=(),
    )


def quorum_not_lost(run: Run, hosts: OldCluster) -> Iterator[Refused]:
    """Yield a refusal if the cluster has a quorum or could regain it without recovery.

    After a split brain, the quorums of the separate clusters do not count.
    """
    if hosts.split:
        return
    if hosts.with_quorum:
        has_quorum_refusal = Refused(
            f"the cluster still has a quorum: {', '.join(hosts.with_quorum)} can"
            " commit",
            hint="`inv status`",
            kind="has-quorum",
        )
        split = list(preflight.data.members_in_different_clusters(hosts.facts))
        yield from split or [has_quorum_refusal]
        return
    intact = hosts.intact_quorum(run.config)
    if not intact:
        return
    membership = hosts.membership(run.config)
    failures = {
        name: hosts.facts[name].view.failure or membership.causes[name].message
        for name in intact
        if hosts.facts[name].view.failure or name in membership.having(Fault.FAILING)
    }
    startable = [name for name in intact if name not in failures]
    if not membership.is_quorum(startable):
        shown = ", ".join(f"{name} ({why})" for name, why in failures.items())
        yield Refused(
            f"etcd fails to start on {shown}, but the data there may be intact",
            hint=(
                "fix the cause, then `inv start`; or, to abandon that data, remove"
                " these members from config.yaml, then repeat: `inv recover`"
            ),
            kind="data-may-be-good",
        )
        return
    total = len(membership.voters)
    yield Refused(
        f"nothing is lost: the data is still on {', '.join(startable)}, and a quorum"
        f" needs {quorum(total)} of {total} members",
        hint=preflight.member_list.new_addresses_hint(run.config, hosts.facts)
        or (
            f"{STATUS_HINT}; if they are all running but still not serving, the cluster"
            " has members that are missing from config.yaml, perhaps from an"
            " interrupted add-member, so add them to config.yaml, then repeat:"
            " `inv recover`"
        ),
        kind="nothing-lost",
    )


def no_data_to_recover(hosts: OldCluster) -> Iterator[Refused]:
    """Yield a refusal if no host has data, or if the data is from several clusters."""
    tokens = {name: hosts.facts[name].token for name in hosts.survivors}
    # The damage that a host reports may be in another installation's directory.
    has_own_data = any(fact.data for fact in hosts.facts.values())
    is_elsewhere = not has_own_data and any(unread_data(hosts.facts))
    if is_elsewhere or not (tokens or hosts.damaged):
        yield _no_data_refusal(hosts, "no reachable host has data")
    elif len(set(tokens.values())) > 1:
        shown = ", ".join(
            f"{name}: {token or 'none'}" for name, token in tokens.items()
        )
        yield Refused(
            "some survivors have data from before an earlier restore or recovery"
            f" (cluster tokens: {shown})",
            hint=(
                "remove the hosts with an older token from config.yaml, then repeat:"
                " `inv recover`; see docs/restore.md#handle-old-hosts-that-come-back"
            ),
            kind="mixed-tokens",
        )


def _no_data_refusal(hosts: OldCluster, message: str) -> Refused:
    """Return a refusal with ``message``, unless another installation has left data."""
    hint = "to restore from the store, without any later writes: `inv restore latest`"
    places = [
        f"{name}:{path}"
        for name, fact in hosts.facts.items()
        for path in (*fact.other_data, *fact.stray_data)
    ]
    if places:
        message = (
            "recover cannot read the data of an etcd that etcdops did not set up"
            f" ({', '.join(places)})"
        )
        hint = f"{REBUILD_HINT}; or, {hint}"
    elif hosts.damaged:
        hint = f"{SALVAGE_HINT}; or, {hint}"
    return Refused(message, hint=hint, kind="no-data")
