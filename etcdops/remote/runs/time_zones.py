"""Resolve the time zone in a typed time, and convert wall-clock times to UTC."""

import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from etcdops.errors import UsageError

UTC_NAMES = {"UTC", "GMT", "Z"}
# A representative zone for each abbreviation. Its rules determine when the abbreviation
# is in effect.
ZONE_ABBREVIATIONS = {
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
AMBIGUOUS_ABBREVIATIONS = {"AST", "CST", "IST"}  # IST: India, Ireland or Israel
OFFSET_HINT = "use a UTC offset such as UTC+2, or a zone name such as Europe/Berlin"


@dataclass(frozen=True)
class Zone:
    """A time zone as the user wrote it.

    Attributes:
        rules: The zone's rules, or None for the local time zone.
        abbreviation: The abbreviation that was used, if any, such as CEST. It must be
            in effect at the time being converted.
    """

    rules: tzinfo | None = None
    abbreviation: str = ""

    def to_utc(self, wall: datetime) -> datetime:
        """Convert the wall-clock time ``wall`` in this zone to UTC.

        Raise ``UsageError`` if a daylight saving change skipped or repeated that time
        and no abbreviation resolves it, or if the abbreviation was not in effect.
        """
        moments = self.moments(wall)
        if self.abbreviation:
            return self._match_abbreviation(wall, moments)
        if len(moments) == 1:
            return moments[0]
        precision = "auto" if wall.second or wall.microsecond else "minutes"
        spellings = [
            repr(moment.astimezone(self.rules).isoformat(" ", precision))
            for moment in moments
        ]
        raise UsageError(
            f"{wall:%Y-%m-%d %H:%M} is ambiguous, because the clocks changed at that"
            " time",
            hint=f"add the UTC offset: {' or '.join(spellings)}",
        )

    def moments(self, wall: datetime) -> list[datetime]:
        """Return the UTC times that ``wall`` can mean: two during a clock change."""
        candidates = (wall.replace(tzinfo=self.rules, fold=fold) for fold in (0, 1))
        return sorted({local.astimezone(UTC) for local in candidates})

    def _match_abbreviation(self, wall: datetime, moments: list[datetime]) -> datetime:
        for moment in moments:
            local = moment.astimezone(self.rules)
            has_name = f"{local:%Z}".upper() == self.abbreviation
            if has_name and local.replace(tzinfo=None) == wall:
                return moment
        # Most people who write EST in July mean EDT, but not all of them.
        raise UsageError(
            f"{self.abbreviation} is not in effect at {wall:%Y-%m-%d %H:%M}, so the"
            " time is ambiguous",
            hint=OFFSET_HINT,
        )


def zone_by_name(name: str) -> Zone:
    """Return the zone for a name such as UTC, CEST or Europe/Berlin.

    Raise ``ValueError`` if the name is unknown, and ``UsageError`` if it is ambiguous.
    """
    abbreviation = name.upper()
    if abbreviation in UTC_NAMES:
        return Zone(UTC)
    if abbreviation in map(str.upper, time.tzname):
        return Zone(None, abbreviation)
    if abbreviation in AMBIGUOUS_ABBREVIATIONS:
        raise UsageError(
            f"several time zones are called {abbreviation}", hint=OFFSET_HINT
        )
    try:
        for zone_name, abbreviations in ZONE_ABBREVIATIONS.items():
            if abbreviation in abbreviations.split():
                return Zone(ZoneInfo(zone_name), abbreviation)
        return Zone(ZoneInfo(name))
    except KeyError, OSError:
        raise ValueError(name) from None


def zone_by_offset(sign: str, hours: int, minutes: int) -> Zone:
    """Return the zone for a UTC offset such as +05:30.

    Raise ``ValueError`` if the offset is not plausible for a real time zone.
    """
    offset = timedelta(hours=hours, minutes=minutes) * (-1 if sign == "-" else 1)
    if sign == "-":
        exists = (hours <= 12 and not minutes) or (hours in (2, 3, 9) and minutes == 30)
    else:
        exists = hours <= 14 and minutes in (0, 30, 45)
    if not exists:
        raise ValueError(offset)
    return Zone(timezone(offset))
