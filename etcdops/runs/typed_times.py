"""Times as people type them for --at and --since, and as they are shown."""

from __future__ import annotations

import re
import time as system_time
from collections.abc import Sequence
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from etcdops.errors import UsageError
from etcdops.hosts import facts
from etcdops.output import format_duration
from etcdops.runs.run import Run
from etcdops.ssh import Host

UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}
# such as '10m' or '2 hours ago'
AGO = re.compile(r"(\d{1,6}) ?(s|seconds?|m|min|minutes?|h|hours?|d|days?)( ago)?")
DAYS = {"today": 0, "yesterday": 1}  # how many days ago
FORMATS = (
    "14:31, '2026-12-20 14:31', '2026-12-20 14:31 UTC', or 10m for ten minutes ago"
)


def is_time(text: str) -> bool:
    """Whether somebody means a time with this, and not the name of a backup."""
    begins = re.match(r"\d?\d:\d\d|\d{4}-\d\d-\d\d|today|yesterday", text)
    return bool(begins or AGO.fullmatch(text))


def parse_time(text: str, now: datetime | None, flag: str) -> datetime:
    """``text`` as a time in UTC, such as '14:31' (the last time that it was 14:31 here)
    or '10m' (ten minutes ago).

    ``UsageError`` names the ``flag`` that it was given with. ``now`` is None if only
    the clock of this machine is known, which may be wrong. Then a time may be in the
    future.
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


def parse_by_hosts(
    run: Run, text: str, flag: str, names: Sequence[str] | None = None
) -> datetime:
    """``take_time`` by the clocks of these hosts, or of all."""
    parse_time(text, None, flag)  # a mistake is said before any host is asked
    run.fleet.try_all(_ask_for_time, names)
    return take_time(run, text, flag)


def take_time(run: Run, text: str, flag: str) -> datetime:
    """``parse_time``, and say which time that is: 21:50 means yesterday until it is
    21:50 today."""
    now = run.now()
    when = parse_time(text, now, flag)
    run.ui.line(f"{flag} is {show(when)}, {format_duration(now - when)} ago")
    return when


def _ask_for_time(host: Host) -> None:
    seconds = facts.parse_time(host.run("date +%s.%N").stdout.strip())
    host.record_time(seconds - datetime.now(UTC).timestamp())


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


def show(when: datetime) -> str:
    """A time in the zone of this machine."""
    return f"{when.astimezone():%Y-%m-%d %H:%M:%S %Z}"
