"""What is known of the revisions that a cluster had at earlier times.

etcd's data has no times. So each member records its revision once a minute, and every
backup takes these records along in its manifest. Where there are none, only the times
of the backups themselves are known.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import attrgetter

from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.revision_times import PERIOD
from etcdops.remote.runs.time_args import show

# a record counts for this long; then nobody knows what was written after it
MAX_GAP = 5 * PERIOD

by_revision = attrgetter("revision")
by_revision_and_time = attrgetter("revision", "time")


@dataclass(frozen=True)
class RevisionTime:
    """The cluster was at ``revision`` at this ``time``, and at least at ``entry`` of
    its WAL, if that is known."""

    time: datetime
    revision: int
    entry: int = 0

    def __str__(self) -> str:
        return f"revision {self.revision} at {show(self.time)}"


EARLIEST = RevisionTime(datetime.min.replace(tzinfo=UTC), 0)


def from_backup(
    manifest: Manifest | None, others: Iterable[Manifest] = ()
) -> list[RevisionTime]:
    """The known times of the revisions in a backup, in the order of the revisions; none
    without a ``manifest``.

    ``others`` are further backups. What they know fills the gaps, also before the first
    record in ``manifest``: its member may have been down, or new.
    """
    if manifest is None:
        return []
    own = [
        record
        for record in parse_records(manifest.times)
        if record.revision <= manifest.revision
    ]
    # equal ones keep their order
    known = sorted(
        [*own, RevisionTime(manifest.taken, manifest.revision)], key=by_revision
    )
    same_cluster = [
        other for other in others if other.cluster_id == manifest.cluster_id
    ]
    return fill_from_backups(known, same_cluster)


def fill_from_backups(
    known: list[RevisionTime], backups: Iterable[Manifest]
) -> list[RevisionTime]:
    """``known``, with what backups of the same cluster know of the times before it and
    in its gaps."""
    known = list(known)
    for backup in sorted(backups, key=by_revision, reverse=True):
        extra = _records_in_backup(backup)
        # Only the part around its records is looked at, or this would be quadratic.
        start = bisect_left(
            known, min(map(by_revision_and_time, extra)), key=by_revision_and_time
        )
        end = (
            bisect_right(
                known, max(map(by_revision_and_time, extra)), key=by_revision_and_time
            )
            + 1
        )
        before = known[start - 1] if start else EARLIEST
        known[start:end] = _fill_gaps(known[start:end], extra, before)
    return known


def oldest_revision_in(backup: Manifest) -> int:
    """The revision at which the history in a backup begins.

    A scheduled backup does not say that, but its first record does.
    """
    first = map(by_revision, parse_records(backup.times[:1]))
    return backup.compact_revision or min([backup.revision, *first])


def merge_member_records(manifest: Manifest, records: Iterable[str]) -> tuple[str, ...]:
    """``manifest.times``, with the gaps filled from the ``records`` of other
    members."""
    known = from_backup(manifest)
    for text in records:
        known = _fill_gaps(known, parse_records(text.splitlines()))
    known.pop()  # the time of the backup itself is no record
    return format_records(known)


def format_records(known: Iterable[RevisionTime]) -> tuple[str, ...]:
    """For ``Manifest.times``."""
    return tuple(
        f"{record.time:%Y-%m-%dT%H:%M:%SZ} {record.revision}" for record in known
    )


def merge_archived(
    known: Sequence[RevisionTime], stored: Iterable[RevisionTime]
) -> list[RevisionTime]:
    """The times of the WAL archive, which are closer to each other than those that are
    ``known`` of members and backups; and of these, what it lacks."""
    ordered = sorted(stored, key=attrgetter("revision", "time", "entry"))
    # The name of a file tells a record, and its content the same one with its entry.
    stored = list(
        {(record.revision, record.time): record for record in ordered}.values()
    )
    if not stored:
        return list(known)
    last = stored[-1]
    later = [
        record
        for record in known
        if record.time > last.time and record.revision >= last.revision
    ]
    return [*_fill_gaps(stored, known), *later]


def from_member_records(records: Iterable[str]) -> list[RevisionTime]:
    """What several members have recorded, which may have been down at times."""
    known: list[RevisionTime] = []
    for text in sorted(records, key=len, reverse=True):
        extra = parse_records(text.splitlines())
        known = _fill_gaps(known, extra) if known else extra
    return known


def _fill_gaps(
    known: Sequence[RevisionTime],
    extra: Sequence[RevisionTime],
    before: RevisionTime = EARLIEST,
) -> list[RevisionTime]:
    """``known``, with those of ``extra`` that lie in its gaps, or between ``before`` and
    its beginning.

    Clocks differ, so where minute follows minute, the other's records do not count.
    """
    filled: list[RevisionTime] = []
    extra = sorted(extra, key=by_revision_and_time)
    for after in known:
        if after.time - before.time > 2 * PERIOD:
            start = bisect_right(
                extra, by_revision_and_time(before), key=by_revision_and_time
            )
            end = bisect_left(
                extra, by_revision_and_time(after), key=by_revision_and_time
            )
            filled += [
                record
                for record in extra[start:end]
                if before.time < record.time < after.time
            ]
        filled.append(after)
        before = after
    return filled


def _records_in_backup(backup: Manifest) -> list[RevisionTime]:
    """The records of another backup, and when its own revision had been reached.

    That is a moment after its own time: it also has what was written until the snapshot
    was taken.
    """
    records = parse_records(backup.times)
    if records and records[-1].revision >= backup.revision:
        return records
    latest = max(backup.taken, records[-1].time) if records else backup.taken
    return [*records, RevisionTime(latest + PERIOD, backup.revision)]


def parse_records(lines: Iterable[str]) -> list[RevisionTime]:
    """Such as '2026-12-20T14:31:02Z 81240', perhaps with an entry behind it."""
    records = []
    for line in lines:
        # a host may have been switched off while it wrote the line
        with suppress(ValueError, OverflowError):
            when, revision, entry, *_ = [*line.split(), "0"]
            utc = datetime.fromisoformat(when).astimezone(UTC)
            records.append(RevisionTime(utc, int(revision), int(entry)))
    return records


def time_of(revision: int, known: Sequence[RevisionTime]) -> datetime | None:
    """When the cluster had reached ``revision``: the first recorded time, which is up
    to a minute later."""
    return next((record.time for record in known if record.revision >= revision), None)
