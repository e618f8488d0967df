"""Choose the backup that a repair plan restores if no member has data."""

from etcdops.errors import Reason
from etcdops.recovery.plan.planner import MISSING_STORE_HINT, PlanRefused
from etcdops.recovery.plan.recovery_target import AtRevision, flags_of
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.time_args import show
from etcdops.tasks.repair.cluster_state import RestoreSource
from etcdops.tasks.status.collect import Situation


def restore_source(situation: Situation) -> RestoreSource:
    """Return the newest data in the store, or a scheduled backup that is newer."""
    store = situation.store
    listing = store.catalog.listing
    if error := situation.store_error:
        return RestoreSource(obstacle=Reason(f"repair the store: {error}", error.hint))
    if listing.is_missing:
        missing = Reason(f"{listing.where} does not exist", MISSING_STORE_HINT)
        return RestoreSource(obstacle=missing)
    latest = store.latest
    scheduled = schedule_status.summarize(situation.views)
    on_host = scheduled.newest if scheduled else None
    timeline = store.timeline
    disputed = [base for base in timeline.bases if base.disputed] if timeline else []
    if not isinstance(latest, PlanRefused):
        end = latest.end
        if not _is_after(on_host, latest.timeline.id, end.revision):
            size = sum(base.size for base in latest.timeline.bases[-1:])
            return RestoreSource(end=show(end.time) if end.time else "", size=size)
    elif disputed and store.dispute_reason and not any(store.damage_reasons()):
        is_original = on_host and on_host.name in store.catalog.disputed
        return _source_despite_dispute(
            latest, disputed[-1], None if is_original else on_host
        )
    elif store.catalog.history.has_data:
        return RestoreSource(obstacle=Reason(latest.message, latest.hint))
    return _by_name(on_host) if on_host else RestoreSource(arguments=())


def _by_name(backup: Manifest, label: str = "") -> RestoreSource:
    taken = show(backup.taken)
    return RestoreSource((backup.name,), taken, size=backup.size, label=label)


def _is_after(backup: Manifest | None, id_: str, revision: int) -> bool:
    return bool(backup and backup.cluster_id == id_ and backup.revision > revision)


def _source_despite_dispute(
    refusal: PlanRefused, disputed: Manifest, on_host: Manifest | None
) -> RestoreSource:
    """Return the newest data that is not disputed, or else the backup ``disputed``.

    Without the members, nothing can settle the dispute, so `latest` stays refused.
    """
    targets = (point for point in refusal.alternatives if isinstance(point, AtRevision))
    target = next(targets, None)
    revision = (target or disputed).revision
    backup = disputed
    if on_host and _is_after(on_host, disputed.cluster_id, revision):
        backup = on_host
    elif target:
        label = f"to avoid the disputed backup {disputed.name}"
        flags = tuple(flags_of(target).split())
        end = f"revision {revision}"
        return RestoreSource(flags, end, size=disputed.size, label=label)
    return _by_name(backup, "the members' data differed, so check it afterward")
