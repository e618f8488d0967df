"""Resolve `latest` on the command line, and warn if it may not be the newest data."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain

from etcdops.errors import OpsError
from etcdops.recovery.execution.executor import Executor, access_denied_refusal
from etcdops.recovery.plan import planner
from etcdops.recovery.plan.omitted_writes import skipped_backup_warnings
from etcdops.recovery.plan.planner import Plan, PlanRefused
from etcdops.recovery.plan.recovery_target import AtRevision, restore_command_for
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest, SnapshotRef
from etcdops.recovery.store.manifest import Manifest, by_age, describe_age


def find_snapshot(backups: Backups, stored: SnapshotRef) -> Snapshot:
    """Fetch and verify one snapshot.

    Here `latest` means the newest backup of the chosen timeline, without the WAL that
    follows it.
    """
    if isinstance(stored, Latest):
        backups.repository.require_store()
        stored = Backup(latest_backup(Executor.of_store(backups)).name)
    return backups.find(stored)


def latest_backup(executor: Executor) -> Manifest:
    catalog = executor.stored
    with explaining_refusals(executor):
        backup = planner.latest_backup(catalog, planner.chosen_timeline(catalog))
    _require_last_backup(executor, None)
    warn_about_latest(executor, backup.name, backup)
    return backup


def plan_latest(executor: Executor, target: Latest) -> Plan:
    plan = executor.plan(target)
    if not target.timeline:
        _require_last_backup(executor, plan)
    return plan


@contextmanager
def explaining_refusals(executor: Executor) -> Iterator[None]:
    """Turn refusals caused by missing or damaged backups into errors (exit code 1)."""
    run = executor.backups.run
    for what in executor.backups.store.damaged:
        run.ui.warn(f"{what}; ignored")
    try:
        yield
    except PlanRefused as why:
        if error := executor.no_access:
            raise access_denied_refusal(why, error) from None
        if why.kind == "no-backup":
            _require_last_backup(executor, None)
            hint = "; ".join(filter(None, [_newer_on_hosts(executor), why.hint]))
            if run.config.copy_of and executor.backups.repository.is_own:
                source = run.config.copy_of.cluster
                hint += (
                    f"; to replace all data in this copy with the data of {source}:"
                    f" `inv restore latest --of-cluster={source}`"
                )
            raise OpsError(why.message, hint=hint) from None
        if executor.damage.files:
            raise OpsError(why.message, hint=why.hint) from None
        raise


def _require_last_backup(executor: Executor, plan: Plan | None) -> None:
    """Raise ``OpsError`` if the last backup taken from this machine is missing.

    A missing backup is tolerated if ``plan`` covers all of its writes.
    """
    last = executor.backups.repository.last_backup
    # A backup that could not be listed because of damage also counts as missing.
    why = last and last.missing_backup_reason(
        backup.document for backup in executor.stored.listing.backups
    )
    if not why or not last:
        return
    is_same = plan and plan.timeline.id == last.manifest.cluster_id
    if not (plan and is_same and plan.end.revision >= last.manifest.revision):
        hint = "specify a backup by name instead of latest: `inv snapshot.list`"
        if plan and plan.timeline.id:
            furthest = AtRevision(plan.end.revision, timeline=plan.timeline.id)
            hint = (
                "restore as much as the store has, without that backup's later writes:"
                f" {restore_command_for(furthest)}; or {hint}"
            )
        denial = executor.backups.store.denied.get(last.manifest.document)
        raise denial or OpsError(why, hint=f"mount the store's disk; or {hint}")


def warn_about_latest(
    executor: Executor, name: str, latest: Manifest, timeline: str = ""
) -> None:
    """Warn if `latest` is not the newest data, or may belong to a different cluster.

    Args:
        name: The name of the snapshot that `latest` was resolved to.
        latest: Its manifest.
        timeline: The timeline that the user specified, if any.
    """
    backups = executor.backups
    run = backups.run
    for why in skipped_backup_warnings(executor.stored, latest):
        run.ui.warn(why)
    if newer := _newer_on_hosts(executor, latest, timeline):
        run.ui.warn(f"{name} is {describe_age(run.now() - latest.taken)}, and {newer}")
    if backups.repository.is_own and not latest.addresses & run.config.peer_hosts:
        run.ui.warn(
            f"{name} was taken when the members' addresses differed from those in"
            f" config.yaml: {', '.join(sorted(latest.addresses))}"
        )


def _newer_on_hosts(
    executor: Executor, latest: Manifest | None = None, timeline: str = ""
) -> str:
    """Return a message if a host has or may have a newer backup, or else ''."""
    backups = executor.backups
    if not backups.repository.is_own:
        return ""
    is_restore = backups.run.task.name == "restore"
    on_hosts = backups.on_hosts if is_restore else backups.on_available_hosts
    catalog = executor.stored
    ids = [timeline] if timeline else catalog.history.chosen
    stored = {backup.name for backup in catalog.listing.backups}

    def is_newer(backup: Manifest) -> bool:
        if not latest:
            return backup.cluster == catalog.cluster
        # A change to users, roles or leases does not raise the revision.
        is_later = (backup.revision, backup.taken) > (latest.revision, latest.taken)
        return is_later and backup.cluster_id in ids and backup.name not in stored

    if newer := [*filter(is_newer, chain(*on_hosts.values()))]:
        name = max(newer, key=by_age).name
        message = "a host has a newer backup than the store"
        if is_restore:
            return f"{message}; to lose fewer writes: `inv restore {name}`"
        return f"{message}; to use it, specify the backup {name}"
    if on_hosts.errors:
        return f"{', '.join(on_hosts.errors)} could not be checked for a newer backup"
    return ""
