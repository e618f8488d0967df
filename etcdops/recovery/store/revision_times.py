"""Map between times and the revisions that a cluster had at those times.

etcd does not store timestamps. Each member therefore records its revision once a
minute, and every backup includes these *records* in its manifest. The WAL archive
provides more frequent records. For periods without any, only the times of the backups
themselves are known.

Lists of records are ordered by revision, and this module merges those from different
sources.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import attrgetter

from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.revision_times import PERIOD
from etcdops.remote.runs.time_args import show

# How long a record stays meaningful. After that, the cluster's revision is unknown.
MAX_GAP = 5 * PERIOD

by_revision = attrgetter("revision")
by_revision_and_time = attrgetter("revision", "time")


@dataclass(frozen=True)
class RevisionTime:
    """A record that the cluster was at ``revision`` at ``time``.

    ``entry`` is a WAL index that the cluster had reached by then, or 0 if unknown.
    """

    time: datetime
    revision: int
    entry: int = 0

    def __str__(self) -> str:
        return f"revision {self.revision} at {show(self.time)}"


EARLIEST = RevisionTime(datetime.min.replace(tzinfo=UTC), 0)


def from_backup(
    manifest: Manifest | None, others: Iterable[Manifest] = ()
) -> list[RevisionTime]:
    """Return the records for the revisions in a backup, or [] without a manifest.

    Records from ``others`` with the same cluster ID fill any gaps, including the time
    before the first record in ``manifest``. Gaps occur if the member that provided the
    backup was down or new.
    """
    if manifest is None:
        return []
    own = [
        record
        for record in parse_records(manifest.times)
        if record.revision <= manifest.revision
    ]
    # The sort is stable, so records with the same revision stay in time order.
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
    """Return ``known``, with earlier records and gaps filled in from ``backups``.

    The backups must be from the same cluster.
    """
    known = list(known)
    for backup in sorted(backups, key=by_revision, reverse=True):
        extra = _records_in_backup(backup)
        # Process only the slice around this backup's records, to avoid quadratic time.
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
    """Return the revision at which the history in a backup starts.

    A scheduled backup has no ``compact_revision``, so use its first record instead.
    """
    first = map(by_revision, parse_records(backup.times[:1]))
    return backup.compact_revision or min([backup.revision, *first])


def merge_member_records(manifest: Manifest, records: Iterable[str]) -> tuple[str, ...]:
    """Return ``manifest.times``, with its gaps filled from other members' records."""
    known = from_backup(manifest)
    for text in records:
        known = _fill_gaps(known, parse_records(text.splitlines()))
    known.pop()  # drop the entry for the backup itself
    return format_records(known)


def format_records(known: Iterable[RevisionTime]) -> tuple[str, ...]:
    """Format records for ``Manifest.times``."""
    return tuple(
        f"{record.time:%Y-%m-%dT%H:%M:%SZ} {record.revision}" for record in known
    )


def merge_archived(
    known: Sequence[RevisionTime], stored: Iterable[RevisionTime]
) -> list[RevisionTime]:
    """Merge the WAL archive's records (``stored``) with the ``known`` ones.

    The archive's records take precedence because they are more frequent. Records from
    members and backups only fill the periods that the archive does not cover.
    """
    ordered = sorted(stored, key=attrgetter("revision", "time", "entry"))
    # A segment's file name and its content yield the same record, but only the content
    # includes the WAL entry. Keep the version with the entry.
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
    """Merge the records of several members, each of which may have gaps."""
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
    """Return ``known``, with its gaps filled from ``extra``.

    The period between ``before`` and the first known record can also be a gap. Where
    ``known`` is continuous, ignore ``extra``, which comes from a different clock.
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
    """Return a backup's records, extended to include its own revision.

    That revision is dated slightly after ``taken``, because the snapshot also includes
    writes made between that time and the moment it was actually created.
    """
    records = parse_records(backup.times)
    if records and records[-1].revision >= backup.revision:
        return records
    latest = max(backup.taken, records[-1].time) if records else backup.taken
    return [*records, RevisionTime(latest + PERIOD, backup.revision)]


def parse_records(lines: Iterable[str]) -> list[RevisionTime]:
    """Parse lines such as '2026-12-20T14:31:02Z 81240', with an optional WAL entry."""
    records = []
    for line in lines:
        # Skip malformed lines: a host may have lost power while writing one.
        with suppress(ValueError, OverflowError):
            when, revision, entry, *_ = [*line.split(), "0"]
            utc = datetime.fromisoformat(when).astimezone(UTC)
            records.append(RevisionTime(utc, int(revision), int(entry)))
    return records


def time_of(revision: int, known: Sequence[RevisionTime]) -> datetime | None:
    """Return the first recorded time at which the cluster had reached ``revision``.

    With a record every minute, this is up to a minute after the actual write.
    """
    return next((record.time for record in known if record.revision >= revision), None)
