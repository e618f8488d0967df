"""Finds the revision that a cluster had at a time.

etcd's data has no times. So each member records its revision once a minute, and every
backup takes these records along in its manifest. Where there are none, only the times
of the backups themselves are known.
"""

from __future__ import annotations

import re
import time as system_time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from itertools import pairwise
from operator import attrgetter
from zoneinfo import ZoneInfo

from etcdops.backup.manifest import Manifest
from etcdops.errors import Refused, UsageError
from etcdops.hosts.revision_times import PERIOD
from etcdops.output import format_duration
from etcdops.runs.run import Run

# a record counts for this long; then nobody knows what was written after it
MAX_GAP = 5 * PERIOD
UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}
# such as '10m' or '2 hours ago'
AGO = re.compile(r"(\d{1,6}) ?(s|seconds?|m|min|minutes?|h|hours?|d|days?)( ago)?")
DAYS = {"today": 0, "yesterday": 1}  # how many days ago
FORMATS = (
    "14:31, '2026-12-20 14:31', '2026-12-20 14:31 UTC', or 10m for ten minutes ago"
)
OTHER_WAY = "inv snapshot.changes shows what happened when; then use --revision=N"

by_revision = attrgetter("revision")


def is_time(text: str) -> bool:
    """Whether somebody means a time with this, and not the name of a backup."""
    begins = re.match(r"\d?\d:\d\d|\d{4}-\d\d-\d\d|today|yesterday", text)
    return bool(begins or AGO.fullmatch(text))


@dataclass(frozen=True)
class Moment:
    """The cluster was at ``revision`` at this ``time``."""

    time: datetime
    revision: int

    def __str__(self) -> str:
        return f"revision {self.revision} at {show(self.time)}"


def parse(
    at: str | None, revision: str | None, now: datetime | None
) -> datetime | int | None:
    """What the user asks for with --at or --revision: a time or a revision; None
    without them.

    ``UsageError`` if it is neither, also if it is '': a script may have set no time,
    and does not mean the latest one. ``now`` is None if only the clock of this machine
    is known, which may be wrong. Then a time may be in the future.
    """
    if at is not None and revision is not None:
        raise UsageError(
            "--at and --revision exclude each other",
            hint="a revision is more exact than a time",
        )
    if at is not None:
        return parse_time(at, now)
    if revision is None:
        return None
    if not re.fullmatch("[1-9][0-9]{0,18}", revision):
        raise UsageError(
            f"--revision is the number of a revision, such as 4711, not {revision!r}"
        )
    return int(revision)


def parse_time(text: str, now: datetime | None, flag: str = "--at") -> datetime:
    """``text`` as a time in UTC, such as '14:31' (the last time that it was 14:31 here)
    or '10m' (ten minutes ago).

    ``UsageError`` names the ``flag`` that it was given with.
    """
    present = now or datetime.now(UTC)
    try:
        if ago := AGO.fullmatch(text.strip()):
            unit = UNITS[ago[2][0]]
            return present - timedelta(**{unit: int(ago[1])})
        parsed = _read_clock(text.strip(), present)
    except (ValueError, OverflowError, OSError, KeyError):
        # the last two say that there is no such zone
        raise UsageError(
            f"{flag} is a time, not {text!r}", hint=f"such as {FORMATS}"
        ) from None
    if now and parsed > now:
        raise UsageError(f"{flag}={text} is in the future: it is {show(now)} now")
    return parsed


def parse_since(run: Run, text: str, names: Sequence[str] | None = None) -> datetime:
    """The time of ``--since`` by the clocks of these hosts, or of all."""
    parse_time(text, None, "--since")  # a mistake is said before any host is asked
    # Every answer has the time of its host, which `run.now` then goes by.
    run.fleet.try_all(lambda host: host.run(":"), names)
    return parse_time(text, run.now(), "--since")


def _read_clock(text: str, now: datetime) -> datetime:
    """Such as '14:31', 'yesterday 14:31', '2026-12-20 14:31 UTC'."""
    day, _, rest = text.partition(" ")
    if day in DAYS:
        date = now.astimezone().date() - timedelta(days=DAYS[day])
        text = f"{date} {rest or '00:00'}"
    # Python wants no space before an offset such as +01:00, or before Z
    text = re.sub(r" ([+-]\d|Z$)", r"\1", text)
    zone = None
    start, _, name = text.rpartition(" ")
    if name[:1].isalpha():
        text = start
        zone = _zone(name)
    if not re.match(r"\d?\d:", text):
        return _in_utc(datetime.fromisoformat(text), zone)
    clock = time.fromisoformat(text.zfill(len("00:00")))
    today = now.astimezone(clock.tzinfo or zone).date()
    parsed = _in_utc(datetime.combine(today, clock), zone)
    if parsed > now:
        yesterday = today - timedelta(days=1)
        parsed = _in_utc(datetime.combine(yesterday, clock), zone)
    return parsed


def _zone(name: str) -> tzinfo:
    """Such as Europe/Berlin.

    Names such as CEST, which ``show`` prints, are known of the zone of this machine
    only.
    """
    if name not in system_time.tzname:
        return ZoneInfo(name)
    is_summer = name != system_time.tzname[0]
    west = system_time.altzone if is_summer else system_time.timezone
    return timezone(-timedelta(seconds=west))


def _in_utc(local: datetime, zone: tzinfo | None) -> datetime:
    """Without a zone it is the time of this machine."""
    local = local.replace(tzinfo=local.tzinfo or zone)
    first = local.replace(fold=0).astimezone(UTC)
    second = local.replace(fold=1).astimezone(UTC)
    if first == second:
        return first
    ways = [
        repr(utc.astimezone(zone).isoformat(" ", "minutes")) for utc in (first, second)
    ]
    raise UsageError(
        f"the clocks were changed at {local:%Y-%m-%d %H:%M}, so it is unknown which"
        " time that is",
        hint=f"add how far it is from UTC: {' or '.join(ways)}",
    )


def first_after(wanted: datetime | int, backups: Iterable[Manifest]) -> Manifest | None:
    """The first of the ``backups`` after a moment.

    If that one has no history of it any more, a later one may: what a log has given for
    an earlier restore.
    """
    position = attrgetter("revision" if isinstance(wanted, int) else "taken")
    later = [backup for backup in backups if position(backup) >= wanted]
    later.sort(key=position)
    for backup in later:
        if backup.cluster_id == later[0].cluster_id and _goes_back_to(wanted, backup):
            return backup
    return later[0] if later else None


def _goes_back_to(wanted: datetime | int, backup: Manifest) -> bool:
    """Whether the manifest shows that the history of a backup has this moment."""
    known = recorded(backup)
    # A scheduled backup does not say where its history begins, but its records do.
    oldest = backup.compact_revision or known[0].revision
    return not is_compacted(wanted, known, oldest)


def recorded(
    manifest: Manifest | None, others: Iterable[Manifest] = ()
) -> list[Moment]:
    """The known times of the revisions in a backup, in the order of the revisions; none
    without a ``manifest``.

    ``others`` are further backups. What they know fills the gaps, also before the first
    record in ``manifest``: its member may have been down, or new.
    """
    if manifest is None:
        return []
    own = [
        moment
        for moment in _parse_records(manifest.times)
        if moment.revision <= manifest.revision
    ]
    # equal ones keep their order
    known = sorted([*own, Moment(manifest.taken, manifest.revision)], key=by_revision)
    same_cluster = [
        other for other in others if other.cluster_id == manifest.cluster_id
    ]
    for other in sorted(same_cluster, key=by_revision, reverse=True):
        known = _fill_gaps(known, _known_to(other))
    return known


def completed(manifest: Manifest, records: Iterable[str]) -> tuple[str, ...]:
    """``manifest.times``, with the gaps filled from the ``records`` of other
    members."""
    known = recorded(manifest)
    for text in records:
        known = _fill_gaps(known, _parse_records(text.splitlines()))
    known.pop()  # the moment of the backup itself is no record
    return tuple(
        f"{moment.time:%Y-%m-%dT%H:%M:%SZ} {moment.revision}" for moment in known
    )


def recorded_by_members(records: Iterable[str]) -> list[Moment]:
    """What several members have recorded, which may have been down at times."""
    known: list[Moment] = []
    for text in sorted(records, key=len, reverse=True):
        moments = _parse_records(text.splitlines())
        known = _fill_gaps(known, moments) if known else moments
    return known


def _fill_gaps(known: Sequence[Moment], more: Sequence[Moment]) -> list[Moment]:
    """``known`` with what another backup knows of the times before it and in between.

    Clocks differ, so where minute follows minute, the other's records do not count.
    """
    filled: list[Moment] = []
    before = Moment(datetime.min.replace(tzinfo=UTC), 0)
    for after in known:
        if after.time - before.time > 2 * PERIOD:
            filled += [
                moment
                for moment in more
                if before.time < moment.time < after.time
                and before.revision <= moment.revision <= after.revision
            ]
        filled.append(after)
        before = after
    return filled


def _known_to(backup: Manifest) -> list[Moment]:
    """The records of another backup, and when its own revision had been reached.

    That is a moment after its own time: it also has what was written until the snapshot
    was taken.
    """
    records = _parse_records(backup.times)
    if records and records[-1].revision >= backup.revision:
        return records
    latest = max(backup.taken, records[-1].time) if records else backup.taken
    return [*records, Moment(latest + PERIOD, backup.revision)]


def _parse_records(lines: Iterable[str]) -> list[Moment]:
    """Such as '2026-12-20T14:31:02Z 81240'."""
    moments = []
    for line in lines:
        # a host may have been switched off while it wrote the line
        with suppress(ValueError):
            when, revision = line.split()
            utc = datetime.fromisoformat(when).astimezone(UTC)
            moments.append(Moment(utc, int(revision)))
    return moments


def is_compacted(
    wanted: datetime | int, known: Sequence[Moment], oldest: int | None
) -> bool:
    """Whether a moment is from before the revision ``oldest``, to which the history was
    compacted; None if it never was."""
    if isinstance(wanted, int):
        return wanted < (oldest or 1)
    if oldest is None:
        return False
    return all(moment.time > wanted for moment in known if moment.revision >= oldest)


def choose(
    wanted: datetime | int, known: Sequence[Moment], oldest: int, newest: int
) -> int:
    """The revision to go back to. ``Refused`` if it is not in the history, or if nobody
    knows it.

    ``oldest`` and ``newest`` are the revisions between which the history is complete,
    ``known`` the ``recorded`` times. For a time, it is the last recorded revision
    before it: nothing that was written later is in it.
    """
    covered = [moment for moment in known if oldest <= moment.revision <= newest]
    if isinstance(wanted, int):
        if oldest <= wanted <= newest:
            return wanted
        times = ""
        if covered:
            times = f" ({show(covered[0].time)} to {show(covered[-1].time)})"
        raise Refused(
            f"revision {wanted} is not in this history, which has the revisions"
            f" {oldest} to {newest}{times}",
            hint="choose one of these, or another backup: inv snapshot.list",
        )
    matching = _revisions_at(wanted, covered)
    # The last time is that of the backup, which also has what was written right after.
    if covered and wanted == covered[-1].time:
        matching = _revisions_at(wanted - timedelta(seconds=1), covered)
        matching = matching or {covered[-1].revision}
    if len(matching) == 1:
        return matching.pop()
    raise Refused(
        f"it is unknown which revision the cluster had at {show(wanted)};"
        f" {_nearest(wanted, known, covered)}",
        hint=OTHER_WAY,
    )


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


def describe(revision: int, wanted: datetime | int, known: Sequence[Moment]) -> str:
    """The revision that ``choose`` has returned, and how exact its time is, in
    words."""
    if isinstance(wanted, int):
        return f"revision {revision}"
    when = max(
        moment.time
        for moment in known
        if moment.revision == revision and moment.time <= wanted
    )
    early = format_duration(wanted - when)
    return (
        f"revision {revision} (as it was at {show(when)}, {early} before the time asked"
        " for)"
    )


def time_of(revision: int, known: Sequence[Moment]) -> datetime | None:
    """When the cluster had reached ``revision``: the first recorded time, which is up
    to a minute later."""
    return next((moment.time for moment in known if moment.revision >= revision), None)


def show(when: datetime) -> str:
    """A time in the zone of this machine."""
    return f"{when.astimezone():%Y-%m-%d %H:%M:%S %Z}"
