"""Which timeline has replaced which, and which one the operator has chosen.

deploy, restore and recover leave a record in the store. legacy_stores.py has the rules
for a timeline without one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter

from etcdops.recovery.plan import legacy_stores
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
    # the records by which a timeline became a chosen one, the oldest first
    switches: list[TimelineRecord] = field(default_factory=list)
    # the id of the chosen timeline; several if the store leaves that in doubt
    chosen: list[str] = field(default_factory=list)
    has_data: bool = False  # whether a timeline that was ever chosen has stored writes
    is_ours: bool = True  # False: only the name says that it is this cluster's

    def accepts(self, id_: str) -> bool:
        """Whether this timeline may be backed up without a word of the operator."""
        return id_ in self.chosen or not self.has_data

    def fork_of(self, id_: str) -> TimelineRecord | None:
        """The record that names the parent of a timeline."""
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
    """The history of the cluster that has had one of the addresses and ids in
    ``own_identifiers``. ``unreadable``: the times of backups that have writes, and whose
    timeline is unknown.

    Several clusters in one store may have the same name. If none fits, each of them may
    be this one, which has got new hosts.
    """
    recorded = {record.cluster_id for record in records if record.cause != "backup"}
    unrecorded = (stored[id_] for id_ in stored.keys() - recorded)
    inferred = [
        legacy_stores.inferred_record(candidate)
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
        and not legacy_stores.may_be_replacement(candidate, stored)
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
    """The ids and addresses of each cluster, with its records.

    Two timelines are of one cluster if one is the parent of the other, or if they had a
    member at the same address.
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
    """A cluster that was only deployed at new addresses may stand in for a lost one."""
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
    history = TimelineHistory()
    for record in records:
        if record.cause == "deploy" and any(time < record.began for time in unreadable):
            history.has_data = True
        rivals = _rivals_of(record, history, stored)
        if rivals is not None:
            if record.parent in history.chosen[:-1]:  # this ends the doubt for it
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
    """The timelines that may still be the chosen one after this record; None if the
    record changes nothing."""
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
    if legacy_stores.was_restored(record, stored[record.cluster_id], earlier):
        # Old hosts have come back, or the restore was undone: the files look the same.
        return [
            timeline.id
            for timeline in earlier
            if timeline.last_stored > record.began + OVERLAP
        ]
    return None if before.switches and before.switches[-1].chosen else before.chosen


def _continued_after(timeline: Timeline, record: TimelineRecord) -> bool:
    """Whether a timeline was still stored after this record had replaced it.

    Then its folder has not seen the record, which may be that of a rehearsal in a copy
    of the store.
    """
    is_announced = record.takes_over or record.cause != "restore"
    margin = SWITCH_DETECTION_DELAY if is_announced else OVERLAP
    stored = [timeline.archive_end.record] if timeline.archive_end else []
    stored += [
        RevisionTime(timeline.date_of(backup), backup.revision)
        for backup in timeline.bases
        if _ignores_switch(backup, record)
    ]
    # What the store had before the record may be dated up to its ``order``.
    new = [point for point in stored if point.revision > record.replaced_revision]
    return any(point.time > record.began + margin for point in new) or any(
        point.time > record.order + margin for point in stored
    )


def _ignores_switch(backup: Manifest, record: TimelineRecord) -> bool:
    """`inv backup FILE` also stores an old cluster that has come back. If a backup does
    not tell that, it counts as such on the hosts of the new timeline."""
    if backup.accepted is None:
        return backup.addresses.isdisjoint(record.addresses)
    return backup.accepted
