"""A timeline: the life of the cluster under one cluster ID.

A first deploy, a restore and a recovery each give the cluster a new ID. Within one
timeline, a snapshot contains the keys at every revision since its last compaction, and
replaying the WAL on top of a backup reaches every later revision.
"""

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

# When looking up a time, search the records of this many backups on each side of it.
NEARBY_BACKUPS = 12


@dataclass(frozen=True)
class Timeline:
    """The backups, WALs and running members that belong to one timeline."""

    id: str
    backups: Sequence[Manifest] = ()  # including rescue backups, oldest first
    archive: Sequence[ArchiveFile] = ()  # in WAL order
    wals: Sequence[tuple[str, MemberWal]] = ()  # each with the name of its host
    running: Mapping[str, View] = field(default_factory=dict)
    # When a rollback to old data was detected. After a rollback, the same revision
    # numbers stand for different writes.
    rolled_back: datetime | None = None
    member_times: Sequence[RevisionTime] = ()
    # The revision times recorded inside segments, added as the segments are read.
    archived_times: set[RevisionTime] = field(default_factory=set)

    @cached_property
    def bases(self) -> list[Manifest]:
        """The backups from which the WAL can be replayed, sorted by revision.

        Rescue backups are excluded, because they may come from a separate etcd whose
        entry indexes differ.
        """
        backups = [backup for backup in self.backups if backup.purpose == "backup"]
        return sorted(backups, key=by_revision)

    @cached_property
    def archive_end(self) -> WalPosition | None:
        return max((file.end for file in self.archive), default=None)

    @cached_property
    def stored_end(self) -> WalPosition | None:
        """The furthest position in the archive or a backup, ignoring rescue backups."""
        ends = [*map(end_of, self.bases), *filter(None, [self.archive_end])]
        return furthest(ends) if ends else None

    @cached_property
    def ranges(self) -> list[WalRange]:
        return ranges_of(self.archive, self.bases)

    def date_of(self, backup: Manifest) -> datetime:
        """Return when a backup was taken, corrected for clock errors.

        The time is clamped to lie after every segment with a lower revision and before
        every segment with a higher one.
        """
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
        """Return whether ``backup`` is newer than ``end`` despite a lower revision.

        A later date is decisive only if nothing else establishes the order. ``skew`` is
        the tolerated difference between clocks.
        """
        if backup.revision >= end.revision or backup.taken - end.time <= skew:
            return False
        if backup.stored_revision is not None:
            return backup.stored_revision >= end.revision
        return not self._wal_connects(backup, end)

    def _wal_connects(self, backup: Manifest, end: WalPosition) -> bool:
        entry = entry_of(backup)
        # Each entry raises the revision by at most one.
        return end.revision - backup.revision <= end.entry - entry and any(
            wal.first - 1 <= entry and end.entry <= wal.end.entry for wal in self.ranges
        )

    @cached_property
    def revision(self) -> int:
        """The newest revision of the running members or, failing that, the backups."""
        statuses = [view.status for view in self.running.values() if view.status]
        return max((source.revision for source in statuses or self.backups), default=0)

    @property
    def stored_revision(self) -> int:
        return self.stored_end.revision if self.stored_end else 0

    @property
    def has_data(self) -> bool:
        """Whether any write is stored. An empty cluster is at revision 1."""
        return self.stored_revision > 1

    @property
    def last_stored(self) -> datetime:
        """The time of the last backup or segment, ignoring rescue backups."""
        times = [*map(self.date_of, self.bases)]
        times += [file.end.time for file in self.archive]
        return max(times, default=EARLIEST.time)

    @cached_property
    def began(self) -> datetime:
        """The earliest time at which the timeline is known to have existed."""
        times = [backup.since or self.date_of(backup) for backup in self.backups]
        times += [file.end.time for file in self.archive]
        times += [record.time for record in self.member_times]
        return min(times, default=FOREVER)

    @cached_property
    def ended(self) -> datetime:
        """The timeline's last known time, or ``FOREVER`` if a member is still on it."""
        times = [*map(self.date_of, self.backups)]
        times += [wal.until for _, wal in self.wals]
        times += [file.end.time for file in self.archive]
        return FOREVER if self.running else max(times, default=FOREVER)

    @property
    def ends_in_wal(self) -> bool:
        """Whether the timeline's last writes may exist only in the WAL."""
        if self.running:
            return False
        return bool(self.wals) or self.stored_revision > self.revision

    def until(self, time: datetime) -> Timeline:
        """Return a copy without the files that were stored after ``time``."""
        archive = [file for file in self.archive if file.end.time <= time]
        later = next((file for file in self.archive if file.end.time > time), None)
        # A bundle holds an hour of segments, so it may start before that time.
        if later and later.kind == BUNDLE and hour_of(later.end.time) <= time:
            archive.append(later)
        backups = [backup for backup in self.backups if self.date_of(backup) <= time]
        return replace(self, backups=backups, archive=archive)

    def has_wal_between(self, begin: datetime, end: datetime) -> bool:
        """Return whether a host or the archive has a gapless WAL for this interval.

        The time before the oldest segment does not count as a gap, because retention
        has deleted it.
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
        """Return how far ``revision`` lies outside the timeline's known revisions."""
        first, last = self.known_revisions()
        return max(first - revision, revision - last, 0)

    def known_revisions(self) -> tuple[int, int]:
        """Return the first and last known revisions; the first is 1 unless restored."""
        revisions = [self.revision, *map(by_revision, self.times_near(self.began))]
        beginnings = [wal.beginning for _, wal in self.wals]
        is_restored = max(revisions) >= MIN_BUMPED_REVISION or any(
            beginning.has_first_entry and not beginning.is_empty
            for beginning in beginnings
        )
        first = min(filter(None, revisions), default=1) if is_restored else 1
        return first, max(revisions)

    def times_near(self, time: datetime) -> list[RevisionTime]:
        """Return ``times``, using only the backups taken around ``time``."""
        index = bisect(self.backups, time, key=attrgetter("taken"))
        return self.times(
            self.backups[max(index - NEARBY_BACKUPS, 0) : index + NEARBY_BACKUPS]
        )

    def times(self, backups: Sequence[Manifest] = ()) -> list[RevisionTime]:
        """Return when the timeline had which revision, in revision order.

        The records come from the members, the archive and the given ``backups``.
        """
        known = list(self.member_times)
        if self.backups and not self.running:
            newest = self.backups[-1]
            if not known or newest.taken > known[-1].time:
                known.append(RevisionTime(newest.taken, newest.revision))
        archived = {*self.archived_times, *(file.end.record for file in self.archive)}
        if self.running:  # the archive may be newer than the members' responses
            archived = {
                record for record in archived if record.revision <= self.revision
            }
        known = revision_times.fill_from_backups(known, backups)
        known = revision_times.merge_archived(known, archived)
        if known and self.wals and not self.running and self.ended > known[-1].time:
            # Later writes have no recorded time, so map the remaining time to the last
            # known revision. That never includes a write made after the target.
            known.append(RevisionTime(self.ended, known[-1].revision))
        return known
