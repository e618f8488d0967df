"""Parse times as people type them or paste them from logs.

The entire text must match one of the formats defined here. More lenient parsers, such
as ``datetime.fromisoformat``, misread common input: they take "14.31" as a moment just
after 14:00, and "10:00-10:30" as a time with the UTC offset -10:30.
"""

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime, time, timedelta

from etcdops.errors import UsageError
from etcdops.remote.runs.time_zones import Zone, zone_by_name, zone_by_offset
from etcdops.tolerated import tolerate

UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 7 * 86400}
NUMBER_WORDS = {"a": 1, "an": 1, "one": 1, "half a": 0.5, "half an": 0.5}
DAYS_AGO = {"today": 0, "yesterday": 1}
MONTHS = [
    *("january", "february", "march", "april", "may", "june", "july"),
    *("august", "september", "october", "november", "december"),
]
WEEKDAYS = [
    *("monday", "tuesday", "wednesday", "thursday", "friday"),
    *("saturday", "sunday"),
]
# A date without a year that is at most this far ahead is treated as a future date
# rather than last year's, because it may come from a log in a different time zone.
MAX_FUTURE = timedelta(days=31)

# A lone capital "M" could mean months, so it is rejected. "a" requires a space, or "am"
# would be read as "a minute".
AMOUNT = (
    r"(\d{1,6}(?:\.\d+)? ?|(?:half )?an? |one )"
    r"(seconds?|secs?|s|minutes?|mins?|(?-i:m)|hours?|hrs?|h|days?|d|weeks?|w)(?![a-z])"
)
# Matches "10m", "1h30m", "an hour ago", "-1h" (journalctl) and "now-1h" (Grafana).
AGO = re.compile(
    rf"now|(?:(?:now)?-)?{AMOUNT}(?:,? ?(?:and )?{AMOUNT})*(?: ago)?", re.IGNORECASE
)
# A Unix time from 2014 onward, in seconds, milliseconds, microseconds or nanoseconds. A
# smaller number is more likely a revision.
UNIX = re.compile(r"@?(1[4-9]\d{8}|2\d{9})(?:\.(\d+)|((?:\d{3}){0,3}))")
# Text that often gets copied along with a time: quotes, brackets, systemctl's "; 2h
# ago", and Go's monotonic clock reading.
SURROUNDING_TEXT = re.compile(
    r"""^(?:since |["'\[])|(?:["'\],]+|; [\w ]+ ago| m=\+[\d.]+)$"""
)

WEEKDAY = r"(?:(?P<weekday>(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*),? )?"
YEAR = r"(?P<year>20\d\d)"  # in "26 Dec 1431", 1431 is more likely a time
MONTH = r"(?P<month>(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*)\.?"
DAY = r"(?P<day>\d\d?)(?:st|nd|rd|th)?"
# 2026-12-26, 20261226, 2026-W52-6
ISO_DATE = r"(?P<iso>\d{4}-\d\d-\d\d|\d{8}|\d{4}-?W\d\d(?:-?\d)?)"
RECENT_DATE = r"(?P<recent>today|yesterday)"
# The format 12/26/2026 is not supported, because 03/04/2026 would be ambiguous.
DATES = (
    ISO_DATE,
    RECENT_DATE,
    rf"{YEAR}[-/](?P<month>\d\d?)[-/]{DAY}",  # 2026/12/26 (Go's log package)
    rf"{MONTH} {DAY}(?:,? {YEAR})?",  # Dec 26 (journalctl)
    rf"{DAY}\.?[ /-]{MONTH}(?:[ /-]{YEAR})?",  # 26 Dec 2026 (kubectl describe)
    r"(?-i:[IWEF])(?P<month>\d\d)(?P<day>\d\d)",  # I1226 (klog)
)
FRACTION = r"(?:[.,:](?P<fraction>\d+))?"
# Matches 14:31, 9:05:07.123, 2:31 pm and 2pm, but not a bare hour.
CLOCK = (
    r"(?P<hour>\d\d?)(?=:| ?[ap]\.?m)"
    rf"(?::(?P<minute>\d\d)(?::(?P<second>\d\d){FRACTION})?)?"
    r"(?: ?(?P<half>[ap])\.?m\b\.?)?"
)
# Matches 14, 1431 and 143105, but not as part of 14-05 or 0900-1000.
SHORT_CLOCK = (
    r"(?:(?<=T)(?!\d\d-)|(?!\d{2,4}-))"
    rf"(?P<hour>\d\d)(?:(?P<minute>\d\d)(?:(?P<second>\d\d){FRACTION})?)?"
)
# +01:00, +0100, +01, UTC+1
OFFSET = (
    r"(?P<offset> ?(?:(?:UTC|GMT) ?|(?=[+-]\d\d))"
    r"(?P<sign>[+-])(?P<hours>\d\d?)(?::?(?P<minutes>\d\d))?)"
)
# Go, Java and JavaScript append the zone name to the offset, as in "+0100 CET".
ZONE_NAME_SUFFIX = (
    r" (?-i:[A-Z]{2,4}T|UTC|MSK)| [+-]\d+|[ \[][a-z]+/[\w/]+\]?| \([a-z ]+\)"
)
ZONE_NAME = r" ?\(?(?!today|yesterday)(?P<zone>[a-z][\w/+-]*)\)?"
ZONE = rf"(?:{OFFSET}(?(minutes)(?:{ZONE_NAME_SUFFIX})?)|{ZONE_NAME})?"
DATE_TIME_SEPARATOR = r"(?:,? (?:at |@ )?|(?P<t>T)|[_:/,-])"
TIME_PATTERNS = (
    *(f"{WEEKDAY}{day}{DATE_TIME_SEPARATOR}{CLOCK}{ZONE}" for day in DATES),
    *(f"{WEEKDAY}{day}(?: {ZONE_NAME})?" for day in DATES),
    f"{ISO_DATE}(?:(?P<t>T)|[ _]|-(?=[0-9]{{4}})){SHORT_CLOCK}{ZONE}",
    f"{RECENT_DATE} {SHORT_CLOCK}{ZONE}",
    f"{CLOCK}{ZONE}",
    *(f"{CLOCK}{ZONE},? (?:on )?{WEEKDAY}{day}" for day in DATES),
    f"{WEEKDAY}{MONTH} {DAY} {CLOCK}{ZONE} {YEAR}",  # date(1)
    f"{WEEKDAY}{MONTH} {DAY} {CLOCK} {YEAR}{ZONE}",  # git log
)

# Text that was probably meant as a time even if it matches no supported format, such as
# 14.31 or 12/26/2026.
LOOKS_LIKE_TIME = re.compile(
    r"^(\d\d?[:.h]\d\d(?![.\d])|\d\d?[./]\d\d?[./]\d{4}|\d{4}-\d\d-\d\d|today|yesterday)"
    r"| \d\d?:\d\d| ago$",
    re.IGNORECASE,
)
# File names such as 2026-12-26.db, 2026-12-26T04:00:00Z_etcd and 20261226.
LOOKS_LIKE_FILE = re.compile(r"\S*(_[a-z]\S*|\.[a-z]{2,}\d?)|[\dTZ]+")

Parts = Mapping[str, str]  # the named groups that a format matched


def read_time(text: str, now: datetime) -> datetime:
    """Parse ``text`` and return the time in UTC.

    A time without a date means its most recent occurrence as of ``now``. Raise
    ``ValueError`` or ``OverflowError`` if the text is not a time, and ``UsageError`` if
    it is ambiguous or contradictory.
    """
    text = SURROUNDING_TEXT.sub("", " ".join(text.split()))
    if AGO.fullmatch(text):
        return now - _parse_duration(text.lower())
    if unix := UNIX.fullmatch(text):
        when = datetime.fromtimestamp(int(unix[1]), UTC)
        return when.replace(microsecond=_microseconds(unix[2] or unix[3]))
    for pattern in TIME_PATTERNS:
        if match := re.fullmatch(pattern, text, re.IGNORECASE):
            parts = {name: part for name, part in match.groupdict().items() if part}
            zone = _parse_zone(parts)
            wall = _wall_time(parts, zone, now)
            _refuse_range(parts, wall)
            return zone.to_utc(wall)
    raise ValueError(text)


def matches_time_format(text: str) -> bool:
    """Return whether ``text`` is a time in a supported format, even if ambiguous."""
    try:
        with tolerate(UsageError):
            read_time(text, datetime.now(UTC))
    except ValueError, OverflowError:
        return False
    return True


def is_time(text: str) -> bool:
    """Return whether ``text`` is meant as a time rather than as a backup name."""
    if LOOKS_LIKE_FILE.fullmatch(text):
        return False
    return bool(LOOKS_LIKE_TIME.search(text)) or matches_time_format(text)


def _parse_duration(text: str) -> timedelta:
    seconds = 0.0
    previous_size = float("inf")
    for number, unit in re.findall(AMOUNT, text):
        size = UNIT_SECONDS[unit[0]]
        if size >= previous_size:  # units must decrease: "2h 3h" is two times
            raise ValueError(text)
        previous_size = size
        seconds += size * float(NUMBER_WORDS.get(number.strip(), number))
    return timedelta(seconds=seconds)


def _microseconds(fraction: str) -> int:
    return int(fraction[:6].ljust(6, "0"))


def _parse_zone(parts: Parts) -> Zone:
    if "sign" in parts:
        minutes = int(parts.get("minutes", 0))
        return zone_by_offset(parts["sign"], int(parts["hours"]), minutes)
    return zone_by_name(parts["zone"]) if "zone" in parts else Zone()


def _wall_time(parts: Parts, zone: Zone, now: datetime) -> datetime:
    """Return the naive wall-clock time in ``zone`` that ``parts`` describes."""
    clock = _parse_clock(parts)
    today = now.astimezone(zone.rules).date()
    day = _parse_date(parts, today)
    if not day:
        is_past = zone.moments(datetime.combine(today, clock))[0] <= now
        day = today if is_past else today - timedelta(days=1)
    if (
        "weekday" in parts
        and _index_by_prefix(parts["weekday"], WEEKDAYS) != day.isoweekday()
    ):
        raise UsageError(
            f"{day} is a {WEEKDAYS[day.weekday()].title()}, not {parts['weekday']!r}",
            hint="correct the date, or omit the day of the week",
        )
    return datetime.combine(day, clock)


def _parse_clock(parts: Parts) -> time:
    hour = int(parts.get("hour", 0))
    if half := parts.get("half"):
        if not 1 <= hour <= 12:
            raise ValueError(hour)
        hour = hour % 12 + (12 if half.lower() == "p" else 0)
    minute = int(parts.get("minute", 0))
    second = int(parts.get("second", 0))
    return time(hour, minute, second, _microseconds(parts.get("fraction", "")))


def _parse_date(parts: Parts, today: date) -> date | None:
    if "iso" in parts:
        return date.fromisoformat(parts["iso"].upper())
    if "recent" in parts:
        return today - timedelta(days=DAYS_AGO[parts["recent"].lower()])
    if "month" not in parts:
        return None
    name = parts["month"]
    month = int(name) if name.isdecimal() else _index_by_prefix(name, MONTHS)
    day = int(parts["day"])
    if "year" in parts:
        return date(int(parts["year"]), month, day)
    latest = today + MAX_FUTURE
    is_in_latest_year = (month, day) <= (latest.month, latest.day)
    return date(latest.year if is_in_latest_year else latest.year - 1, month, day)


def _index_by_prefix(word: str, names: list[str]) -> int:
    """Return the 1-based index of the first of ``names`` that starts with ``word``."""
    return [name.startswith(word.lower()) for name in names].index(True) + 1


def _refuse_range(parts: Parts, wall: datetime) -> None:
    """Raise ``UsageError`` if what looks like a UTC offset may be the end of a range.

    For example, "09:00-10:00" could mean a one-hour period or 09:00 in Hawaii.
    """
    looks_like_time = re.fullmatch(r"-\d\d(:\d\d)?", parts.get("offset", ""))
    # Programs that print an offset also print the seconds or a "T".
    if not looks_like_time or "second" in parts or "t" in parts:
        return
    end = time(int(parts["hours"]), int(parts.get("minutes", 0)))
    is_over_midnight = wall.hour >= 20 and end.hour <= 2
    # During a daylight saving change in the Americas, the hint in ``Zone.to_utc``
    # suggests exactly this format, so it must be accepted.
    zones = Zone(), zone_by_name("America/New_York")
    is_hint = any(len(zone.moments(wall)) > 1 for zone in zones)
    if (wall.time() < end or is_over_midnight) and not is_hint:
        raise UsageError(
            f"{wall:%H:%M}{parts['offset']} could be a time range or a time with a UTC"
            " offset",
            hint=f"write {wall:%H:%M}, or '{wall:%H:%M} UTC{parts['offset']}'",
        )
