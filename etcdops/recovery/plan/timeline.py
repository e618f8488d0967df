"""A timeline: the life of the cluster under one id.

A first deploy, a restore and a recovery each give the cluster a new id. Within one
timeline, a snapshot has the keys of all revisions since its last compaction, and the
WAL leads from a backup to every later revision.
"""

from __future__ import annotations

from bisect import bisect, bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property
from operator import attrgetter

from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.recovery.plan.member_wal import FOREVER, MemberWal
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.archive.file_names import (
    BUNDLE,
    ArchiveFile,
    WalPosition,
    WalRange,
    end_of,
    entry_of,
    furthest,
    hour_of,
    ranges_of,
)
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.revision_times import EARLIEST, RevisionTime, by_revision

NEARBY_BACKUPS = 12  # backups on each side of a time whose records are searched for it


@dataclass(frozen=True)
class Timeline:
    """What the store and the hosts have of one timeline."""

    id: str
    backups: Sequence[Manifest] = ()  # with rescues, the oldest first
    archive: Sequence[ArchiveFile] = ()  # in the order of the WAL
    wals: Sequence[tuple[str, MemberWal]] = ()  # each with the name of its host
    running: Mapping[str, View] = field(default_factory=dict)
    # When old data was found to have come back. Since then, the same revisions stand
    # for other writes.
    rolled_back: datetime | None = None
    member_times: Sequence[RevisionTime] = ()
    # The times inside the segments. Whoever reads a segment adds them.
    archived_times: set[RevisionTime] = field(default_factory=set)

    @cached_property
    def bases(self) -> list[Manifest]:
        """The backups from which the WAL can lead on, by their revisions.

        No rescue: another etcd may have made it, whose entries had other numbers.
        """
        backups = [backup for backup in self.backups if backup.purpose == "backup"]
        return sorted(backups, key=by_revision)

    @cached_property
    def archive_end(self) -> WalPosition | None:
        return max((file.end for file in self.archive), default=None)

    @cached_property
    def stored_end(self) -> WalPosition | None:
        """The furthest that a backup or the archive has. Rescues do not count."""
        ends = [*map(end_of, self.bases), *filter(None, [self.archive_end])]
        return furthest(ends) if ends else None

    @cached_property
    def ranges(self) -> list[WalRange]:
        return ranges_of(self.archive, self.bases)

    def date_of(self, backup: Manifest) -> datetime:
        """When a backup was made. If its date is before a segment with a lower
        revision, or after one with a higher revision, that of the segment counts."""
        revision = attrgetter("end.revision")
        lower = bisect_left(self.archive, backup.revision, key=revision)
        higher = bisect(self.archive, backup.revision, key=revision)
        time = backup.taken
        if lower:
            time = max(time, self.archive[lower - 1].end.time)
        if higher < len(self.archive):
            time = min(time, self.archive[higher].end.time)
        return time

    def shows_rollback(
        self, end: WalPosition, backup: Manifest, skew: timedelta
    ) -> bool:
        """Whether a backup was made after ``end``, although it has a lower revision.

        Its date says that only if nothing else tells the order. Clocks may differ by
        ``skew``.
        """
        if backup.revision >= end.revision or backup.taken - end.time <= skew:
            return False
        if backup.stored_revision is not None:
            return backup.stored_revision >= end.revision
        return not self._wal_connects(backup, end)

    def _wal_connects(self, backup: Manifest, end: WalPosition) -> bool:
        entry = entry_of(backup)
        # Each entry raises the revision by one at most.
        return end.revision - backup.revision <= end.entry - entry and any(
            wal.first - 1 <= entry and end.entry <= wal.end.entry for wal in self.ranges
        )

    @cached_property
    def revision(self) -> int:
        """The newest of which a member or a backup can give a snapshot."""
        statuses = [view.status for view in self.running.values() if view.status]
        return max((source.revision for source in statuses or self.backups), default=0)

    @property
    def stored_revision(self) -> int:
        return self.stored_end.revision if self.stored_end else 0

    @property
    def has_data(self) -> bool:
        """Whether a write is stored. An empty cluster has revision 1."""
        return self.stored_revision > 1

    @property
    def last_stored(self) -> datetime:
        """The time of its last backup or segment. Rescues do not count."""
        times = [*map(self.date_of, self.bases)]
        times += [file.end.time for file in self.archive]
        return max(times, default=EARLIEST.time)

    @cached_property
    def began(self) -> datetime:
        """The earliest time that is known of it."""
        times = [backup.since or self.date_of(backup) for backup in self.backups]
        times += [file.end.time for file in self.archive]
        times += [record.time for record in self.member_times]
        return min(times, default=FOREVER)

    @cached_property
    def ended(self) -> datetime:
        """``FOREVER`` if a member is still on this timeline."""
        times = [*map(self.date_of, self.backups)]
        times += [wal.until for _, wal in self.wals]
        times += [file.end.time for file in self.archive]
        return FOREVER if self.running else max(times, default=FOREVER)

    @property
    def ends_in_wal(self) -> bool:
        """Whether only the WAL may have its last writes.

        A restore or a recovery saves the last ones as a rescue, if it can.
        """
        if self.running:
            return False
        if not self.wals:
            return self.stored_revision > self.revision
        is_aside = all(wal.aside for _, wal in self.wals)
        return not (is_aside and self.backups and self.backups[-1].purpose == "rescue")

    def until(self, time: datetime) -> Timeline:
        """It without the files that were stored after ``time``."""
        archive = [file for file in self.archive if file.end.time <= time]
        later = next((file for file in self.archive if file.end.time > time), None)
        # A bundle has segments of one hour, so it may begin before that time.
        if later and later.kind == BUNDLE and hour_of(later.end.time) <= time:
            archive.append(later)
        backups = [backup for backup in self.backups if self.date_of(backup) <= time]
        return replace(self, backups=backups, archive=archive)

    def has_wal_between(self, begin: datetime, end: datetime) -> bool:
        """Whether a host or the archive has its WAL of this time without a gap.

        What lies before the oldest segment is no gap: retention has deleted that.
        """
        if any(wal.since <= begin and end <= wal.until for _, wal in self.wals):
            return True
        end = min(end, self.last_stored)
        wal = next(
            (wal_range for wal_range in self.ranges if wal_range.end.time >= end), None
        )
        if not wal or not wal.start:
            return False
        is_oldest = wal is self.ranges[0] and wal.files[0].end.time < end
        return is_oldest or wal.start.time <= begin

    def distance_to(self, revision: int) -> int:
        """How far a revision is from those that this timeline is known to have."""
        first, last = self.known_revisions()
        return max(first - revision, revision - last, 0)

    def known_revisions(self) -> tuple[int, int]:
        """The first and the last. Unless it was restored, it has begun at 1."""
        revisions = [self.revision, *map(by_revision, self.times_near(self.began))]
        beginnings = [wal.beginning for _, wal in self.wals]
        is_restored = max(revisions) >= MIN_BUMPED_REVISION or any(
            beginning.has_first_entry and not beginning.is_empty
            for beginning in beginnings
        )
        first = min(filter(None, revisions), default=1) if is_restored else 1
        return first, max(revisions)

    def times_near(self, time: datetime) -> list[RevisionTime]:
        """``times``, with the records of the backups around ``time`` only."""
        index = bisect(self.backups, time, key=attrgetter("taken"))
        return self.times(
            self.backups[max(index - NEARBY_BACKUPS, 0) : index + NEARBY_BACKUPS]
        )

    def times(self, backups: Sequence[Manifest] = ()) -> list[RevisionTime]:
        """When it had which revision, in the order of the revisions.

        The members, the archive and these ``backups`` tell that.
        """
        known = list(self.member_times)
        if self.backups and not self.running:
            newest = self.backups[-1]
            if not known or newest.taken > known[-1].time:
                known.append(RevisionTime(newest.taken, newest.revision))
        archived = {*self.archived_times, *(file.end.record for file in self.archive)}
        if self.running:  # more may have been archived since the members answered
            archived = {
                record for record in archived if record.revision <= self.revision
            }
        known = revision_times.fill_from_backups(known, backups)
        known = revision_times.merge_archived(known, archived)
        if known and self.wals and not self.running and self.ended > known[-1].time:
            # No later write has a time, so none is taken for an earlier one.
            known.append(RevisionTime(self.ended, known[-1].revision))
        return known
