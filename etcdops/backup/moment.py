"""Finds the revision that a cluster had at a time.

etcd's data has no times. So each member records its revision once a minute, and every
backup takes these records along in its manifest. Where there are none, only the times
of the backups themselves are known.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from operator import attrgetter

from etcdops.backup.manifest import Manifest
from etcdops.errors import Refused
from etcdops.hosts.revision_times import PERIOD
from etcdops.output import format_duration
from etcdops.runs.typed_times import show

# a record counts for this long; then nobody knows what was written after it
MAX_GAP = 5 * PERIOD
OTHER_WAY = "inv snapshot.changes shows what happened when; then use --revision=N"

by_revision = attrgetter("revision")


@dataclass(frozen=True)
class Moment:
    """The cluster was at ``revision`` at this ``time``."""

    time: datetime
    revision: int

    def __str__(self) -> str:
        return f"revision {self.revision} at {show(self.time)}"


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
            kind="revision-not-in-history",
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
        kind="revision-unknown",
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
