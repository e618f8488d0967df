"""The recover task: build a new cluster from the survivors after losing quorum.

A survivor is a reachable host with data that is not known to be damaged. No backup is
needed unless every database is damaged.

A survivor's own data is never modified. Instead, etcd is started on a copy, which
yields a snapshot that includes everything in the survivor's WAL. The newest of these
snapshots is then restored on every reachable host.

The store, or the WAL of a member with a damaged database, may have later writes than
any survivor. In that case those are restored instead (recover_from_wal.py).

Lost members are not part of the new cluster. If a quorum of them comes back, the old
cluster runs alongside the new one. This cannot be prevented from here, so the operator
is warned never to start them again.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from etcdops import host_scripts, paths
from etcdops.errors import (
    DiskFull,
    HostError,
    HostsFailed,
    OpsError,
    Reason,
    Refused,
    Unreachable,
    raise_local_error,
)
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.runtime import MANAGED_UNIT, Runtime
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.output import Progress, format_size
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.recovery.snapshots.create import warn_about_v2_keys
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.take_snapshot import save_stopped_member
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import certificates
from etcdops.remote.cluster.query_members import query_member
from etcdops.remote.cluster.settings_rollback import starting
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.preflight.settings import exceeds_quota
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines, run_steps
from etcdops.remote.ssh import Host
from etcdops.tasks.restore import (
    host_steps,
    old_cluster,
    post_restore,
    recover_from_wal,
    swap_data,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.old_cluster import OldCluster, unsaved_data_reason
from etcdops.tasks.restore.other_installation import REBUILD_HINT, unread_data
from etcdops.tasks.restore.restore_preflight import (
    data_cannot_be_replaced,
    running_members_not_in_config,
    warn_of_new_settings,
)
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.swap_data import DataSwap

PATRONI_PLAN_LINE = (
    "if the data includes Patroni, restore it paused, without its leader and nodes"
)


def recover(run: Run, *, trusts_wal: bool = False) -> None:
    """Build a new cluster on all reachable hosts from the survivors' data."""
    run.dependents.scope = "restore"
    hosts = old_cluster.read_reachable(run)
    reachable_run = run.only(list(hosts.facts))
    if hosts.unfinished_swap:
        if not _resolve_interrupted_swap(run, reachable_run, hosts):
            return
        hosts = old_cluster.read_reachable(run)
    not_lost = list(quorum_not_lost(run, hosts))
    if not_lost and hosts.stopped_by_recover:
        _cancel(run, reachable_run, hosts, not_lost[0])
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
        if not hosts.survivors:
            recovery.read_wals()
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
        f" quorum: {quorum(len(run.names))}"
    )


@dataclass
class Recovery:
    """The plan for turning the survivors' data into a new cluster."""

    run: Run
    reachable_run: Run  # limited to the reachable hosts
    hosts: OldCluster
    backups: Backups
    old_passwords: Collection[str] = ()  # see ``ApplicationCutover``
    from_wals: Snapshot | None = None  # set only if there is no survivor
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

    def read_wals(self) -> None:
        """Rebuild the data from a backup and the WALs when there is no survivor.

        No WAL can change in that case, so this runs before the confirmation prompt and
        the operator can see the result first.
        """
        snapshot = recover_from_wal.recover_without_survivor(self.backups)
        if not snapshot:
            raise _no_data_refusal(
                self.hosts,
                "no reachable host has usable data or a WAL that continues from a"
                " backup",
            )
        preflight.refuse(exceeds_quota(self.run.config, snapshot.info.size))
        self.run.ui.line(f"{snapshot.name}: {format_size(snapshot.info.size)}")
        self.from_wals = snapshot

    def confirm(self) -> None:
        run = self.run
        hosts = self.hosts
        damaged = [f"the data of {name}" for name in hosts.damaged]
        lost = [*hosts.abandoned_members(run.config), *damaged]
        action = f"Abandon {', '.join(lost)} and create" if lost else "Create"
        source = f"the data of {', '.join(self.sources)}"
        warn_about_v2_keys(run)
        run.confirm(
            f"{action} a new cluster {run.config.cluster.name} from"
            f" {self.from_wals.name if self.from_wals else source}",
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

    def finish_cutover(self) -> list[Reason]:
        return self.cutover.finish()

    def _newest_data(self) -> Snapshot:
        """Save the survivors' data and return the newest snapshot.

        Except after a split brain, it includes any later writes from the store and from
        the WALs of damaged members.
        """
        hosts = self.hosts
        backups = self.backups
        if hosts.split:
            others = [name for name in hosts.survivors if name not in self.sources]
            for name in others:
                try:
                    save_stopped(self.reachable_run, [name], backups)
                except DiskFull as error:
                    _skip_survivor(self.reachable_run, name, error, backups.work)
            _, kept, _ = save_stopped(self.reachable_run, self.sources, backups)
            return kept
        snapshot = self.from_wals
        if not snapshot:
            saved, position = save_survivors(
                self.reachable_run, hosts.survivors, backups
            )
            snapshot = recover_from_wal.recover_later_writes(
                backups, saved, position, hosts.damaged
            )
            if not snapshot:
                return saved
        assert snapshot.manifest
        backups.repository.add_rescue(snapshot.path, snapshot.manifest)
        return snapshot

    def _start_new_cluster(self, new_keys: Sequence[Step]) -> DataSwap:
        run = self.run
        reachable_run = self.reachable_run
        hosts = self.hosts
        # The survivors stop before the swap. Inspect their services again, because the
        # operator may have stopped one while the prompt was open.
        if names := [name for name in hosts.survivors if hosts.facts[name].dependents]:
            facts = reachable_run.fleet.all(read_facts, names)
            run.dependents.leave_running(facts.values())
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
        swap = DataSwap.plan(reachable_run, old, snapshot, known_revision, data)
        swap.prepare()
        with swap.discard_on_error():
            # Saving and sending the data may have taken a long time, so check again.
            _refuse_if_any_reachable(run, list(hosts.facts.errors))
            preflight.refuse(running_members_not_in_config(run, hosts.facts, "health"))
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

    def resolve() -> None:
        if is_blocked:
            reachable_run.fleet.all(lambda host: host_steps.step(host, "undo", id_))
        else:
            _keep_restored_data(run, reachable_run, hosts)

    change = f"restore {id_} was interrupted: {what}; then inspect the hosts again"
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
    return seconds is not None and not hosts.with_quorum


def _keep_restored_data(run: Run, reachable_run: Run, hosts: OldCluster) -> None:
    """Complete the last step of an interrupted data swap."""
    id_ = hosts.unfinished_swap
    if hosts.with_quorum:
        swap_data.wait_for_quorum(reachable_run, reachable_run.names)
        views = swap_data.wait_for_ids(reachable_run.without_password())
        token = next(iter(hosts.facts.values())).token
        swap_data.record_joined(reachable_run, hosts.facts, views, token)
    swap_data.set_old_data_aside(reachable_run, id_, reachable_run.names)
    if hosts.with_quorum:
        repository = Repository(reachable_run, is_optional=True)
        start_timeline(repository, "recover")
        post_restore.finish_interrupted(repository, hosts.facts)
        run.ui.result(
            f"recovery {id_} was interrupted in its last step and is now complete"
        )
        run.announce(ClientImpact.START)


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


def restart_survivors(reachable_run: Run, hosts: OldCluster) -> list[OpsError]:
    """Start etcd where it was running before the recovery, and return any errors."""
    names = [
        name
        for name, fact in hosts.facts.items()
        if fact.is_running
        or fact.unit.active == "activating"
        or name in hosts.stopped_by_recover
    ]

    def restart(host: Host) -> bool:
        # The rollback failed on this host, which has already been reported.
        if query_member(host, queries="").restore.swapped:
            return False
        host_steps.step(
            host, "resume" if host.name in names else "undo", paths.RECOVERY
        )
        return True

    reachable_run.reconnect()  # Ctrl-C has closed every connection
    try:
        with starting(reachable_run, hosts.facts, names, has_quorum=False):
            results = reachable_run.fleet.try_all(restart)
    except HostError as rollback:
        reachable_run.ui.warn(str(rollback))
        return [rollback]
    failed = [*results.errors.values()]
    for error in failed:
        reachable_run.ui.warn(
            f"{error}; etcd will not start on that host while /var/lib/etcd/restoring"
            " exists"
        )
    if not failed and all(results.values()) and hosts.survivors:
        reachable_run.ui.line(
            f"{', '.join(hosts.survivors)}: the data is unchanged, and etcd was"
            " restarted where it had been running"
        )
    return failed


# Sends the WAL files in name order, which is also their sequence order, and reports the
# size of the last one.
READ_WAL_SCRIPT = r"""
find_member
set -- "$member_wal"/*.wal
[ -e "$1" ] || { report last 0 >&2 && exit; } # only its database is left
cd -- "$member_wal" && pack *.wal || exit 1
for file in *.wal; do last=$file; done
report last "$(stat -c %s -- "$last")" >&2
"""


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
    total = preflight.member_list.expected_member_count(run.config, hosts.facts)
    have_moved = preflight.member_list.too_many_have_moved(run.config, hosts.facts)
    # A member without its entire WAL cannot start, although its data can be saved.
    intact = [
        name
        for name in hosts.survivors
        if not (
            hosts.facts[name].view.has_lost_wal or hosts.facts[name].view.needs_new_data
        )
    ]
    if len(intact) < quorum(total) or have_moved:
        return
    names = ", ".join(intact)
    failures = [
        f"{name} ({why})" for name in intact if (why := hosts.facts[name].view.failure)
    ]
    if len(intact) - len(failures) < quorum(total):
        yield Refused(
            f"etcd fails to start on {', '.join(failures)}, but the data there may be"
            " intact",
            hint=(
                "fix the cause, then `inv start`; or, to abandon that data, remove"
                " these members from config.yaml, then repeat: `inv recover`"
            ),
            kind="data-may-be-good",
        )
        return
    yield Refused(
        f"nothing is lost: the data is still on {names}, and a quorum needs"
        f" {quorum(total)} of {total} members",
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
                "keep the data with the newest token; on the other hosts:"
                " `systemctl stop etcd`; `mv /var/lib/etcd/default.etcd"
                " /var/lib/etcd/default.etcd.old`"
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
    return Refused(message, hint=hint, kind="no-data")


def save_survivors(
    run: Run, names: Sequence[str], backups: Backups, runtime: Runtime = MANAGED_UNIT
) -> tuple[Snapshot, wal.Position]:
    """Stop the survivors ``names`` and save a snapshot of each in the store.

    Return the newest snapshot and the position at which that member's WAL ends.
    """
    name, snapshot, position = save_stopped(run, names, backups, runtime)
    run.ui.line(
        f"{name} has the newest data; only writes that reached no survivor are lost"
    )
    return snapshot, position


def save_stopped(
    run: Run,
    names: Sequence[str],
    backups: Backups,
    runtime: Runtime = MANAGED_UNIT,
    *,
    stores_rescues: bool = True,
) -> tuple[str, Snapshot, wal.Position]:
    """Stop members of a single cluster and take a snapshot of each.

    Return the name, snapshot and final WAL position of the member with the newest data.
    The snapshots are stored as rescue backups if ``stores_rescues`` is set.
    """
    work = backups.work
    run.ui.step(f"Stop {', '.join(names)} and save the data")
    run.fleet.all(lambda host: host_steps.step(host, "halt", paths.RECOVERY), names)
    with run.ui.transfer("fetch the WAL from") as progress:
        wals = run.fleet.try_all(
            lambda host: _read_wal(host, work / f"{host.name}.wal", progress), names
        )
    raise_local_error(wals.errors.values())
    wals.raise_errors()
    snapshots: dict[str, Snapshot] = {}  # ordered by WAL position, newest first
    contenders = set()

    def save_host(host: Host) -> tuple[Manifest, bool]:
        path = work / f"{host.name}.db"
        cluster = run.config.cluster
        binary_dir = runtime.bin_dir(cluster.version)
        log, log_end = wals[host.name]
        with run.ui.transfer("fetch from") as progress:
            return save_stopped_member(
                host, cluster.name, binary_dir, path, log, log_end, progress
            )

    for name in sorted(names, key=lambda name: wals[name][0].position, reverse=True):
        saved = run.fleet.try_all(save_host, [name])
        error = saved.errors.get(name)
        if snapshots and isinstance(error, DiskFull):
            _skip_survivor(run, name, error, work)
            continue
        raise_local_error(saved.errors.values())
        if error:
            # Only the first survivor is known to have everything that the others have,
            # so its failure is fatal.
            if not snapshots:
                raise HostsFailed(
                    [error],
                    hint=(
                        f"{name} has the newest data of all survivors, so fix the"
                        f" error; or, to continue without its data, remove {name} from"
                        " config.yaml, then repeat: `inv recover`; or, to use no"
                        " survivor and lose any writes that are not in the store:"
                        " `inv restore latest`"
                    ),
                )
            run.ui.warn(str(error))
            continue
        manifest, is_wal_truncated = saved[name]
        if is_wal_truncated:
            contenders.add(name)
            run.ui.line(
                f"{name}: the last entries are missing from its WAL, but its database"
                " has them"
            )
        path = work / f"{name}.db"
        if stores_rescues:
            manifest = backups.repository.add_rescue(path, manifest)
        snapshots[name] = Snapshot(manifest.name, path, verify_snapshot(path), manifest)
        position = wals[name][0].position
        if position == wals[next(iter(snapshots))][0].position:
            contenders.add(name)
        run.ui.line(
            f"{name}: its WAL ends at term {position.term}, index {position.index}"
            f" (known to be committed up to index {position.committed}); revision"
            f" {manifest.revision}"
        )
    furthest = newest_survivor(
        {name: snapshot.info.revision for name, snapshot in snapshots.items()},
        contenders,
    )
    return furthest, snapshots[furthest], wals[furthest][0].position


def _skip_survivor(run: Run, name: str, error: DiskFull, work: Path) -> None:
    """Skip a survivor that is not the source because the control machine is full."""
    for suffix in ("wal", "db"):
        (work / f"{name}.{suffix}").unlink(missing_ok=True)
    warning = f"could not save the data of {name}: {error.message}"
    run.warn_and_continue(warning, unsaved_data_reason(name))


def newest_survivor(revisions: Mapping[str, int], contenders: Collection[str]) -> str:
    """Return the survivor with the newest data.

    This is normally the one with the newest WAL. But everything in a database is
    committed, so a member with a truncated WAL wins if its revision is higher. So does
    one with the same WAL, because the other has then skipped writes.

    Args:
        revisions: The revision of each survivor, newest WAL first.
        contenders: The survivors whose WAL is truncated, or as new as the first.
    """
    by_wal = next(iter(revisions))
    return max([by_wal, *contenders], key=revisions.__getitem__)


def _read_wal(host: Host, path: Path, progress: Progress) -> tuple[wal.Wal, int]:
    """Return the WAL of ``host`` and the offset at which it ends in its last file.

    The WAL can be hundreds of megabytes, so it is first copied to ``path``.
    """
    script = partial(host.run, host_scripts.PACK.then(READ_WAL_SCRIPT))
    report = fetch_file(host, script, path, progress)
    with path.open("rb") as stream:
        log = wal.read(stream)
    end = log.end - path.stat().st_size + int(report["last"])
    path.unlink()
    if end < 0:
        raise HostError(
            f"its WAL is damaged {-end} bytes before the start of its last file",
            host=host.name,
        )
    return log, end
