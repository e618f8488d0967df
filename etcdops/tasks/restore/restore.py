"""The restore and restore-undo tasks.

``restore`` replaces the data of every member with one snapshot, and rolls back if that
fails. swap_data.py performs the swap. This module selects the snapshot, shows what will
be lost, and deals with an earlier restore that was interrupted: one that had already
succeeded on every host is completed, and any other is undone first.

``restore-undo`` undoes an interrupted restore without starting a new one.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import filterfalse

from etcdops import paths
from etcdops.errors import (
    CommandTimeout,
    ConnectionLost,
    LockLost,
    OpsError,
    Refused,
    Unhealthy,
    Unreachable,
    UsageError,
)
from etcdops.formats.etcd.credentials import Denied
from etcdops.formats.etcd.releases import BUMP
from etcdops.formats.etcd.restore_state import NO_RESTORE
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.formats.etcd.split_brain import find_subclusters
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_state.snapshots import users_in
from etcdops.host_results import HostResults
from etcdops.output import count, format_size
from etcdops.recovery.execution.restored_snapshot import (
    latest_in_store,
    snapshot_at,
    without_wal,
)
from etcdops.recovery.lost_writes import diverged_member, rollback
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.plan.omitted_writes import undo_hint
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime
from etcdops.recovery.repository import find
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.source_cluster import open_source_backups
from etcdops.recovery.repository.take_over import check_take_over
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest, LocalFile
from etcdops.recovery.store.manifest import describe_age
from etcdops.remote.cluster import auth_state, certificates, host_changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import connected_clients, desired, preflight
from etcdops.remote.hosts.facts import read_facts, views_of
from etcdops.remote.runs import time_args
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, host_lines
from etcdops.tasks.applications.patroni import restore as patroni
from etcdops.tasks.restore import (
    old_cluster,
    post_restore,
    restore_preflight,
    swap_data,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.old_cluster import OldCluster, unsaved_data_reason
from etcdops.tasks.restore.set_aside_source import read_set_aside
from etcdops.tasks.restore.source import MemberSource, Source, parse_source
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.survivors import restart_survivors, save_newest, store_rescue
from etcdops.tasks.restore.swap_data import RESTORE_ID, DataSwap
from etcdops.tolerated import tolerate

ROLLBACK_ACTIVITY = (
    "the old data was being put back and etcd started (if the data is already back,"
    " start the members)"
)

SAVE_LAST_SNAPSHOT = "save a final snapshot of the current cluster"
# If the last snapshot of a healthy cluster fails with one of these errors, the restore
# stops instead of continuing without it.
RETRYABLE_ERRORS = (Denied, Unreachable, ConnectionLost, CommandTimeout, LockLost)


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
    _refuse_relative_time(old, source)
    finished = _finish_interrupted(run, old)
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
            _complete_interrupted(backups, old, source, plan, stale)
        elif isinstance(source, MemberSource):
            _restore_from_member(run, old, source.name, replace_data)
        else:
            replace_data()


def _resolve_snapshot(
    own: Backups, old: OldCluster, source: Source, of_cluster: str
) -> Snapshot:
    if isinstance(source, MemberSource):
        return without_wal(own, _snapshot_member(own, old, source.name))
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


def _complete_interrupted(
    backups: Backups,
    old: OldCluster,
    source: Source,
    plan: Callable[[], ApplicationCutover],
    stale: StaleDirectory,
) -> None:
    """Run the post-restore steps for an interrupted restore that this run completed.

    Clients may have been writing to the restored cluster for hours, so its data is not
    replaced again. If the command refers to a different snapshot, refuse and explain.
    """
    repository = backups.repository
    restored = None
    try:
        cutover = plan()
        _require_restored(cutover, source)
        restored = cutover.snapshot
        _wait_for_quorum(
            backups.run,
            "`inv status`; do not repeat this command, because it would restore the"
            " snapshot again and lose newer writes",
        )
    # Record the timeline last, so that `latest` resolves as it did in the first run.
    finally:
        fork = (restored.manifest, restored.last_entry) if restored else (None, 0)
        start_timeline(repository, "restore", *fork)
    post_restore.finish_interrupted(repository, old.facts, cutover.finish, stale.timers)
    stale.require_access(cutover)


def _restore_from_member(
    run: Run, old: OldCluster, name: str, work: Callable[[], None]
) -> None:
    """Run ``work``, which saves the data of member ``name`` and restores it everywhere.

    A dry run does not call ``work``, because taking the snapshot may require stopping
    etcd.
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
    execute_plan(run, [Step(lines, work)], effects=())


def _pod_preparation_lines(run: Run, old: OldCluster, name: str) -> list[str]:
    """Return the plan lines for reading the data of a static pod that is down."""
    if name in old.statuses or not old.is_kubeadm:
        return []
    return [f"install etcd {run.config.cluster.version}", KubeadmPods.stop]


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
    _show_summary(repository, old, snapshot)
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


def _refuse_relative_time(old: OldCluster, source: Source) -> None:
    """Raise ``UsageError`` if a relative --at is used after an interrupted restore.

    The same command would refer to a later time than it did in the first run.
    """
    at = source.typed if isinstance(source, AtTime) else ""
    if old.unfinished_swap and time_args.AGO.fullmatch(at.strip()):
        raise UsageError(
            f"restore {old.unfinished_swap} was interrupted, and --at={at} now refers"
            " to a later time than it did then",
            hint="pass the absolute time that the first run showed: --at=TIME",
        )


@dataclass
class Restoration:
    """The plan for replacing all data in the cluster ``old`` with ``snapshot``."""

    backups: Backups
    old: OldCluster
    snapshot: Snapshot
    cutover: ApplicationCutover
    started_at: float = 0.0  # monotonic time of the confirmation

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
            undo = list(_undo_plan_lines(old))
            if old.may_have_served:
                undo.insert(0, f"here  {SAVE_LAST_SNAPSHOT}")
            steps.append(Step(undo, lambda: _undo_before_restore(self.backups, old)))
        if not old.is_kubeadm:  # kubeadm issues its members' certificates itself
            steps += certificates.for_new_cluster(run, old.facts.values())
        lines = host_lines({"here": self.cutover.lines})
        lines += _swap_plan_lines(run, old, self.snapshot)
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
        save_last_snapshot(self.backups, current)
        return current


def _snapshot_member(backups: Backups, old: OldCluster, name: str) -> Snapshot:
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
    run.ui.step(f"Save the data of {name}")
    path = backups.work / f"{name}.db"
    views = views_of(old.facts)
    manifest = create.snapshot_member(run, views, name, path, quorum=False)
    return Snapshot(manifest.name, path, verify_snapshot(path), manifest)


def undo(run: Run) -> None:
    """Undo an interrupted restore and start the members that have data.

    A restore that had already succeeded on every host is completed instead.
    """
    run.dependents.scope = "restore"
    old = old_cluster.read(run)
    if _is_sealed(old):
        _finish_interrupted(run, old)
        if not run.dry_run:
            repository = Repository(run, is_optional=True)
            start_timeline(repository, "restore")
            post_restore.finish_interrupted(repository, old.facts)
            hint = (
                _undo_hint(run, old)
                or "to list the -rescue backups: `inv snapshot.list`"
            )
            run.ui.result(f"the restore can no longer be undone; {hint}")
        return
    if not old.unfinished:
        if old.stopped:
            hint = f"etcd is not running on {', '.join(old.stopped)}: `inv start`"
        else:
            hint = _undo_hint(run, old) or "`inv status`"
        raise Refused(
            "no restore was interrupted on any of these hosts",
            hint=hint,
            kind="nothing-to-undo",
        )
    newer = (
        "; any later writes will be set aside on each host"
        if old.may_have_served
        else ""
    )
    what = _describe_undo(old.unfinished)
    run.announce_stop(old.facts)
    execute_plan(
        run,
        [Step(list(_undo_plan_lines(old)), lambda: _undo_and_report(run, old))],
        lambda: run.confirm(f"{what[0].upper()}{what[1:]}{newer}", old.facts),
        effects=[ClientImpact.START],
    )


def _undo_hint(run: Run, old: OldCluster) -> str:
    """Return a hint for undoing the restore that created this cluster, or ''."""
    set_aside = {
        (name, wal.cluster_id)
        for view in query_members(run, queries="", also=(WALS,)).values()
        for wal in WALS.of(view)
        if RESTORE_ID.fullmatch(name := wal.aside.removeprefix("aside-"))
    }
    with tolerate(OpsError):  # the set-aside data can be restored without the store
        repository = Repository(run, old.recorded_id)
        here = repository.local_rescues()
        return undo_hint(repository.catalog(), old.recorded_id, here, set_aside)
    if not set_aside:
        return ""
    name, _ = max(set_aside)
    return (
        "to return to the newest data that is set aside, losing all writes since then:"
        f" `inv restore {name}`"
    )


def _undo_and_report(run: Run, old: OldCluster) -> None:
    names, start_error = _undo(run, old.unfinished)
    if start_error:
        raise start_error
    done = "the old data is back" if old.unfinished_swap else "etcd is running again"
    healthy = f"{count(len(names), 'member')} healthy"
    run.ui.result(
        f"{done}: {healthy}" if names else "the hosts have no data, as before"
    )


def _undo_before_restore(backups: Backups, old: OldCluster) -> None:
    """Undo an interrupted restore so that a new one can start."""
    # Clients may have written to the restored data, even if some host is still blocked
    # from starting.
    if old.may_have_served:
        save_last_snapshot(backups, old)
    _, start_error = _undo(backups.run, old.unfinished)
    if start_error:
        backups.run.ui.warn(
            f"{start_error}; continuing with the restore, which keeps the old data on"
            " each host"
        )


def save_last_snapshot(backups: Backups, old: OldCluster) -> None:
    """Store a rescue backup of the running cluster, or of each after a split brain.

    Without a quorum, the snapshot comes from the most up-to-date member.
    """
    run = backups.run
    parts = find_subclusters(views_of(old.facts))
    for part in parts:
        views = HostResults({name: old.facts[name].view for name in part.names})
        path = backups.work / "last-snapshot.db"
        what = part if len(parts) > 1 else "the current cluster"
        run.ui.step(f"Take a final snapshot of {what}")
        try:
            manifest = create.snapshot_best_effort(run, views, path)
            backups.repository.add_rescue(path, manifest)
        except OpsError as error:
            # A full disk or damaged data may be the very reason for the restore.
            is_transient = all(
                isinstance(failure, RETRYABLE_ERRORS) for failure in error.failures
            )
            if is_transient and create.can_take_complete_snapshot(views):
                raise
            run.warn_and_continue(
                f"could not save a final snapshot: {error.summary}; continuing with"
                " the restore, which keeps the old data on each host",
                unsaved_data_reason(", ".join(sorted(part.names))),
            )
        finally:
            # This run may save another snapshot to the same path.
            path.unlink(missing_ok=True)


def _undo(run: Run, id_: str) -> tuple[list[str], OpsError | None]:
    """Undo restore ``id_`` and start every member that has data.

    Return those members and the error, if any, from starting them. Raise
    ``HostsFailed`` if a host cannot undo the restore. The other hosts are started
    first, because they may form a quorum.
    """
    names: list[str] = []
    start_error = None
    # Defer Ctrl-C: once the data is back, nothing on the hosts records that etcd still
    # has to be started.
    with run.interrupts.rolling_back(ROLLBACK_ACTIVITY):
        undone = swap_data.roll_back_data(run, id_)
        try:
            facts = run.fleet.all(read_facts, list(undone))
            names = [name for name, fact in facts.items() if fact.has_data]
            swap_data.start_old_members(run, OldCluster(facts), names)
        except OpsError as error:
            start_error = error
    if undone.errors and start_error:
        for failure in start_error.failures:
            run.ui.warn(str(failure))
    done = "the old data was not put back on any host"
    if undone:
        done = f"{', '.join(undone)}: the old data is back, and etcd was started"
    undone.raise_errors(f"{done}; fix the error, then finish with `inv restore-undo`")
    return names, start_error


def _finish_interrupted(run: Run, old: OldCluster) -> str:
    """Complete a restore that was interrupted after it had succeeded.

    Return its ID, or '' if there is no such restore.
    """
    if not (_is_sealed(old) or _is_recorded(run, old)):
        return ""
    id_ = old.unfinished_swap
    names = [name for name, restore in old.restores.items() if restore.unfinished]
    step = Step.on(
        names,
        f"set aside the old data that restore {id_} replaced",
        lambda: swap_data.set_old_data_aside(run, id_, names),
    )
    if execute_plan(run, [step], effects=[ClientImpact.START]) is not None:
        run.ui.result(
            f"restore {id_} was interrupted in its last step and is now complete"
        )
    return id_


def _is_sealed(old: OldCluster) -> bool:
    """Return whether an interrupted restore had already succeeded on every host.

    Such a restore cannot be undone, because some hosts may already have set their old
    data aside.
    """
    return any(
        old.unfinished_swap in (*restore.sealed, *restore.set_aside)
        for restore in old.restores.values()
    )


def _is_recorded(run: Run, old: OldCluster) -> bool:
    """Return whether a restore was interrupted just before it was sealed.

    In that state every host has its new identity file, which means that the new cluster
    passed its checks. Raise ``Unhealthy`` if some member has no quorum now: clients may
    have written to the cluster, and one slow member is no reason to undo the restore.
    """
    id_ = old.unfinished_swap
    swapped = all(
        id_ in restore.swapped and not restore.blocked_by
        for restore in old.restores.values()
    )
    if not id_ or not swapped or not all(fact.identity for fact in old.facts.values()):
        return False
    _wait_for_quorum(
        run,
        "`inv status`; once every member is serving, run the same command again to"
        f" complete restore {id_}; or `inv restore-undo`",
    )
    return True


def _require_restored(cutover: ApplicationCutover, source: Source) -> None:
    """Raise ``Refused`` unless the interrupted restore used this snapshot.

    If the restored cluster's WAL has been archived since, ``latest`` refers to that
    cluster's current data. This is accepted too, since there is nothing to restore.
    """
    old = cutover.old
    snapshot = cutover.snapshot
    is_followed = cutover.run.config.backup.continuous and isinstance(source, Latest)
    is_itself = snapshot.manifest and snapshot.manifest.cluster_id == old.recorded_id
    is_same = old.unfinished_swap.endswith(snapshot.fingerprint)
    if not (is_same or (is_followed and is_itself)):
        raise Refused(
            f"{snapshot.name} was not restored, because the interrupted restore used a"
            " different snapshot",
            hint=(
                "to restore it, run the same command again; this also discards what"
                " clients have written since the interrupted restore"
            ),
            kind="other-snapshot",
        )


def _wait_for_quorum(run: Run, hint: str) -> None:
    try:
        swap_data.wait_for_quorum(run.without_password(), run.names)
    except Unhealthy as error:
        raise Unhealthy(error.message, hint=hint) from None


def _show_summary(repository: Repository, old: OldCluster, snapshot: Snapshot) -> None:
    """Show what will be restored and lost, before asking for confirmation."""
    run = repository.run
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
    # Only the snapshot of a running member records its entry.
    if manifest and manifest.purpose == "rescue" and manifest.entry is not None:
        run.ui.warn(
            f"writes after revision {info.revision} may be missing, because the cluster"
            " kept running after this backup; to undo the last restore with all of"
            " them, use the command that this prints: `inv restore-undo`"
        )
    create.warn_about_v2_keys(run)
    restore_preflight.warn_of_new_settings(run, old)
    if info.auth_enabled:
        users = b", ".join(users_in(snapshot.path).users).decode(errors="replace")
        run.ui.line(
            "authentication is enabled in this snapshot, so these users will be"
            f" restored with the passwords they had then: {users}"
        )
    _show_running_cluster(repository, old, snapshot)
    if not info.auth_enabled and old.statuses and auth_state.is_known_to_be_on(run):
        run.ui.warn(
            "authentication is enabled now but disabled in this snapshot; after the"
            " restore, every client will have full access until you run"
            " `inv auth-enable`"
        )


def _show_running_cluster(
    repository: Repository, old: OldCluster, snapshot: Snapshot
) -> None:
    """Show the current cluster's clients, and what it will lose."""
    run = repository.run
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
    if newer > 0:
        lost = f"; {count(newer, 'revision')} newer than the snapshot will be lost"
    is_other_cluster = (
        manifest
        and manifest.cluster_id
        and int(manifest.cluster_id, 16) not in old.cluster_ids
    )
    # After a revision bump or a rollback, or across clusters, the difference in
    # revisions is not the number of lost writes.
    if is_other_cluster or newer >= BUMP or _has_rolled_back(repository):
        lost = "; everything that is not in this snapshot will be lost"
    run.ui.line(f"the running cluster: revision {old.revision}, {connected}{lost}")


def _has_rolled_back(repository: Repository) -> bool:
    """Return whether the cluster has reverted to older data.

    If so, it has reused revisions that refer to different writes in the backups.
    """
    views = query_members(repository.run, also=rollback.PROBES)
    return rollback.find(repository, views) is not None


def _undo_plan_lines(old: OldCluster) -> Iterator[str]:
    for name, restore in old.restores.items():
        if restore.unfinished:
            yield f"{name}  {_describe_undo(restore.unfinished)}"
    if old.unfinished_swap:
        for name in old.facts:
            yield f"{name}  systemctl start etcd, if the host then has data"


def _describe_undo(id_: str) -> str:
    if id_ == paths.RECOVERY:  # interrupted before it replaced any data
        return "cancel the interrupted recovery and start etcd with its current data"
    return f"put back the data that restore {id_} replaced"


def _swap_plan_lines(run: Run, old: OldCluster, snapshot: Snapshot) -> list[str]:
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
    elif old.statuses:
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
    # The changes to etcd.conf include the cluster token. Hide it, because the real run
    # generates a different token than the dry run.
    return [line.replace(swap.token, "a new one") for line in lines]
