"""The recover task: build a new cluster from the survivors after losing quorum.

A survivor is a reachable host with data that is not known to be damaged. The survivors
are stopped and saved (survivors.py), and choice.py selects among their data, that of
the damaged members, and the store. The result is restored on every reachable host.

Lost members are not part of the new cluster. If a quorum of them comes back, the old
cluster runs alongside the new one. This cannot be prevented from here, so the operator
is warned never to start them again.
"""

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
from etcdops.output import count
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.recovery.snapshots.create import warn_about_v2_keys
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.cluster import certificates
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.preflight.member_list import token_time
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
    swap_data,
    verdict,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.choice import DataChoice
from etcdops.tasks.restore.leases import LeaseCutover
from etcdops.tasks.restore.member_copy import SALVAGE_HINT, MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.other_installation import REBUILD_HINT, unread_data
from etcdops.tasks.restore.restore_preflight import (
    data_cannot_be_replaced,
    not_enough_space_to_recover,
    running_members_not_in_config,
    serving_without_ssh,
    warn_of_new_settings,
)
from etcdops.tasks.restore.search import Search
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.survivors import (
    restart_survivors,
    save_newest,
    save_stopped,
    skip_survivor,
    store_if_rebuilt,
    store_rescue,
)
from etcdops.tasks.restore.swap_data import DataSwap
from etcdops.tasks.restore.verdict import Overrides
from etcdops.tolerated import tolerate

PATRONI_PLAN_LINE = (
    "if the data includes Patroni, restore it paused, without its leader and nodes"
)


def recover(run: Run, overrides: Overrides, *, trusts_wal: bool = False) -> None:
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
        stale = StaleDirectory.find(backups.repository)
        stale.warn()
        recovery = Recovery(
            run, reachable_run, hosts, backups, overrides, stale.old_passwords
        )
        recovery.look_ahead()
        post_steps = post_restore.steps(
            backups.repository,
            hosts.facts,
            backups.repository.catalog(),
            recovery.finish_cutover,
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
        yield from not_enough_space_to_recover(reachable_run, hosts)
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
    overrides: Overrides
    old_passwords: Collection[str] = ()  # see ``ApplicationCutover``
    damaged: Sequence[MemberCopy] = ()
    search: Search | None = None
    announced: DataChoice = field(default_factory=DataChoice)  # before the confirmation
    unused: Sequence[Reason] = ()  # the data that may have writes that are omitted
    is_complete: bool = False  # whether the chosen data has all writes of all sources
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

    def look_ahead(self) -> None:
        """Choose the data as far as that is possible without stopping a member."""
        run = self.reachable_run
        hosts = self.hosts
        self.damaged = member_copy.read_all(run, hosts.damaged, self.backups.work)
        for copy in self.damaged:
            if obstacle := copy.obstacle:
                run.ui.warn(str(obstacle))
        if not hosts.survivors:
            latest = max(self.damaged, key=lambda copy: token_time(copy.token))
            self._start_search(latest.cluster_id or hosts.recorded_id)
            self.announced = self._settle()
            assert self.announced.chosen
            size = self.announced.chosen.snapshot.info.size
            preflight.refuse(exceeds_quota(run.config, size))
        elif run.dry_run or not run.yes:  # otherwise nobody reads it in time
            self._preview_survivors()

    def _preview_survivors(self) -> None:
        run = self.reachable_run
        hosts = self.hosts
        facts = [hosts.facts[name] for name in self.sources]
        status = facts[0].view.status
        recorded = str(facts[0].identity.get("cluster_id", ""))
        search = self._start_search(f"{status.cluster_id:x}" if status else recorded)
        for fact in facts:
            if fact.view.status:
                with tolerate(OpsError):  # it is read again once it has stopped
                    search.read_running(fact.name)
            elif not fact.is_running:
                [copy] = member_copy.read_all(run, [fact.name], self.backups.work)
                search.add_copy(copy)
        read = {candidate.origin for candidate in search.candidates}
        if unread := [name for name in self.sources if name not in read]:
            run.ui.line(
                f"{', '.join(unread)} must be stopped before its data can be read, so"
                " the keys have not been counted or compared with other copies yet"
            )
            return
        self.announced = self._settle()

    def _start_search(self, cluster_id: str) -> Search:
        # After a split brain, the other sources may belong to any of the clusters.
        is_split = bool(self.hosts.split)
        self.search = Search(self.backups, cluster_id, self.overrides.trusted, is_split)
        for copy in () if is_split else self.damaged:
            self.search.add_copy(copy)
        return self.search

    def _settle(self) -> DataChoice:
        """Choose among everything that has been read, and show the result."""
        assert self.search
        choice = self.search.choose()
        if not choice.chosen:
            raise _no_data_refusal(
                self.hosts,
                "no reachable host has a usable database, or a WAL that continues from"
                " a backup",
            )
        verdict.settle(self.search, choice, self.overrides)
        self.unused = [*verdict.unused_data(self.search, choice)]
        has_doubts = any(verdict.doubts(choice))
        self.is_complete = not (self.unused or has_doubts or self.hosts.split)
        if self.is_complete:
            self.run.ui.line("only writes that reached no survivor are lost")
        return choice

    def _confirm_if_worse(self, choice: DataChoice) -> None:
        """Ask again if stopping the survivors has revealed a loss or a doubt."""
        known = {copy.name for copy in self.damaged if copy.obstacle}
        if choice.is_worse_than(self.announced, known):
            assert choice.chosen
            self.run.confirm(
                f"This is worse than announced. Continue with {choice.chosen.source}",
                otherwise="no data was replaced",
            )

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
        if chosen := self.announced.chosen:
            source = f"{chosen.source} ({count(chosen.key_count, 'key')})"
        warn_about_v2_keys(run)
        run.confirm(
            f"{action} a new cluster {run.config.cluster.name} from {source}",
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
        for name in hosts.survivors:
            if name not in self.sources:
                try:
                    store_rescue(backups, save_newest(run, [name], backups).snapshot)
                except DiskFull as error:
                    skip_survivor(run, name, error, backups.work)
        choice = self.announced
        if hosts.survivors:
            saved = save_stopped(run, self.sources, backups)
            saved.add_to(self.search or self._start_search(saved.cluster_id))
            choice = self._settle()
            self._confirm_if_worse(choice)
        assert choice.chosen
        store_if_rebuilt(backups, choice.chosen.snapshot)
        return choice.chosen.snapshot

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
    flag = " --accept-loss" if hosts.damaged else ""
    command = f"`inv restore latest{flag}`"
    hint = f"to restore from the store, without any later writes: {command}"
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
