"""From when to when the store alone can bring the cluster back."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Any

from etcdops.backup.latest import CLOCK_SKEW
from etcdops.backup.log.file_names import (
    End,
    StoredFile,
    Stretch,
    is_stopped,
    stretches_of,
)
from etcdops.backup.log.retention import newest_base
from etcdops.backup.manifest import Manifest
from etcdops.config.settings import ContinuousSection
from etcdops.errors import Reason
from etcdops.output import format_duration
from etcdops.runs.typed_times import show

Span = tuple[datetime, datetime]
GAPS_SHOWN = 3
FOLLOW = (
    "inv backup --follow stores it, or says why not; inv upkeep.schedule makes a"
    " service of that"
)


def patience(settings: ContinuousSection) -> timedelta:
    """How old the end of the log may become before somebody is told."""
    return 3 * settings.every + timedelta(seconds=30)


def lost_writes(end: End, member: str) -> Reason:
    return Reason(
        f"the cluster has lost writes that the store has, up to revision {end.revision}"
        f" at {show(end.time)}: old disks may have come back; no more log is stored",
        "inv restore latest brings those writes back; to go on without them: inv"
        f" restore {member}",
    )


def was_followed(stretch: Stretch, settings: ContinuousSection) -> bool:
    """Whether its last pieces are as close to each other as a follower makes them."""
    times = sorted({file.end.time for file in stretch.files})[-4:]
    longest = settings.every + timedelta(seconds=3)
    return len(times) == 4 and all(b - a <= longest for a, b in pairwise(times))


def spans_of(stretches: Iterable[Stretch]) -> list[Span]:
    """The times in which each moment can be had."""
    return [
        (stretch.bases[0].taken, stretch.end.time)
        for stretch in stretches
        if stretch.bases
    ]


@dataclass(frozen=True)
class Reach:
    """``backups`` are those of this cluster in the store."""

    stretches: Sequence[Stretch]
    backups: Sequence[Manifest]
    now: datetime

    @classmethod
    def of(
        cls, files: Iterable[StoredFile], backups: Sequence[Manifest], now: datetime
    ) -> Reach:
        return cls(stretches_of(files, backups), backups, now)

    @property
    def gaps(self) -> list[Span]:
        pairs = pairwise(spans_of(self.stretches))
        return [(end, begin) for (_, end), (begin, _) in pairs if end < begin]

    def newest(self, cluster_id: str) -> Stretch | None:
        """The stretch that should still grow. ``cluster_id`` is '' if it is unknown."""
        own = [one for one in self.stretches if cluster_id in ("", one.cluster_id)]
        return own[-1] if own else None

    def reasons(self, settings: ContinuousSection, cluster_id: str) -> Iterator[Reason]:
        """Why more than seconds would be lost if all hosts were lost now."""
        newest = self.newest(cluster_id)
        if not newest:
            since = ", only from before a restore" if self.stretches else ""
            yield Reason(f"the store has no log of this cluster yet{since}", FOLLOW)
            return
        age = self.now - newest.end.time
        if is_stopped(newest.files):
            yield lost_writes(newest.end, self.backups[0].member)
        elif age < -CLOCK_SKEW:
            yield Reason(
                f"the log in the store is dated {format_duration(-age)} ahead, so it is"
                " not known whether it still grows",
                "inv doctor compares the clocks",
            )
        elif age > patience(settings):
            ago = format_duration(age)
            yield Reason(f"the log in the store ends {ago} ago", FOLLOW)
        if not newest_base(newest, self.backups):
            yield Reason(
                "no backup leads into the newest part of the log in the store: a file"
                " is missing there",
                "inv backup",
            )

    def __str__(self) -> str:
        spans = spans_of(self.stretches)
        if not spans:
            return "the store has no log; only the hosts have one"
        begin = spans[0][0]
        end = spans[-1][1]
        age = format_duration(max(self.now - end, timedelta()))
        text = f"the store reaches from {show(begin)} to {show(end)} ({age} ago)"
        gaps = [f"from {show(one)} to {show(other)}" for one, other in self.gaps]
        if len(gaps) > GAPS_SHOWN:
            gaps[:-GAPS_SHOWN] = ["at earlier times"]
        return f"{text}, but not {', '.join(gaps)}" if gaps else text

    @property
    def document(self) -> list[dict[str, Any]]:
        return [
            {"from": begin.isoformat(), "to": end.isoformat()}
            for begin, end in spans_of(self.stretches)
        ]
