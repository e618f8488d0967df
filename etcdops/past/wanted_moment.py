"""The earlier moment that a command asks for, by its time or by its revision.

Both kinds answer the same questions. ``known`` are the recorded times of revisions
(backup/moment.py). ``oldest`` and ``newest`` are the revisions between which a history
is complete.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from operator import attrgetter

from etcdops.backup.moment import MAX_GAP, Moment
from etcdops.backup.stored import Stored
from etcdops.errors import Refused, UsageError
from etcdops.output import format_duration
from etcdops.runs.run import Run
from etcdops.runs.typed_times import parse_by_hosts, show


@dataclass(frozen=True)
class Chosen:
    """The moment to go back to, also in ``words``.

    Users and leases change without a new revision. So a moment that was asked for by
    its time has the ``time`` of the record that tells its revision, and perhaps the
    ``entry`` of the log.
    """

    revision: int
    words: str
    time: datetime | None = None
    entry: int = 0


@dataclass(frozen=True)
class AtRevision:
    """Right after a revision, in the history of ``backup`` if the user named one."""

    revision: int
    backup: Stored | None = None

    def revision_before(self, known: Sequence[Moment]) -> int:
        return self.revision - 1

    def choose(self, known: Sequence[Moment], oldest: int, newest: int) -> Chosen:
        """``Refused`` if it is not in the history."""
        if oldest <= self.revision <= newest:
            return Chosen(self.revision, f"revision {self.revision}")
        times = ""
        if covered := _between(known, oldest, newest):
            times = f" ({show(covered[0].time)} to {show(covered[-1].time)})"
        raise Refused(
            f"revision {self.revision} is not in this history, which has the revisions"
            f" {oldest} to {newest}{times}",
            hint="choose one of these, or another backup: inv snapshot.list",
            kind="revision-not-in-history",
        )


@dataclass(frozen=True)
class AtTime:
    """At a time, in the history of ``backup`` if the user named one. ``typed`` is such
    as '14:31' or '10m'."""

    time: datetime
    backup: Stored | None = None
    typed: str = ""

    def revision_before(self, known: Sequence[Moment]) -> int:
        """The last one that is known to be from before the time; 0 if none is."""
        before = (record.revision for record in known if record.time <= self.time)
        return max(before, default=0)

    def choose(self, known: Sequence[Moment], oldest: int, newest: int) -> Chosen:
        """The last recorded revision before the time, and in words how exact that is.

        Nothing that was written later is in it. ``Refused`` if nobody knows it.
        """
        covered = _between(known, oldest, newest)
        matching = _revisions_at(self.time, covered)
        # The last time is that of the backup, which also has what was written right
        # after.
        if covered and self.time == covered[-1].time:
            matching = _revisions_at(self.time - timedelta(seconds=1), covered)
            matching = matching or {covered[-1].revision}
        if len(matching) != 1:
            raise Refused(
                f"it is unknown which revision the cluster had at {show(self.time)};"
                f" {_nearest(self.time, known, covered)}",
                hint=(
                    "inv snapshot.changes shows what happened when; then use"
                    " --revision=N"
                ),
                kind="revision-unknown",
            )
        (revision,) = matching
        records = [
            moment
            for moment in known
            if moment.revision == revision and moment.time <= self.time
        ]
        record = max(records, key=attrgetter("time"))
        early = format_duration(self.time - record.time)
        words = (
            f"revision {revision} (as it was at {show(record.time)}, {early} before the"
            " time asked for)"
        )
        return Chosen(revision, words, record.time, record.entry)


Wanted = AtTime | AtRevision


def parse_wanted(
    run: Run, backup: Stored | None, at: str | None, revision: str | None
) -> Wanted | None:
    """What --at or --revision ask for; None without them.

    ``UsageError`` also for '': a script may have set no time, and does not mean the
    latest one.
    """
    if at is not None and revision is not None:
        raise UsageError(
            "--at and --revision exclude each other",
            hint="a revision is more exact than a time",
        )
    if at is not None:
        return AtTime(parse_by_hosts(run, at, "--at"), backup, at)
    if revision is None:
        return None
    if not re.fullmatch("[1-9][0-9]{0,18}", revision):
        raise UsageError(
            f"--revision is the number of a revision, such as 4711, not {revision!r}"
        )
    return AtRevision(int(revision), backup)


def _between(known: Sequence[Moment], oldest: int, newest: int) -> list[Moment]:
    return [moment for moment in known if oldest <= moment.revision <= newest]


def _nearest(
    wanted: datetime, known: Sequence[Moment], covered: Sequence[Moment]
) -> str:
    """The known moments before and after a time, in words. ``covered``: those that the
    history still has."""
    by_time = sorted(known, key=attrgetter("time"))
    before = [moment for moment in by_time if moment.time <= wanted]
    after = [moment for moment in by_time if moment.time > wanted]
    nearest = [
        str(moment) if moment in covered else f"{moment} (compacted since)"
        for moment in (*before[-1:], *after[:1])
    ]
    if not nearest:
        return "no time is known of this snapshot"
    verb = "are" if len(nearest) > 1 else "is"
    return f"the nearest known {verb} {' and '.join(nearest)}"


def _revisions_at(wanted: datetime, known: Sequence[Moment]) -> set[int]:
    """The last known revision before a time; several if a clock went backwards."""
    revisions = set()
    for before, after in pairwise(known):
        is_recent = wanted - before.time <= MAX_GAP
        is_unchanged = before.revision == after.revision
        if before.time <= wanted < after.time and (is_recent or is_unchanged):
            revisions.add(before.revision)
    return revisions
