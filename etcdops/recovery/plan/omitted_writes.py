"""Report the stored writes that a restore omits, and how to restore them instead."""

import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import pairwise

from etcdops.errors import Reason
from etcdops.output import count
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Coverage, Damage
from etcdops.recovery.plan.planner import (
    OTHER_BACKUPS_HINT,
    PlanRefused,
    describe_timeline,
    plan,
)
from etcdops.recovery.plan.recovery_target import (
    AtRevision,
    CommandLineTarget,
    restore_command_for,
)
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import MAX_RESTORE_DURATION, OVERLAP
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.archive.file_names import WalPosition, end_of
from etcdops.recovery.store.manifest import Manifest, describe_other_cluster

UNDO = (
    "to return to the data from before the last restore, losing all writes since then"
)
# Returns the revisions of a timeline, after a given one, that the canary has written.
CanaryLookup = Callable[[str, int], Collection[int]]


def no_canary(timeline: str, revision: int) -> Collection[int]:
    return ()


def omitted_write_reasons(
    catalog: Catalog,
    id_: str,
    revision: int,
    damage: Damage,
    canary: CanaryLookup = no_canary,
) -> Iterator[Reason]:
    """Yield the stored writes omitted by restoring timeline ``id_`` to ``revision``.

    These are the later writes of that timeline, and the writes of other timelines that
    were stored after it started. Each revision that is not the canary's counts as one
    write. ``catalog`` must cover the store alone.
    """
    if all(record.cluster_id != id_ for record in catalog.history.records):
        yield from _possibly_omitted_writes(catalog, damage)
        return
    for timeline in catalog.timelines.values():
        if timeline.id == id_:
            writes = _writes_after(timeline, revision, canary)
            where = f"after revision {revision}"
        else:
            writes = _writes_on_other_timeline(catalog, timeline, id_, canary)
            where = f"from timeline {timeline.id}"
        if writes:
            hint = _restore_hint(catalog, timeline, damage)
            yield Reason(f"this omits {writes} {where}", hint)


def _possibly_omitted_writes(catalog: Catalog, damage: Damage) -> Iterator[Reason]:
    """Report the timelines whose writes a snapshot of unknown origin may not have."""
    for timeline in map(catalog.timeline, catalog.history.chosen):
        if timeline.has_data:
            hint = _restore_hint(catalog, timeline, damage)
            yield Reason(
                "this may be missing writes from timeline"
                f" {describe_timeline(timeline)}",
                hint,
            )


def _writes_after(timeline: Timeline, revision: int, canary: CanaryLookup) -> str:
    last = timeline.stored_revision
    writes = last - revision
    if writes > 0:
        writes -= sum(number <= last for number in canary(timeline.id, revision))
    return count(writes, "stored write") if writes > 0 else ""


def _writes_on_other_timeline(
    catalog: Catalog, other: Timeline, id_: str, canary: CanaryLookup
) -> str:
    """Describe the writes of ``other`` that are not in timeline ``id_``, if any."""
    history = catalog.history
    before = other.until(catalog.timeline(id_).began).stored_revision
    fork = history.fork_of(id_)
    # The fork's revision is reliable even if the new hosts' clocks were behind.
    if fork and fork.parent == other.id:
        before = max(before, fork.fork_revision)
    # A timeline that was never chosen did not start from the chosen timeline's data.
    was_never_chosen = all(record.cluster_id != id_ for record in history.switches)
    if before and not (was_never_chosen and other.id in history.chosen):
        return _writes_after(other, before, canary)
    first, _ = other.known_revisions()
    began = min(
        record.order for record in history.records if record.cluster_id == other.id
    )
    if other.bases and first > 1 and other.began - began > MAX_RESTORE_DURATION:
        return "all stored writes"  # retention deleted the record of its first revision
    return _writes_after(other, first, canary)


def _restore_hint(catalog: Catalog, timeline: Timeline, damage: Damage) -> str:
    """Return a hint for restoring as much of ``timeline`` as possible.

    The command specifies the timeline, because after the current restore a different
    one will be the chosen one.
    """
    target: CommandLineTarget = Latest(timeline.id)
    try:
        plan(catalog, target, damage)
    except PlanRefused as refusal:
        coverage = Coverage(timeline, damage)
        if not coverage.bases:
            return f"not all of them can be restored; {OTHER_BACKUPS_HINT}"
        target = AtRevision(coverage.end.revision, timeline=timeline.id)
        if refusal.kind != "latest-unknown":
            command = restore_command_for(target)
            return (
                "not all of them can be restored; the closest you can get is:"
                f" {command}"
            )
    return f"to restore them instead of this data: {restore_command_for(target)}"


def undo_hint(
    catalog: Catalog,
    id_: str,
    files: Mapping[str, Manifest] = {},
    set_aside: Collection[tuple[str, str]] = (),
    age_keys: Collection[str] = (),
) -> str:
    """Return how to undo the restore that created timeline ``id_``, or ''.

    A complete rescue backup has all writes, and so does the data that the restore has
    set aside. Without either, use any other rescue backup or, if there is none (as on
    new hosts), the previous timeline.

    Args:
        files: The rescue backups outside the store, by path.
        set_aside: The name and timeline of the data that restores have set aside.
        age_keys: The recipients whose backups this machine can decrypt.
    """
    backups = {**files, **{backup.name: backup for backup in catalog.own_backups}}
    for before, record in pairwise(catalog.history.switches):
        if (record.cluster_id, record.cause) != (id_, "restore"):
            continue
        since = max(before.began - OVERLAP, record.began - MAX_RESTORE_DURATION)
        rescues = [
            (backup.taken, name)
            for name, backup in backups.items()
            if backup.purpose == "rescue"
            and backup.cluster_id != id_
            and since <= backup.taken
        ]
        # The rescue backup of the previous restore may be in that period, too.
        rescue = max(rescues)[1] if rescues else ""
        replaced = backups[rescue] if rescue else before
        command = f"`inv restore {shlex.quote(rescue)}`"
        is_own = replaced.cluster_id == before.cluster_id
        ids = before.cluster_id, replaced.cluster_id
        aside = max((name for name, owner in set_aside if owner in ids), default="")
        if rescue and backups[rescue].complete and is_own:
            recipients = {*backups[rescue].recipients}
            needs_other_key = recipients and recipients.isdisjoint(age_keys)
            if not (aside and needs_other_key):
                return f"{UNDO}: {command}"
        if aside:
            return f"{UNDO}: `inv restore --from-set-aside={aside}`"
        if rescue:
            return _partial_undo_hint(end_of(backups[rescue]), command)
        previous = catalog.timeline(before.cluster_id)
        if previous.id and previous.has_data and previous.stored_end:
            command = restore_command_for(Latest(previous.id))
            return _partial_undo_hint(previous.stored_end, command)
    return ""


def _partial_undo_hint(end: WalPosition, command: str) -> str:
    return (
        "the old data is not set aside on any host, so its writes after"
        f" {end.record} may be missing; {UNDO}: {command}"
    )


def skipped_backup_warnings(catalog: Catalog, latest: Manifest) -> Iterator[str]:
    """Explain why backups dated after ``latest`` were not selected.

    For each distinct reason, only the newest backup is reported.
    """
    usable = {backup.name for backup in catalog.timeline(latest.cluster_id).backups}
    kinds: dict[str, str] = {}
    for backup in catalog.listing.backups:
        if backup.cluster != catalog.cluster or backup.taken < latest.taken:
            continue
        if backup.cluster_id not in catalog.timelines:
            reason = f"is newer, but is from {describe_other_cluster(backup)}; ignored"
        elif backup.purpose == "rescue" and backup.revision > latest.revision:
            reason = (
                f"has later writes than {latest.name}: it contains the data from before"
                " a restore or recovery; if you need those writes, specify it by name"
                " instead of latest"
            )
        elif backup.cluster_id == latest.cluster_id and backup.name not in usable:
            reason = (
                "is newer, but was taken after the cluster lost writes; to continue"
                " without those writes, specify it by name instead of latest"
            )
        elif backup.name in catalog.from_future:
            is_ignored = backup.revision < latest.revision
            advice = "ignored, because its revision is not the highest"
            reason = (
                "is dated in the future;"
                f" {advice if is_ignored else 'check the clocks'}"
            )
        else:
            continue
        kinds.setdefault(reason, backup.name)
    return (f"{name} {reason}" for reason, name in kinds.items())
