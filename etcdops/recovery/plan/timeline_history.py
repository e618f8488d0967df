"""Work out which timeline replaced which, and which one is currently chosen.

Timestamps cannot decide this, because an old cluster that comes back writes the newest
files. Instead, ``deploy``, ``restore`` and ``recover`` each leave a record in the
store, and this module processes those records in order. inferred_timelines.py handles
timelines that have no record.

Records are append-only, so they work in a bucket that forbids overwrites. A record in a
copy of the store cannot stop production, so later files on a replaced timeline make
``latest`` ambiguous, but never select that timeline.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter

from etcdops.recovery.plan import inferred_timelines
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import (
    INFERRED,
    OVERLAP,
    SWITCH_DETECTION_DELAY,
    UNREADABLE,
    TimelineRecord,
)
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.revision_times import RevisionTime


@dataclass
class TimelineHistory:
    """The timelines of one cluster."""

    records: list[TimelineRecord] = field(default_factory=list)
    # The records that made a timeline the chosen one, oldest first.
    switches: list[TimelineRecord] = field(default_factory=list)
    # The ID of the chosen timeline, or several IDs if the store is ambiguous.
    chosen: list[str] = field(default_factory=list)
    has_data: bool = False  # whether a timeline that was ever chosen has stored writes
    is_ours: bool = True  # False if only the name links it to this cluster

    def accepts(self, id_: str) -> bool:
        """Return whether this timeline may be backed up without operator approval."""
        return id_ in self.chosen or not self.has_data

    def fork_of(self, id_: str) -> TimelineRecord | None:
        """Return the record that names the timeline's parent, if there is one."""
        forks = (
            record
            for record in self.records
            if record.cluster_id == id_ and record.parent
        )
        return next(forks, None)


def history_of(
    records: Collection[TimelineRecord],
    stored: Mapping[str, Timeline],
    own_identifiers: Collection[str],
    unreadable: Collection[datetime],
) -> TimelineHistory:
    """Return the history of the cluster that matches ``own_identifiers``.

    Several clusters in one store may have the same name. If none of them matches, any
    of them may be this cluster before it moved to new hosts.

    Args:
        own_identifiers: Addresses and cluster IDs known to belong to this cluster.
        unreadable: The times of backups that contain writes but whose timeline is
            unknown.
    """
    recorded = {record.cluster_id for record in records if record.cause != "backup"}
    unrecorded = (stored[id_] for id_ in stored.keys() - recorded)
    inferred = [
        inferred_timelines.inferred_record(candidate)
        for candidate in unrecorded
        if candidate.backups
    ]
    ordered = sorted([*records, *inferred], key=attrgetter("order", "cluster_id"))
    clusters = _group_by_cluster(ordered, stored)
    ours = [
        candidate
        for identifiers, candidate in clusters
        if not identifiers.isdisjoint(own_identifiers)
    ]
    is_ours = any(
        _is_established(candidate, stored)
        and not inferred_timelines.may_be_replacement(candidate, stored)
        for candidate in ours
    )
    possible = ours if is_ours else [candidate for _, candidate in clusters]
    established = [
        candidate for candidate in possible if _is_established(candidate, stored)
    ]
    history = TimelineHistory(is_ours=is_ours or (bool(ours) and not established))
    history.records = [record for candidate in possible for record in candidate]
    for candidate in established or ours or possible:
        part = _replay_records(candidate, stored, unreadable)
        history.switches += part.switches
        history.chosen += part.chosen
        history.has_data |= part.has_data
    history.switches.sort(key=attrgetter("order"))
    return history


def _group_by_cluster(
    records: Sequence[TimelineRecord], stored: Mapping[str, Timeline]
) -> list[tuple[set[str], list[TimelineRecord]]]:
    """Return the IDs and addresses of each cluster, together with its records.

    Two timelines belong to the same cluster if one is the parent of the other, or if
    they had a member at the same address.
    """
    clusters: list[set[str]] = []
    for record in records:
        id_ = record.cluster_id
        identifiers = {id_, record.parent or id_, *record.addresses}
        for backup in stored[id_].backups if id_ in stored else ():
            identifiers |= backup.addresses
        related = [other for other in clusters if other & identifiers]
        clusters = [other for other in clusters if other not in related]
        clusters.append(identifiers.union(*related))
    return [
        (
            identifiers,
            [record for record in records if record.cluster_id in identifiers],
        )
        for identifiers in clusters
    ]


def _is_established(
    records: Iterable[TimelineRecord], stored: Mapping[str, Timeline]
) -> bool:
    """Return whether the records show more than a fresh deploy.

    A cluster that has only been deployed may be a replacement for a lost one.
    """
    return any(
        record.chosen or (record.cause != "deploy" and _has_data(record, stored))
        for record in records
    )


def _has_data(record: TimelineRecord, stored: Mapping[str, Timeline]) -> bool:
    timeline = stored.get(record.cluster_id)
    return timeline is not None and timeline.has_data


def _replay_records(
    records: Sequence[TimelineRecord],
    stored: Mapping[str, Timeline],
    unreadable: Collection[datetime],
) -> TimelineHistory:
    """Build the history of one cluster by processing its records in order."""
    history = TimelineHistory()
    for record in records:
        if record.cause == "deploy" and any(time < record.began for time in unreadable):
            history.has_data = True
        rivals = _rivals_of(record, history, stored)
        if rivals is not None:
            # A fork from one of several candidates shows that it was the chosen one.
            if record.parent in history.chosen[:-1]:
                parent_fields = {"cluster_id": record.parent}
                history.switches.append(record.model_copy(update=parent_fields))
            history.chosen = list(dict.fromkeys([*rivals, record.cluster_id]))
            history.switches.append(record)
            history.has_data |= _has_data(record, stored)
    history.has_data |= bool(unreadable)
    return history


def _rivals_of(
    record: TimelineRecord, before: TimelineHistory, stored: Mapping[str, Timeline]
) -> list[str] | None:
    """Return the other timelines that may still be the chosen one after ``record``.

    Return None if the record does not change the choice.
    """
    earlier = [stored[id_] for id_ in before.chosen if id_ in stored]
    if not before.has_data or (record.chosen and record.cause == "deploy"):
        return []
    if record.chosen:
        return [
            timeline.id for timeline in earlier if _continued_after(timeline, record)
        ]
    if record.cause == UNREADABLE:
        return before.chosen
    if record.cause != INFERRED or not _has_data(record, stored):
        return None
    if inferred_timelines.was_restored(record, stored[record.cluster_id], earlier):
        # Either old hosts came back or the restore was undone. The files look the same.
        return [
            timeline.id
            for timeline in earlier
            if timeline.last_stored > record.began + OVERLAP
        ]
    return None if before.switches and before.switches[-1].chosen else before.chosen


def _continued_after(timeline: Timeline, record: TimelineRecord) -> bool:
    """Return whether files were still stored for a timeline after it was replaced.

    If so, its control machine never saw ``record``, which may come from a rehearsal in
    a copy of the store.
    """
    is_announced = record.takes_over or record.cause != "restore"
    margin = SWITCH_DETECTION_DELAY if is_announced else OVERLAP
    stored = [timeline.archive_end.record] if timeline.archive_end else []
    stored += [
        RevisionTime(timeline.date_of(backup), backup.revision)
        for backup in timeline.bases
        if _ignores_switch(backup, record)
    ]
    # Files that were stored before the record may be dated as late as its ``order``.
    new = [point for point in stored if point.revision > record.replaced_revision]
    return any(point.time > record.began + margin for point in new) or any(
        point.time > record.order + margin for point in stored
    )


def _ignores_switch(backup: Manifest, record: TimelineRecord) -> bool:
    """Return whether a backup was taken as if its timeline were still the chosen one.

    `inv backup FILE` also backs up an old cluster that has come back, and marks the
    backup as not accepted. A scheduled backup omits that field, and is assumed to be
    such a case if it was taken on the new timeline's hosts.
    """
    if backup.accepted is None:
        return backup.addresses.isdisjoint(record.addresses)
    return backup.accepted
