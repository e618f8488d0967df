"""What is known of the revisions that a cluster had at earlier times.

etcd's data has no times. So each member records its revision once a minute, and every
backup takes these records along in its manifest. Where there are none, only the times
of the backups themselves are known.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import attrgetter

from etcdops.backup.manifest import Manifest
from etcdops.hosts.revision_times import PERIOD
from etcdops.runs.typed_times import show

# a record counts for this long; then nobody knows what was written after it
MAX_GAP = 5 * PERIOD

by_revision = attrgetter("revision")


@dataclass(frozen=True)
class Moment:
    """The cluster was at ``revision`` at this ``time``, and at least at ``entry`` of
    its log, if that is known."""

    time: datetime
    revision: int
    entry: int = 0

    def __str__(self) -> str:
        return f"revision {self.revision} at {show(self.time)}"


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
        for moment in parse_records(manifest.times)
        if moment.revision <= manifest.revision
    ]
    # equal ones keep their order
    known = sorted([*own, Moment(manifest.taken, manifest.revision)], key=by_revision)
    same_cluster = [
        other for other in others if other.cluster_id == manifest.cluster_id
    ]
    return filled_from(known, same_cluster)


def filled_from(known: list[Moment], backups: Iterable[Manifest]) -> list[Moment]:
    """``known``, with what backups of the same cluster know of the times before it and
    in its gaps."""
    for backup in sorted(backups, key=by_revision, reverse=True):
        known = _fill_gaps(known, _known_to(backup))
    return known


def completed(manifest: Manifest, records: Iterable[str]) -> tuple[str, ...]:
    """``manifest.times``, with the gaps filled from the ``records`` of other
    members."""
    known = recorded(manifest)
    for text in records:
        known = _fill_gaps(known, parse_records(text.splitlines()))
    known.pop()  # the moment of the backup itself is no record
    return as_lines(known)


def as_lines(known: Iterable[Moment]) -> tuple[str, ...]:
    """For ``Manifest.times``."""
    return tuple(
        f"{moment.time:%Y-%m-%dT%H:%M:%SZ} {moment.revision}" for moment in known
    )


def with_stored(known: Sequence[Moment], stored: Iterable[Moment]) -> list[Moment]:
    """The times of the stored log, which are closer to each other than those that are
    ``known`` of members and backups; and of these, what it lacks."""
    in_order = sorted(stored, key=attrgetter("revision", "time", "entry"))
    # The name of a file tells a moment, and its content the same one with its entry.
    stored = list({(one.revision, one.time): one for one in in_order}.values())
    if not stored:
        return list(known)
    last = stored[-1]
    later = [
        moment
        for moment in known
        if moment.time > last.time and moment.revision >= last.revision
    ]
    return [*_fill_gaps(stored, known), *later]


def recorded_by_members(records: Iterable[str]) -> list[Moment]:
    """What several members have recorded, which may have been down at times."""
    known: list[Moment] = []
    for text in sorted(records, key=len, reverse=True):
        moments = parse_records(text.splitlines())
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
    records = parse_records(backup.times)
    if records and records[-1].revision >= backup.revision:
        return records
    latest = max(backup.taken, records[-1].time) if records else backup.taken
    return [*records, Moment(latest + PERIOD, backup.revision)]


def parse_records(lines: Iterable[str]) -> list[Moment]:
    """Such as '2026-12-20T14:31:02Z 81240', perhaps with an entry behind it."""
    moments = []
    for line in lines:
        # a host may have been switched off while it wrote the line
        with suppress(ValueError):
            when, revision, entry, *_ = [*line.split(), "0"]
            utc = datetime.fromisoformat(when).astimezone(UTC)
            moments.append(Moment(utc, int(revision), int(entry)))
    return moments


def time_of(revision: int, known: Sequence[Moment]) -> datetime | None:
    """When the cluster had reached ``revision``: the first recorded time, which is up
    to a minute later."""
    return next((moment.time for moment in known if moment.revision >= revision), None)
