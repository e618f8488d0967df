"""Compute the recovery window: the times to which the cluster can be restored."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import pairwise

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import NO_DAMAGE, Coverage, Damage
from etcdops.recovery.plan.member_wal import FOREVER, MemberWal
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.store.revision_times import EARLIEST
from etcdops.remote.hosts.revision_times import PERIOD
from etcdops.remote.runs.time_args import show

Span = tuple[datetime, datetime]
MAX_GAPS_SHOWN = 3


def stored_window(catalog: Catalog, damage: Damage = NO_DAMAGE) -> list[Span]:
    """Return the time spans for which the store alone has every write, oldest first."""
    return [
        span
        for timeline, start, end in catalog.periods
        for span in stored_spans(timeline, damage, start, end)
    ]


def stored_spans(
    timeline: Timeline,
    damage: Damage,
    start: datetime = EARLIEST.time,
    end: datetime = FOREVER,
) -> Iterator[Span]:
    """Yield the spans of one timeline that lie between ``start`` and ``end``."""
    for wal in Coverage(timeline, damage).ranges:
        first = wal.start.time if wal.start else FOREVER
        times = [first, *(file.end.time for file in wal.files)]
        if times := [time for time in times if max(first, start) <= time < end]:
            yield min(times), max(times)


def gaps_in(spans: Sequence[Span]) -> list[Span]:
    return [(end, start) for (_, end), (start, _) in pairwise(spans) if end < start]


def describe_window(spans: Sequence[Span]) -> str:
    if not spans:
        return (
            "the store has no usable WAL archive; only the hosts' WAL can be replayed"
        )
    text = f"recovery window of the store: {show(spans[0][0])} to {show(spans[-1][1])}"
    gaps = [f"from {show(start)} to {show(end)}" for start, end in gaps_in(spans)]
    if len(gaps) > MAX_GAPS_SHOWN:
        gaps[:-MAX_GAPS_SHOWN] = ["at earlier times"]
    return f"{text}, except {', '.join(gaps)}" if gaps else text


def window_document(spans: Iterable[Span]) -> list[dict[str, str]]:
    return [{"from": start.isoformat(), "to": end.isoformat()} for start, end in spans]


def earliest_restore_time(
    catalog: Catalog, views: Mapping[str, View], damage: Damage = NO_DAMAGE
) -> datetime | None:
    """Return the earliest time from which every moment can be restored, if known.

    Unlike ``stored_window``, this also counts the WALs and backups on the hosts.
    ``views`` must include the ``SCHEDULE`` probe.
    """
    schedules = filter(None, map(SCHEDULE.of, views.values()))
    scheduled = [taken for schedule in schedules for taken in schedule.taken]
    spans = stored_window(catalog, damage)
    for timeline in catalog.followed:
        backups = Coverage(timeline, damage).backups
        spans += [(backup.since, backup.taken) for backup in backups if backup.since]
        bases = [backup.taken for backup in backups if backup.purpose == "backup"]
        bases += [time for time in scheduled if time >= (timeline.rolled_back or time)]
        spans += _spans_on_hosts(timeline, bases)
    start = FOREVER
    for first, last in sorted(spans, key=lambda span: span[1], reverse=True):
        # Bridge small gaps, because a timeline's first record can be a minute late.
        if start - last <= 2 * PERIOD:
            start = min(start, first)
    return None if start == FOREVER else start


def _spans_on_hosts(timeline: Timeline, bases: Sequence[datetime]) -> Iterator[Span]:
    for host, wal in timeline.wals:
        end = wal.until
        if timeline.running and not wal.aside:
            if host not in timeline.running:  # the cluster continued without it
                end = wal.written
            elif wal.history_since:
                yield wal.history_since, FOREVER
        for start in _span_starts(wal, bases):
            yield start, end


def _span_starts(wal: MemberWal, bases: Iterable[datetime]) -> Iterator[datetime]:
    """Yield the times from which this WAL reaches revisions with known times."""
    recorded = wal.recorded_since
    if recorded and wal.is_complete:
        yield recorded
    for taken in bases:
        if not wal.since <= taken <= wal.until:
            continue
        if recorded:
            yield max(taken, recorded)
        elif wal.written - taken <= 2 * PERIOD:  # the first record is not yet due
            yield taken


def describe_earliest_time(start: datetime | None) -> str:
    """Return a line such as 'restore --at goes back to 2026-12-20 14:31:07 UTC'."""
    if start is None:
        return "it is not known how far back restore --at can go"
    if start.microsecond:  # round up, because restore refuses any earlier time
        start += timedelta(seconds=1)
    return f"restore --at goes back to {show(start)}"
