"""recover: quorum is lost for good, and what the survivors hold becomes a new cluster.
No backup is needed, unless every database is damaged.

A survivor's own data is neither started nor changed. A copy of it is started, which
gives a snapshot with everything that its write-ahead log holds. The newest of these
snapshots is then restored on every host that can be reached.

The store, and the WAL of a member whose database is damaged, may lead further than any
survivor has come. Then that result is restored instead (recover_from_wal.py).

Lost members that come back are not in the new cluster. If a quorum of them does, they
form the old cluster beside it. Nothing here can prevent that, so the user is told never
to start them again.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing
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
from etcdops.remote.cluster import certificates, host_changes
from etcdops.remote.cluster.query_members import query_member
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
from etcdops.tasks.restore.restore_preflight import (
    data_cannot_be_replaced,
    running_members_not_in_config,
)
from etcdops.tasks.restore.swap_data import DataSwap

PATRONI_PLAN_LINE = (
    "restore Patroni paused, without its leader and nodes, if the data has it"
)


def recover(run: Run) -> None:
    """Make a new cluster of what the survivors hold, on all hosts that can be
    reached."""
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
    host_changes.warn_of_drift(reachable_run, hosts.facts)
    with open_backups(reachable_run, hosts.recorded_id) as backups:
        executor = Executor.of_store(backups)
        recover_from_wal.show_stored(executor, hosts)
        recovery = Recovery(run, reachable_run, hosts, backups)
        if not hosts.survivors:
            recovery.read_wals()
        post_steps = post_restore.steps(
            backups.repository, hosts.facts, executor.stored, recovery.finish_cutover
        )
        steps = [firewall.add, *recovery.steps(), *post_steps, firewall.remove]
        # the handover asks the applications
        execute_plan(run, steps, recovery.confirm, effects=())


def _refusals(
    run: Run, reachable_run: Run, hosts: OldCluster, not_lost: Sequence[Refused]
) -> Iterator[Refused]:
    """What forbids a recovery. The data matters only if the quorum is lost."""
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
    """Show what is lost and what is left, for the user who has to confirm it."""
    for error in hosts.facts.errors.values():
        run.ui.line(f"lost: {error}")
    if unknown := hosts.abandoned_members(run.config)[len(hosts.facts.errors) :]:
        run.ui.line(
            f"not in {run.config.path.name}, and taken for lost: {', '.join(unknown)}"
        )
    for name, failure in hosts.damaged.items():
        run.ui.line(f"{name}: its data is damaged ({failure}), and will be set aside")
    if hosts.split:
        run.ui.line(f"{hosts.split}; the data of each is saved")
        return
    run.ui.line(
        f"survivors with data: {', '.join(hosts.survivors) or 'none'}; needed for a"
        f" quorum: {quorum(len(run.names))}"
    )


@dataclass
class Recovery:
    """The plan by which the data of the survivors becomes a new cluster."""

    run: Run
    reachable_run: Run  # on the hosts that can be reached
    hosts: OldCluster
    backups: Backups
    from_wals: Snapshot | None = None  # if there is no survivor
    started_at: float = 0.0  # when the user had agreed
    _cutover: ApplicationCutover = field(init=False)  # when the data is known

    @property
    def sources(self) -> Sequence[str]:
        """The survivors whose data may be taken. The WALs of separate clusters cannot
        be compared."""
        split = self.hosts.split
        return sorted(split.largest.names) if split else self.hosts.survivors

    def read_wals(self) -> None:
        """Without a survivor no WAL changes any more, so the user can see the result
        before the question."""
        snapshot = recover_from_wal.recover_without_survivor(self.backups)
        if not snapshot:
            raise Refused(
                "no host that can be reached has data, or a WAL that leads on from a"
                " backup",
                hint=(
                    "to restore the store's data, without any later writes:"
                    " `inv restore latest`"
                ),
                kind="no-data",
            )
        preflight.refuse(exceeds_quota(self.run.config, snapshot.info.size))
        self.run.ui.line(f"{snapshot.name}: {format_size(snapshot.info.size)}")
        self.from_wals = snapshot

    def confirm(self) -> None:
        run = self.run
        hosts = self.hosts
        damaged = [f"the data of {name}" for name in hosts.damaged]
        lost = [*hosts.abandoned_members(run.config), *damaged]
        action = f"Give up {', '.join(lost)} and make" if lost else "Make"
        source = f"the data of {', '.join(self.sources)}"
        warn_about_v2_keys(run)
        run.confirm(
            f"{action} a new cluster {run.config.cluster.name} from"
            f" {self.from_wals.name if self.from_wals else source}",
            hosts.facts,
            answer=run.config.cluster.name,
        )
        # pki.dir may be another one by now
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
            f"{name}  put {data} in place, set up etcd, and start it"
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
        """Start the new cluster; if anything fails before it serves, start etcd on the
        survivors as it was."""
        try:
            swap = self._start_new_cluster(new_keys)
        except BaseException:
            with self.run.interrupts.defer(
                "etcd was being started again on the survivors"
            ):
                restart_survivors(self.reachable_run, self.hosts)
            raise
        swap.commit(self.backups.repository, "recover")
        seconds = time.monotonic() - self.started_at
        self.run.ui.result(f"recovered in {seconds:.1f} s: {swap.result}")
        old_cluster.warn_abandoned_members(self.run, self.hosts)

    def finish_cutover(self) -> list[Reason]:
        return self._cutover.finish()

    def _newest_data(self) -> Snapshot:
        """Save what the survivors hold, and what the store and damaged members add."""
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
        snapshot = self._newest_data()
        preflight.refuse(exceeds_quota(run.config, snapshot.info.size))
        run_steps(new_keys)
        old = replace(hosts, facts=reachable_run.fleet.all(read_facts))
        known_revision = swap_data.newest_revision(
            run, self.backups.repository.manifests(), {}
        )
        self._cutover = ApplicationCutover.plan(reachable_run, hosts, snapshot)
        data = self._cutover.data(self.backups.work)
        swap = DataSwap.plan(reachable_run, old, snapshot, known_revision, data)
        swap.prepare()
        with swap.discard_on_error():
            # saving and sending may have taken long
            _refuse_if_any_reachable(run, list(hosts.facts.errors))
            preflight.refuse(running_members_not_in_config(run, hosts.facts, "health"))
        swap.start_new_cluster()
        return swap


def _refuse_if_any_reachable(run: Run, lost: Sequence[str]) -> None:
    """Try the lost hosts again: saving and sending may have taken long, and with them
    the old cluster may serve."""
    results = run.fleet.try_all(lambda host: host.retry_open(), lost)
    reachable = [
        name
        for name in results.names
        if not isinstance(results.errors.get(name), Unreachable)
    ]
    if reachable:
        raise Refused(
            f"{', '.join(reachable)} can be reached again, and may have the old data",
            hint="`inv status`",
            kind="lost-host-is-back",
        )


def _resolve_interrupted_swap(run: Run, reachable_run: Run, hosts: OldCluster) -> bool:
    """End a swap of data that was interrupted. Returns whether there is still something
    to recover.

    Where etcd has not been allowed to start since, the old data is put back. Elsewhere
    clients may have written to the new data, so that is kept, and the old data is set
    aside.
    """
    id_ = hosts.unfinished_swap
    is_blocked = any(restore.blocked_by == id_ for restore in hosts.restores.values())
    what = (
        "put back the data that it replaced" if is_blocked else "keep the restored data"
    )
    if is_blocked and hosts.may_have_served:
        what += ", and set aside what was written since"
    if is_blocked and hosts.with_quorum:
        raise Refused(
            f"restore {id_} was interrupted, and {', '.join(hosts.with_quorum)} can"
            " commit",
            hint=(
                "take hosts that are lost for good out of config.yaml, then"
                " `inv restore-undo`"
            ),
            kind="restore-cut-short",
        )

    def resolve() -> None:
        if is_blocked:
            reachable_run.fleet.all(lambda host: host_steps.step(host, "undo", id_))
        else:
            _keep_restored_data(run, reachable_run, hosts)

    change = f"restore {id_} was interrupted: {what}; then look again"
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
    """Do the last step of the swap that was interrupted."""
    id_ = hosts.unfinished_swap
    if hosts.with_quorum:
        views = swap_data.wait_for_quorum(reachable_run, reachable_run.names)
        token = next(iter(hosts.facts.values())).token
        swap_data.record_joined(reachable_run, hosts.facts, views, token)
    swap_data.set_old_data_aside(reachable_run, id_, reachable_run.names)
    if hosts.with_quorum:
        with closing(Repository(reachable_run, is_optional=True)) as repository:
            start_timeline(repository, "recover")
            post_restore.finish_interrupted(repository, hosts.facts)
        run.ui.result(
            f"recovery {id_} was interrupted in its last step, and is complete now"
        )
        run.announce(ClientImpact.START)


def _cancel(run: Run, reachable_run: Run, hosts: OldCluster, reason: Refused) -> None:
    """Cancel a recovery that was interrupted and is not needed any more: start the
    members that it stopped."""
    run.ui.line(reason.message)
    stopped = hosts.stopped_by_recover
    names = ", ".join(stopped)

    def cancel() -> None:
        if failed := restart_survivors(reachable_run, hosts):
            raise HostsFailed(failed, hint="continue with: `inv recover`")
        run.ui.result(
            "the recovery that was interrupted is cancelled, and etcd starts on"
            f" {names}: `inv status`"
        )

    change = "cancel the recovery that was interrupted; systemctl start etcd"
    question = (
        f"Cancel the recovery that was interrupted, and start etcd on {names} with its"
        " present data"
    )
    execute_plan(
        run,
        [Step.on(stopped, change, cancel)],
        lambda: run.confirm(question, hosts.facts),
        effects=(),
    )


def restart_survivors(reachable_run: Run, hosts: OldCluster) -> list[OpsError]:
    """Start etcd where it ran before the recovery, after an error or Ctrl-C.

    Returns what failed.
    """

    def restart(host: Host) -> bool:
        # its old data is not back, as the user has been told
        if query_member(host, queries="").restore.swapped:
            return False
        fact = hosts.facts[host.name]
        has_run = (
            fact.is_running
            or fact.unit.active == "activating"
            or host.name in hosts.stopped_by_recover
        )
        host_steps.step(host, "resume" if has_run else "undo", paths.RECOVERY)
        return True

    reachable_run.reconnect()  # Ctrl-C has closed every connection
    results = reachable_run.fleet.try_all(restart)
    failed = [*results.errors.values()]
    for error in failed:
        reachable_run.ui.warn(
            f"{error}; etcd does not start there as long as /var/lib/etcd/restoring"
            " exists"
        )
    if not failed and all(results.values()) and hosts.survivors:
        reachable_run.ui.line(
            f"{', '.join(hosts.survivors)}: the data is unchanged, and etcd runs again"
            " where it ran before"
        )
    return failed


# Sends the files of the write-ahead log in the order of their names, which are numbers,
# and reports the size of the last one
READ_WAL_SCRIPT = r"""
find_member
set -- "$member_wal"/*.wal
[ -e "$1" ] || { report last 0 >&2 && exit; } # only its database is left
cd -- "$member_wal" && pack *.wal || exit 1
for file in *.wal; do last=$file; done
report last "$(stat -c %s -- "$last")" >&2
"""


def quorum_not_lost(run: Run, hosts: OldCluster) -> Iterator[Refused]:
    """The cluster has its quorum, or will have it once the hosts that have data are
    started. Separate clusters have none together."""
    if hosts.split:
        return
    if hosts.with_quorum:
        has_quorum_refusal = Refused(
            f"{', '.join(hosts.with_quorum)} can commit: the cluster has its quorum",
            hint="`inv status`",
            kind="has-quorum",
        )
        split = list(preflight.data.members_in_different_clusters(hosts.facts))
        yield from split or [has_quorum_refusal]
        return
    total = preflight.member_list.expected_member_count(run.config, hosts.facts)
    have_moved = preflight.member_list.too_many_have_moved(run.config, hosts.facts)
    # one without its WAL cannot start, but its database can be saved
    intact = [
        name for name in hosts.survivors if not hosts.facts[name].view.has_lost_wal
    ]
    if len(intact) < quorum(total) or have_moved:
        return
    names = ", ".join(intact)
    failures = [
        f"{name} ({why})" for name in intact if (why := hosts.facts[name].view.failure)
    ]
    if len(intact) - len(failures) < quorum(total):
        yield Refused(
            f"etcd does not start on {', '.join(failures)}, and the data there may be"
            " good",
            hint=(
                "correct the cause, then `inv start`; or, to give up that data, take"
                " these members out of config.yaml, then repeat: `inv recover`"
            ),
            kind="data-may-be-good",
        )
        return
    yield Refused(
        f"{names} have their data, and {quorum(total)} of {total} are a quorum: nothing"
        " is lost",
        hint=preflight.member_list.new_addresses_hint(run.config, hosts.facts)
        or (
            "`inv start`; or on those hosts: `systemctl start etcd`; if they run and"
            " still do not serve, the cluster has members that config.yaml lacks, such"
            " as one that add-member was adding: write them into config.yaml, then"
            " repeat: `inv recover`"
        ),
        kind="nothing-lost",
    )


def no_data_to_recover(hosts: OldCluster) -> Iterator[Refused]:
    """No host has data, or they have that of different clusters."""
    tokens = {name: hosts.facts[name].token for name in hosts.survivors}
    if not tokens and not hosts.damaged:
        yield Refused(
            "no host that can be reached has data",
            hint=(
                "to restore the store's data, without any later writes:"
                " `inv restore latest`"
            ),
            kind="no-data",
        )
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


def save_survivors(
    run: Run, names: Sequence[str], backups: Backups, runtime: Runtime = MANAGED_UNIT
) -> tuple[Snapshot, wal.Position]:
    """Stop the survivors ``names`` and save a snapshot of each in the store.

    Returns the newest, and where the WAL of that member ends.
    """
    name, snapshot, position = save_stopped(run, names, backups, runtime)
    run.ui.line(
        f"{name} has the newest data; only writes that no survivor has are lost"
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
    """Stop and save members of one cluster. Returns the one that has come furthest,
    with its snapshot and the end of its WAL."""
    work = backups.work
    run.ui.step(f"Stop {', '.join(names)}, and save the data")
    run.fleet.all(lambda host: host_steps.step(host, "halt", paths.RECOVERY), names)
    with run.ui.transfer("fetch the WAL from") as progress:
        wals = run.fleet.try_all(
            lambda host: _read_wal(host, work / f"{host.name}.wal", progress), names
        )
    raise_local_error(wals.errors.values())
    wals.raise_errors()
    snapshots: dict[str, Snapshot] = {}  # the newest WAL comes first
    with_truncated_wal = set()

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
            # only this survivor is known to have everything that any survivor has
            if not snapshots:
                raise HostsFailed(
                    [error],
                    hint=(
                        f"{name} has the newest data of all survivors: correct the"
                        f" error; or, to go on without its data, take {name} out of"
                        " config.yaml, then repeat: `inv recover`; without any"
                        " survivor, and without any writes that the store lacks:"
                        " `inv restore latest`"
                    ),
                )
            run.ui.warn(str(error))
            continue
        manifest, is_wal_truncated = saved[name]
        if is_wal_truncated:
            with_truncated_wal.add(name)
            run.ui.line(
                f"{name}: its WAL lacks its last entries, but its database has them"
            )
        path = work / f"{name}.db"
        if stores_rescues:
            manifest = backups.repository.add_rescue(path, manifest)
        snapshots[name] = Snapshot(manifest.name, path, verify_snapshot(path), manifest)
        position = wals[name][0].position
        run.ui.line(
            f"{name}: its WAL ends at term {position.term}, index {position.index}"
            f" (known as committed: up to index {position.committed}); revision"
            f" {manifest.revision}"
        )
    furthest = newest_survivor(
        {name: snapshot.info.revision for name, snapshot in snapshots.items()},
        with_truncated_wal,
    )
    return furthest, snapshots[furthest], wals[furthest][0].position


def _skip_survivor(run: Run, name: str, error: DiskFull, work: Path) -> None:
    """This machine has no room for the data of a survivor that is not the source."""
    for suffix in ("wal", "db"):
        (work / f"{name}.{suffix}").unlink(missing_ok=True)
    warning = f"the data of {name} is not saved: {error.message}"
    run.warn_and_continue(warning, unsaved_data_reason(name))


def newest_survivor(
    revisions: Mapping[str, int], with_truncated_wal: Collection[str]
) -> str:
    """The survivor with the newest data. ``revisions`` has that with the newest WAL
    first.

    ``with_truncated_wal``: their databases have entries that their WALs lack. All of a
    database is committed, so a member with a lower revision lacks committed entries.
    """
    by_wal = next(iter(revisions))
    return max([by_wal, *with_truncated_wal], key=revisions.__getitem__)


def _read_wal(host: Host, path: Path, progress: Progress) -> tuple[wal.Wal, int]:
    """Read the write-ahead log on ``host``: the WAL, and at which byte of its last file
    it ends.

    It is copied to ``path`` first, as it may have hundreds of MB.
    """
    script = partial(host.run, host_scripts.PACK.then(READ_WAL_SCRIPT))
    report = fetch_file(host, script, path, progress)
    with path.open("rb") as stream:
        log = wal.read(stream)
    end = log.end - path.stat().st_size + int(report["last"])
    path.unlink()
    if end < 0:
        raise HostError(
            f"its write-ahead log is damaged {-end} bytes before its last file begins",
            host=host.name,
        )
    return log, end
