"""Infer the history of timelines that have no record, such as an adopted cluster's.

Timelines are sorted by the time in their token, or else by their first backup. For each
one without a record, timeline_history.py applies the first rule that matches:

- It is chosen if no earlier timeline has stored writes.
- It is not chosen if it has no stored writes, or only rescue backups.
- It is chosen if it was restored, but in doubt if its predecessor has newer files.
- It is not chosen if it follows a timeline that a record has chosen.
- Otherwise, it is in doubt.

A backup with an unreadable manifest counts as stored writes if the revision in its name
is above 1.
"""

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
    """Return a substitute record for a timeline, based on its first backup."""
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
    """Return whether this cluster may have been deployed to replace a lost one.

    That is possible if it has only inferred records, shows no revision bump, and was
    created after the last file of another cluster with data was stored.
    """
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
    """Return whether ``timeline`` appears to have started with a restore.

    A restore bumps the revision if etcd supports that, and first takes a rescue backup
    of the old data. The time of that backup is compared with ``record.order``, which
    does not change when retention deletes the timeline's first backups.
    """
    return timeline.revision >= MIN_BUMPED_REVISION or any(
        abs(record.order - backup.taken) <= MAX_RESTORE_DURATION
        for replaced in earlier
        for backup in replaced.backups
        if backup.purpose == "rescue"
    )
