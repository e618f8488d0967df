"""Recovery targets, which specify the state that a command should recover.

A target given as a time or a revision is resolved to a ``RecoveryPoint``. Throughout
this module, ``known`` is a list of records of when the cluster had which revision (see
store/revision_times.py), and ``oldest`` and ``newest`` are the first and last revisions
of the available history.
"""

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

END = sys.maxsize  # a revision that means "as far as the WAL goes"


@dataclass(frozen=True)
class RecoveryPoint:
    """The state right after ``revision``.

    Users and leases change without a new revision. A point that was requested by time
    therefore also has the ``time`` of the record that gave its revision and, if known,
    that record's WAL ``entry``.
    """

    revision: int
    time: datetime | None = None
    entry: int = 0
    # Whether the archive ends at ``entry``, which may be a few revisions later.
    is_end: bool = False
    note: str = ""

    @property
    def description(self) -> str:
        return f"revision {self.revision}{self.note}"


@dataclass(frozen=True)
class AtRevision:
    """The state right after a revision, within ``backup`` if the user specified one."""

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
        """Return the recovery point, or raise ``Refused`` if it is out of range."""
        if oldest <= self.revision <= newest:
            return RecoveryPoint(self.revision)
        times = ""
        if covered := _between(known, oldest, newest):
            times = f" ({show(covered[0].time)} to {show(covered[-1].time)})"
        raise Refused(
            f"revision {self.revision} is not in this history, which covers revisions"
            f" {oldest} to {newest}{times}",
            hint="choose one of these, or another backup: `inv snapshot.list`",
            kind="revision-not-in-history",
        )


@dataclass(frozen=True)
class AtTime:
    """The state at a time, within ``backup`` if the user specified one.

    ``typed`` is the user's original argument, such as '14:31' or '10m'.
    """

    time: datetime
    backup: LocalFile | Backup | None = None
    typed: str = ""
    timeline: str = ""

    def is_after(self, record: RevisionTime) -> bool:
        return self.time > record.time

    def revision_before(self, known: Sequence[RevisionTime]) -> int:
        """Return the last revision recorded at or before the time, or 0."""
        before = (record.revision for record in known if record.time <= self.time)
        return max(before, default=0)

    def choose(
        self,
        known: Sequence[RevisionTime],
        oldest: int,
        newest: int,
        is_exact: bool = False,
    ) -> RecoveryPoint:
        """Return the last recorded revision before the time, with a precision note.

        The point includes nothing that was written later. Raise ``Refused`` if the
        revision at that time is unknown.

        Pass ``is_exact`` if the last known time comes from a segment. The time of a
        backup is not exact, because the backup also includes writes made just after it.
        """
        covered = _between(known, oldest, newest)
        matching = _revisions_at(self.time, covered)
        if covered and self.time == covered[-1].time:
            before = _revisions_at(self.time - timedelta(seconds=1), covered)
            matching = before if before and not is_exact else {covered[-1].revision}
        if len(matching) != 1:
            raise Refused(
                f"cannot determine which revision the cluster had at {show(self.time)};"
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
        note = f" (as it was at {show(record.time)}, {early} before the requested time)"
        return RecoveryPoint(revision, record.time, record.entry, note=note)


@dataclass(frozen=True)
class AtPoint:
    """A point that has already been resolved within a snapshot's history."""

    timeline: Timeline
    point: RecoveryPoint


@dataclass(frozen=True)
class ChangesSince:
    """As many as possible of the changes between revisions ``after`` and ``until``.

    The changes from revision ``before`` onward are available from another source.
    """

    timeline: Timeline
    after: int
    before: int
    until: int


PointTarget = AtTime | AtRevision
CommandLineTarget = PointTarget | Latest  # targets that a user can specify
Target = CommandLineTarget | AtPoint | ChangesSince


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
    """Return the target given by --at or --revision, or None if neither was passed.

    An empty value raises ``UsageError``: it probably comes from an unset variable in a
    script, and must not be taken to mean the latest state.
    """
    if at is not None and revision is not None:
        raise UsageError(
            "--at and --revision are mutually exclusive",
            hint="a revision is more precise than a time",
        )
    if isinstance(backup, Latest):  # search all backups and the WAL
        backup = None
    if at is not None:
        return AtTime(parse_with_host_clocks(run, at, "--at"), backup, at)
    if revision is None:
        return None
    if not re.fullmatch("[1-9][0-9]{0,18}", revision):
        raise UsageError(
            f"--revision must be a revision number, such as 4711, not {revision!r}"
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
    """Describe the known records just before and after ``target_time``.

    ``covered`` lists the records whose revisions are still in the history.
    """
    by_time = sorted(known, key=attrgetter("time"))
    before = [record for record in by_time if record.time <= target_time]
    after = [record for record in by_time if record.time > target_time]
    nearest = [
        str(record) if record in covered else f"{record} (since compacted)"
        for record in (*before[-1:], *after[:1])
    ]
    if not nearest:
        return "this snapshot has no recorded times"
    verb = "are" if len(nearest) > 1 else "is"
    return f"the nearest known {verb} {' and '.join(nearest)}"


def _revisions_at(target_time: datetime, known: Sequence[RevisionTime]) -> set[int]:
    """Return the last known revision before a time; several if a clock jumped back."""
    revisions = set()
    for before, after in pairwise(known):
        is_recent = target_time - before.time <= MAX_GAP
        is_unchanged = before.revision == after.revision
        if before.time <= target_time < after.time and (is_recent or is_unchanged):
            revisions.add(before.revision)
    return revisions
