"""Rules for stores of older versions of etcdops, which wrote no timeline records."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from etcdops.formats.etcd.cluster_health import RAISED
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import (
    INFERRED,
    LONGEST_RESTORE,
    TimelineRecord,
)
from etcdops.remote.hosts.preflight.member_list import token_time


def inferred_record(timeline: Timeline) -> TimelineRecord:
    """The record that a timeline would have, from its first backup."""
    first = timeline.backups[0]
    made = token_time(first.token)
    return TimelineRecord(
        cluster=first.cluster,
        cluster_id=timeline.id,
        cause=INFERRED,
        began=timeline.began,
        order=datetime.fromisoformat(made) if made else timeline.began,
    )


def may_stand_in(
    records: Sequence[TimelineRecord], stored: Mapping[str, Timeline]
) -> bool:
    """Whether an earlier release has deployed this cluster after the last file of
    another one, which may have been lost."""
    if any(
        one.cause != INFERRED or stored[one.cluster_id].revision >= RAISED
        for one in records
    ):
        return False
    others = (
        stored[id_] for id_ in stored.keys() - {one.cluster_id for one in records}
    )
    return any(one.has_data and one.last_stored < records[0].order for one in others)


def was_restored(
    record: TimelineRecord, timeline: Timeline, earlier: Iterable[Timeline]
) -> bool:
    """A restore raises the revisions if etcd can, and saves the data before it.

    It goes by ``order``, which stays when retention deletes the first backups.
    """
    return timeline.revision >= RAISED or any(
        abs(record.order - backup.taken) <= LONGEST_RESTORE
        for replaced in earlier
        for backup in replaced.backups
        if backup.purpose == "rescue"
    )
