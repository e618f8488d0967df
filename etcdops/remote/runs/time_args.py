"""Times as people type them for --at and --since, and as they are shown.

time_formats.py has the spellings.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from etcdops.errors import UsageError
from etcdops.output import format_duration
from etcdops.remote.hosts import facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.time_formats import AGO as AGO
from etcdops.remote.runs.time_formats import is_time as is_time
from etcdops.remote.runs.time_formats import read_time
from etcdops.remote.ssh import Host

# What a text has that is no time, and what to write instead
FORMAT_HINTS = {
    r"\d[./]\d\d?[./]\d": "write the year first: '2026-12-20 14:31'",
    r"(?<![\d:])\d\d?[.h]\d\d(?![\d:])": "write a colon after the hour: 14:31",
    r"\d:\d\d ?(-|to) ?\d\d?:\d\d$": "write one time, not a range",
}
FORMATS = (
    "such as 14:31, '2026-12-20 14:31', '2026-12-20 14:31 UTC', or 10m for ten minutes"
    " ago"
)
# status shows the end of the recovery window rounded up, and by the clock of one host.
ROUNDING = timedelta(seconds=2)


def parse_time(text: str, now: datetime | None, flag: str) -> datetime:
    """``text`` as a time in UTC, such as '14:31' (the last time that it was 14:31 here)
    or '10m' (ten minutes ago).

    ``UsageError`` names the ``flag`` that it was given with. ``now`` is None if only
    the clock of this machine is known, which may be wrong. Then a time may be in the
    future.
    """
    try:
        parsed = read_time(text, now or datetime.now(UTC))
    except (ValueError, OverflowError):
        advice = (
            hint for pattern, hint in FORMAT_HINTS.items() if re.search(pattern, text)
        )
        raise UsageError(
            f"{flag} is a time, not {text!r}", hint=next(advice, FORMATS)
        ) from None
    if now and parsed > now + ROUNDING:
        raise UsageError(
            f"{flag} is {show(parsed)}, which is in the future: it is {show(now)} now"
        )
    return parsed


def parse_with_host_clocks(
    run: Run, text: str, flag: str, names: Sequence[str] | None = None
) -> datetime:
    """``parse_and_report`` by the clocks of these hosts, or of all."""
    parse_time(text, None, flag)  # a mistake is said before any host is asked
    run.fleet.try_all(_query_clock, names)
    return parse_and_report(run, text, flag)


def parse_and_report(run: Run, text: str, flag: str) -> datetime:
    """``parse_time``, and say which time that is."""
    when = parse_time(text, run.now(), flag)
    report_parsed_time(run, when, flag)
    return when


def report_parsed_time(run: Run, when: datetime, flag: str) -> None:
    """A user may have meant another time: 21:50 is of yesterday until 21:50 today."""
    age = max(run.now() - when, timedelta())
    run.ui.line(f"{flag} is {show(when)}, {format_duration(age)} ago")


def _query_clock(host: Host) -> None:
    seconds = facts.parse_time(host.run("date +%s.%N").stdout.strip())
    host.record_clock_offset(seconds - datetime.now(UTC).timestamp())


def show(when: datetime) -> str:
    """A time in the zone of this machine."""
    return f"{when.astimezone():%Y-%m-%d %H:%M:%S %Z}"
