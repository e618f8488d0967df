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
    TIME_TO_NOTICE,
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
        forks = (one for one in self.records if one.cluster_id == id_ and one.parent)
        return next(forks, None)


def history_of(
    records: Collection[TimelineRecord],
    stored: Mapping[str, Timeline],
    own_marks: Collection[str],
    unreadable: Collection[datetime],
) -> TimelineHistory:
    """The history of the cluster that has had one of the addresses and ids in
    ``own_marks``. ``unreadable``: the times of backups that have writes, and whose
    timeline is unknown.

    Several clusters in one store may have the same name. If none fits, each of them may
    be this one, which has got new hosts.
    """
    recorded = {record.cluster_id for record in records if record.cause != "backup"}
    unrecorded = (stored[id_] for id_ in stored.keys() - recorded)
    inferred = [legacy_stores.inferred_record(one) for one in unrecorded if one.backups]
    ordered = sorted([*records, *inferred], key=attrgetter("order", "cluster_id"))
    clusters = _by_cluster(ordered, stored)
    ours = [one for marks, one in clusters if not marks.isdisjoint(own_marks)]
    is_ours = any(
        _is_established(one, stored) and not legacy_stores.may_stand_in(one, stored)
        for one in ours
    )
    possible = ours if is_ours else [one for _, one in clusters]
    established = [one for one in possible if _is_established(one, stored)]
    history = TimelineHistory(is_ours=is_ours or (bool(ours) and not established))
    history.records = [record for one in possible for record in one]
    for one in established or ours or possible:
        part = _follow(one, stored, unreadable)
        history.switches += part.switches
        history.chosen += part.chosen
        history.has_data |= part.has_data
    history.switches.sort(key=attrgetter("order"))
    return history


def _by_cluster(
    records: Sequence[TimelineRecord], stored: Mapping[str, Timeline]
) -> list[tuple[set[str], list[TimelineRecord]]]:
    """The ids and addresses of each cluster, with its records.

    Two timelines are of one cluster if one is the parent of the other, or if they had a
    member at the same address.
    """
    clusters: list[set[str]] = []
    for record in records:
        id_ = record.cluster_id
        marks = {id_, record.parent or id_, *record.addresses}
        for backup in stored[id_].backups if id_ in stored else ():
            marks |= backup.addresses
        related = [other for other in clusters if other & marks]
        clusters = [other for other in clusters if other not in related]
        clusters.append(marks.union(*related))
    return [
        (marks, [record for record in records if record.cluster_id in marks])
        for marks in clusters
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


def _follow(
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
                again = {"cluster_id": record.parent}
                history.switches.append(record.model_copy(update=again))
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
        return [one.id for one in earlier if _has_gone_on(one, record)]
    if record.cause == UNREADABLE:
        return before.chosen
    if record.cause != INFERRED or not _has_data(record, stored):
        return None
    if legacy_stores.was_restored(record, stored[record.cluster_id], earlier):
        # Old hosts have come back, or the restore was undone: the files look the same.
        return [one.id for one in earlier if one.last_stored > record.began + OVERLAP]
    return None if before.switches and before.switches[-1].chosen else before.chosen


def _has_gone_on(timeline: Timeline, record: TimelineRecord) -> bool:
    """Whether a timeline was still stored after this record had replaced it.

    Then its folder has not seen the record, which may be that of a rehearsal in a copy
    of the store.
    """
    is_announced = record.takes_over or record.cause != "restore"
    margin = TIME_TO_NOTICE if is_announced else OVERLAP
    stored = [timeline.archive_end.record] if timeline.archive_end else []
    stored += [
        RevisionTime(timeline.date_of(backup), backup.revision)
        for backup in timeline.bases
        if _is_unaware(backup, record)
    ]
    # What the store had before the record may be dated up to its ``order``.
    new = [one for one in stored if one.revision > record.replaced_revision]
    return any(one.time > record.began + margin for one in new) or any(
        one.time > record.order + margin for one in stored
    )


def _is_unaware(backup: Manifest, record: TimelineRecord) -> bool:
    """`inv backup FILE` also stores an old cluster that has come back. If a backup does
    not tell that, it counts as such on the hosts of the new timeline."""
    if backup.accepted is None:
        return backup.addresses.isdisjoint(record.addresses)
    return backup.accepted
