"""Report the stored writes that a restore omits, and how to restore them instead."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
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
from etcdops.recovery.store.manifest import Manifest, describe_other_cluster


def omitted_write_reasons(
    catalog: Catalog, id_: str, revision: int, damage: Damage
) -> Iterator[Reason]:
    """Yield the stored writes omitted by restoring timeline ``id_`` to ``revision``.

    These are the later writes of that timeline, and the writes of other timelines that
    were stored after it started. Each revision counts as one write. ``catalog`` must
    cover the store alone.
    """
    if all(record.cluster_id != id_ for record in catalog.history.records):
        yield from _possibly_omitted_writes(catalog, damage)
        return
    for timeline in catalog.timelines.values():
        if timeline.id == id_:
            writes = _writes_after(timeline, revision)
            where = f"after revision {revision}"
        else:
            writes = _writes_on_other_timeline(catalog, timeline, id_)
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


def _writes_after(timeline: Timeline, revision: int) -> str:
    writes = timeline.stored_revision - revision
    return count(writes, "stored write") if writes > 0 else ""


def _writes_on_other_timeline(catalog: Catalog, other: Timeline, id_: str) -> str:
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
        return _writes_after(other, before)
    first, _ = other.known_revisions()
    began = min(
        record.order for record in history.records if record.cluster_id == other.id
    )
    if other.bases and first > 1 and other.began - began > MAX_RESTORE_DURATION:
        return "all stored writes"  # retention deleted the record of its first revision
    return _writes_after(other, first)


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


def undo_command(catalog: Catalog, id_: str, files: Mapping[str, Manifest] = {}) -> str:
    """Return the command that undoes the restore that created timeline ``id_``.

    The command restores the rescue backup or, if there is none (as on new hosts), the
    previous timeline. Return '' if neither exists. ``files`` maps paths to rescue
    backups outside the store.
    """
    backups = {**files, **{backup.name: backup for backup in catalog.own_backups}}
    for before, record in pairwise(catalog.history.switches):
        if (record.cluster_id, record.cause) != (id_, "restore"):
            continue
        since = max(before.began - OVERLAP, record.began - MAX_RESTORE_DURATION)
        for name, backup in backups.items():
            is_rescue = backup.purpose == "rescue" and backup.cluster_id != id_
            if is_rescue and since <= backup.taken:
                return f"`inv restore {shlex.quote(name)}`"
        if before.cluster_id and catalog.timeline(before.cluster_id).has_data:
            return restore_command_for(Latest(before.cluster_id))
    return ""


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
