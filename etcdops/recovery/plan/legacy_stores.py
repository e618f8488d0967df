"""Rules for stores of older versions of etcdops, which wrote no timeline records."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import (
    INFERRED,
    MAX_RESTORE_DURATION,
    TimelineRecord,
)
from etcdops.remote.hosts.preflight.member_list import token_time


def inferred_record(timeline: Timeline) -> TimelineRecord:
    """The record that a timeline would have, from its first backup."""
    first = timeline.backups[0]
    created = token_time(first.token)
    return TimelineRecord(
        cluster=first.cluster,
        cluster_id=timeline.id,
        cause=INFERRED,
        began=timeline.began,
        order=datetime.fromisoformat(created) if created else timeline.began,
    )


def may_be_replacement(
    records: Sequence[TimelineRecord], stored: Mapping[str, Timeline]
) -> bool:
    """Whether an earlier release has deployed this cluster after the last file of
    another one, which may have been lost."""
    if any(
        item.cause != INFERRED
        or stored[item.cluster_id].revision >= MIN_BUMPED_REVISION
        for item in records
    ):
        return False
    others = (
        stored[id_] for id_ in stored.keys() - {item.cluster_id for item in records}
    )
    return any(item.has_data and item.last_stored < records[0].order for item in others)


def was_restored(
    record: TimelineRecord, timeline: Timeline, earlier: Iterable[Timeline]
) -> bool:
    """A restore raises the revisions if etcd can, and saves the data before it.

    It goes by ``order``, which stays when retention deletes the first backups.
    """
    return timeline.revision >= MIN_BUMPED_REVISION or any(
        abs(record.order - backup.taken) <= MAX_RESTORE_DURATION
        for replaced in earlier
        for backup in replaced.backups
        if backup.purpose == "rescue"
    )
