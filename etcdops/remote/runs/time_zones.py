"""The zone that somebody has written behind a time, and the time in UTC that follows
from it."""

from __future__ import annotations

import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from etcdops.errors import UsageError

UNIVERSAL = {"UTC", "GMT", "Z"}
# A place for each pair of short names. It tells on which days each of them is in force.
PLACES = {
    "Europe/Lisbon": "WET WEST",
    "Europe/London": "BST",
    "Europe/Berlin": "CET CEST",
    "Europe/Athens": "EET EEST",
    "Europe/Moscow": "MSK",
    "Africa/Johannesburg": "SAST",
    "Asia/Hong_Kong": "HKT",
    "Asia/Seoul": "KST",
    "Asia/Tokyo": "JST",
    "Australia/Perth": "AWST",
    "Australia/Adelaide": "ACST ACDT",
    "Australia/Sydney": "AEST AEDT",
    "Pacific/Auckland": "NZST NZDT",
    "Pacific/Honolulu": "HST",
    "America/Anchorage": "AKST AKDT",
    "America/Los_Angeles": "PST PDT",
    "America/Denver": "MST MDT",
    "America/Chicago": "CDT",
    "America/New_York": "EST EDT",
}
OF_SEVERAL_PLACES = {"AST", "CST", "IST"}  # such as India, Ireland and Israel
WRITE_OFFSET = "write how far it is from UTC, as in UTC+2, or a place: Europe/Berlin"


@dataclass(frozen=True)
class Zone:
    """``rules`` is None for the zone of this machine. ``short_name`` is such as CEST,
    if it was written: it must be in force at the time."""

    rules: tzinfo | None = None
    short_name: str = ""

    def in_utc(self, wall: datetime) -> datetime:
        """The moment at which the clocks in this zone showed ``wall``.

        ``UsageError`` if they never did, or twice.
        """
        moments = self.moments(wall)
        if self.short_name:
            return self._with_short_name(wall, moments)
        if len(moments) == 1:
            return moments[0]
        precision = "auto" if wall.second or wall.microsecond else "minutes"
        ways = [
            repr(moment.astimezone(self.rules).isoformat(" ", precision))
            for moment in moments
        ]
        raise UsageError(
            f"the clocks were changed at {wall:%Y-%m-%d %H:%M}, so it is unknown which"
            " time that is",
            hint=f"add how far it is from UTC: {' or '.join(ways)}",
        )

    def moments(self, wall: datetime) -> list[datetime]:
        """What ``wall`` can mean: two moments if the clocks were changed then."""
        both = (wall.replace(tzinfo=self.rules, fold=fold) for fold in (0, 1))
        return sorted({local.astimezone(UTC) for local in both})

    def _with_short_name(self, wall: datetime, moments: list[datetime]) -> datetime:
        for moment in moments:
            local = moment.astimezone(self.rules)
            has_name = f"{local:%Z}".upper() == self.short_name
            if has_name and local.replace(tzinfo=None) == wall:
                return moment
        # Most people who write EST in July mean EDT, but not all of them.
        raise UsageError(
            f"{self.short_name} is not in force at {wall:%Y-%m-%d %H:%M}, so it is"
            " unknown which time that is",
            hint=WRITE_OFFSET,
        )


def zone_by_name(name: str) -> Zone:
    """Such as UTC, CEST or Europe/Berlin; ``ValueError`` if there is no such zone."""
    short_name = name.upper()
    if short_name in UNIVERSAL:
        return Zone(UTC)
    if short_name in map(str.upper, time.tzname):
        return Zone(None, short_name)
    if short_name in OF_SEVERAL_PLACES:
        raise UsageError(f"several zones are called {short_name}", hint=WRITE_OFFSET)
    try:
        for place, short_names in PLACES.items():
            if short_name in short_names.split():
                return Zone(ZoneInfo(place), short_name)
        return Zone(ZoneInfo(name))
    except (KeyError, OSError):
        raise ValueError(name) from None


def zone_by_offset(sign: str, hours: int, minutes: int) -> Zone:
    """Such as +05:30; ``ValueError`` if no zone is that far from UTC."""
    offset = timedelta(hours=hours, minutes=minutes) * (-1 if sign == "-" else 1)
    if sign == "-":
        exists = (hours <= 12 and not minutes) or (hours in (2, 3, 9) and minutes == 30)
    else:
        exists = hours <= 14 and minutes in (0, 30, 45)
    if not exists:
        raise ValueError(offset)
    return Zone(timezone(offset))
