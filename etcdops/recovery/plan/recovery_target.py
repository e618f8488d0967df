"""Recovery targets: what a command wants back.

``known`` are the recorded times of revisions (store/revision_times.py). ``oldest`` and
``newest`` are the revisions between which a history is complete.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from operator import attrgetter

from etcdops.errors import Refused, UsageError
from etcdops.output import format_duration
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.snapshots.snapshot_ref import (
    Backup,
    Latest,
    LocalFile,
    SnapshotRef,
)
from etcdops.recovery.store.revision_times import MAX_GAP, RevisionTime
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.time_args import parse_with_host_clocks, show

END = sys.maxsize  # as a revision: as far as the WAL goes


@dataclass(frozen=True)
class RecoveryPoint:
    """The state right after a ``revision``.

    Users and leases change without a new revision. So a point that was asked for by its
    time has the ``time`` of the record that tells its revision, and perhaps the
    ``entry`` of the WAL.
    """

    revision: int
    time: datetime | None = None
    entry: int = 0
    # The archive ends at that entry, which may be a few revisions later.
    is_end: bool = False
    note: str = ""

    @property
    def description(self) -> str:
        return f"revision {self.revision}{self.note}"


@dataclass(frozen=True)
class AtRevision:
    """Right after a revision, in the history of ``backup`` if the user named one."""

    revision: int
    backup: LocalFile | Backup | None = None
    timeline: str = ""

    def is_after(self, record: RevisionTime) -> bool:
        return self.revision > record.revision

    def revision_before(self, known: Sequence[RevisionTime]) -> int:
        return self.revision - 1

    def choose(
        self, known: Sequence[RevisionTime], oldest: int, newest: int
    ) -> RecoveryPoint:
        """``Refused`` if it is not in the history."""
        if oldest <= self.revision <= newest:
            return RecoveryPoint(self.revision)
        times = ""
        if covered := _between(known, oldest, newest):
            times = f" ({show(covered[0].time)} to {show(covered[-1].time)})"
        raise Refused(
            f"revision {self.revision} is not in this history, which has the revisions"
            f" {oldest} to {newest}{times}",
            hint="choose one of these, or another backup: `inv snapshot.list`",
            kind="revision-not-in-history",
        )


@dataclass(frozen=True)
class AtTime:
    """At a time, in the history of ``backup`` if the user named one. ``typed`` is such
    as '14:31' or '10m'."""

    time: datetime
    backup: LocalFile | Backup | None = None
    typed: str = ""
    timeline: str = ""

    def is_after(self, record: RevisionTime) -> bool:
        return self.time > record.time

    def revision_before(self, known: Sequence[RevisionTime]) -> int:
        """The last one that is known to be from before the time; 0 if none is."""
        before = (record.revision for record in known if record.time <= self.time)
        return max(before, default=0)

    def choose(
        self,
        known: Sequence[RevisionTime],
        oldest: int,
        newest: int,
        is_exact: bool = False,
    ) -> RecoveryPoint:
        """The last recorded revision before the time, and in words how exact that is.

        Nothing that was written later is in it. ``Refused`` if nobody knows it.
        ``is_exact``: the last known time is that of a segment. That of a backup is not
        exact, because it also has what was written right after.
        """
        covered = _between(known, oldest, newest)
        matching = _revisions_at(self.time, covered)
        if covered and self.time == covered[-1].time:
            before = _revisions_at(self.time - timedelta(seconds=1), covered)
            matching = before if before and not is_exact else {covered[-1].revision}
        if len(matching) != 1:
            raise Refused(
                f"it is unknown which revision the cluster had at {show(self.time)};"
                f" {_describe_nearest(self.time, known, covered)}",
                hint=(
                    "to see what happened when: `inv snapshot.changes`; then use"
                    " --revision=N"
                ),
                kind="revision-unknown",
            )
        (revision,) = matching
        records = [
            record
            for record in known
            if record.revision == revision and record.time <= self.time
        ]
        record = max(records, key=attrgetter("time"))
        early = format_duration(self.time - record.time)
        note = f" (as it was at {show(record.time)}, {early} before the time asked for)"
        return RecoveryPoint(revision, record.time, record.entry, note=note)


@dataclass(frozen=True)
class AtPoint:
    """A point that was found in the history of a snapshot."""

    timeline: Timeline
    point: RecoveryPoint


@dataclass(frozen=True)
class ChangesSince:
    """As many as there are of the changes from ``after`` to ``until``. Another source
    has those from ``before`` on."""

    timeline: Timeline
    after: int
    before: int
    until: int


@dataclass(frozen=True)
class EndOfWal:
    """The last write that any host or the store has."""

    timeline: Timeline


PointTarget = AtTime | AtRevision
CommandLineTarget = PointTarget | Latest  # what a command line can say
Target = CommandLineTarget | AtPoint | ChangesSince | EndOfWal


def flags_of(target: CommandLineTarget) -> str:
    match target:
        case AtTime(time):
            flags = f"--at={time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        case AtRevision(revision):
            flags = f"--revision={revision}"
        case Latest():
            flags = target.word
    return f"{flags} --timeline={target.timeline}" if target.timeline else flags


def restore_command_for(target: CommandLineTarget) -> str:
    return f"`inv restore {flags_of(target)}`"


def parse_point_target(
    run: Run, backup: SnapshotRef | None, at: str | None, revision: str | None
) -> PointTarget | None:
    """What --at or --revision ask for; None without them.

    ``UsageError`` also for '': a script may have set no time, and does not mean the
    latest one.
    """
    if at is not None and revision is not None:
        raise UsageError(
            "--at and --revision exclude each other",
            hint="a revision is more exact than a time",
        )
    if isinstance(backup, Latest):  # every backup and the WAL count then
        backup = None
    if at is not None:
        return AtTime(parse_with_host_clocks(run, at, "--at"), backup, at)
    if revision is None:
        return None
    if not re.fullmatch("[1-9][0-9]{0,18}", revision):
        raise UsageError(
            f"--revision is the number of a revision, such as 4711, not {revision!r}"
        )
    return AtRevision(int(revision), backup)


def _between(
    known: Sequence[RevisionTime], oldest: int, newest: int
) -> list[RevisionTime]:
    return [record for record in known if oldest <= record.revision <= newest]


def _describe_nearest(
    target_time: datetime,
    known: Sequence[RevisionTime],
    covered: Sequence[RevisionTime],
) -> str:
    """The known records before and after a time, in words. ``covered``: those that the
    history still has."""
    by_time = sorted(known, key=attrgetter("time"))
    before = [record for record in by_time if record.time <= target_time]
    after = [record for record in by_time if record.time > target_time]
    nearest = [
        str(record) if record in covered else f"{record} (compacted since)"
        for record in (*before[-1:], *after[:1])
    ]
    if not nearest:
        return "no time is known of this snapshot"
    verb = "are" if len(nearest) > 1 else "is"
    return f"the nearest known {verb} {' and '.join(nearest)}"


def _revisions_at(target_time: datetime, known: Sequence[RevisionTime]) -> set[int]:
    """The last known revision before a time; several if a clock went backwards."""
    revisions = set()
    for before, after in pairwise(known):
        is_recent = target_time - before.time <= MAX_GAP
        is_unchanged = before.revision == after.revision
        if before.time <= target_time < after.time and (is_recent or is_unchanged):
            revisions.add(before.revision)
    return revisions
