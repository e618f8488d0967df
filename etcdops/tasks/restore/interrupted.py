"""Finishing or undoing a restore that was interrupted.

A restore that had already succeeded on every host is *sealed*, and can only be
completed. Any other is undone, either by the ``restore-undo`` task or as the first step
of the next restore.
"""

from collections.abc import Iterator

from etcdops import paths
from etcdops.errors import OpsError, Refused, Unhealthy, UsageError
from etcdops.output import count
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.plan.omitted_writes import undo_hint
from etcdops.recovery.plan.recovery_target import AtTime
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.runs import time_args
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.restore import (
    late_rescue,
    leases,
    old_cluster,
    post_restore,
    swap_data,
)
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.request import RestoreRequest
from etcdops.tasks.restore.rescue import save_last_snapshot
from etcdops.tasks.restore.source import Source
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.restore.swap_data import RESTORE_ID
from etcdops.tolerated import tolerate

ROLLBACK_ACTIVITY = (
    "the old data was being put back and etcd started (if the data is already back,"
    " start the members)"
)


def undo(run: Run) -> None:
    """Undo an interrupted restore and start the members that have data.

    A restore that had already succeeded on every host is completed instead.
    """
    run.dependents.scope = "restore"
    old = old_cluster.read(run)
    if _is_sealed(old):
        complete_swap(run, old)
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
        [Step(list(undo_plan_lines(old)), lambda: _undo_and_report(run, old))],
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
        keys = AgeKeys(run.config.backup.age, run.config.resolve).identity_public_keys
        return undo_hint(repository.catalog(), old.recorded_id, here, set_aside, keys)
    if not set_aside:
        return ""
    name, _ = max(set_aside)
    return (
        "to return to the newest data that is set aside, losing all writes since then:"
        f" `inv restore --from-set-aside={name}`"
    )


def _undo_and_report(run: Run, old: OldCluster) -> None:
    names, start_error = _undo(run, old.unfinished)
    if names and old.may_have_served:  # clients may have taken locks in the meantime
        leases.request_restart(run)
    if start_error:
        raise start_error
    done = "the old data is back" if old.unfinished_swap else "etcd is running again"
    healthy = f"{count(len(names), 'member')} healthy"
    run.ui.result(
        f"{done}: {healthy}" if names else "the hosts have no data, as before"
    )


def undo_before_restore(backups: Backups, old: OldCluster) -> None:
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
        run.note_dependents(run.names)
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


def undo_plan_lines(old: OldCluster) -> Iterator[str]:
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


def refuse_relative_time(old: OldCluster, source: Source) -> None:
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


def complete_swap(run: Run, old: OldCluster) -> bool:
    """Complete a restore that was interrupted after it had succeeded.

    Return whether there is such a restore.
    """
    if not (_is_sealed(old) or _is_recorded(run, old)):
        return False
    id_ = old.unfinished_swap
    names = [name for name, restore in old.restores.items() if restore.unfinished]

    def complete() -> None:
        swap_data.set_old_data_aside(run, id_, names, finishes=False)
        late_rescue.store_and_finish(
            run, id_, lambda: late_rescue.store_unsaved(run, id_)
        )

    step = Step.on(
        names, f"set aside the old data that restore {id_} replaced", complete
    )
    if execute_plan(run, [step], effects=[ClientImpact.START]) is not None:
        run.ui.result(
            f"restore {id_} was interrupted in its last step and is now complete"
        )
    return bool(id_)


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


def run_remaining_steps(request: RestoreRequest, stale: StaleDirectory) -> None:
    """Run the post-restore steps for an interrupted restore that this run completed.

    Clients may have been writing to the restored cluster for hours, so its data is not
    replaced again. If the command refers to a different snapshot, refuse and explain.
    """
    repository = request.backups.repository
    restored = None
    try:
        cutover = request.plan_cutover(request.fetch_snapshot(), stale)
        _require_restored(cutover, request.source)
        restored = cutover.snapshot
        _wait_for_quorum(
            repository.run,
            "`inv status`; do not repeat this command, because it would restore the"
            " snapshot again and lose newer writes",
        )
    # Record the timeline last, so that `latest` resolves as it did in the first run.
    finally:
        fork = (restored.manifest, restored.last_entry) if restored else (None, 0)
        start_timeline(repository, "restore", *fork)
    post_restore.finish_interrupted(
        repository, request.old.facts, cutover.finish, stale.timers
    )
    stale.require_access(cutover)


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
