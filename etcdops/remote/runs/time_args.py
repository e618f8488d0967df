"""Parse and display the times passed to ``--at`` and ``--since``.

The accepted formats are defined in ``time_formats``.
"""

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

# Patterns for common errors, and what to write instead.
FORMAT_HINTS = {
    r"\d[./]\d\d?[./]\d": "write the year first: '2026-12-20 14:31'",
    r"(?<![\d:])\d\d?[.h]\d\d(?![\d:])": "write a colon after the hour: 14:31",
    r"\d:\d\d ?(-|to) ?\d\d?:\d\d$": "write one time, not a range",
}
FORMATS = (
    "use a format such as 14:31, '2026-12-20 14:31', '2026-12-20 14:31 UTC', or 10m"
    " for ten minutes ago"
)
# How far in the future a time may be. `status` shows the end of the recovery window
# rounded up, and according to a single host's clock.
ROUNDING = timedelta(seconds=2)


def parse_time(text: str, now: datetime | None, flag: str) -> datetime:
    """Parse ``text``, the value of ``flag``, and return the time in UTC.

    Examples are '14:31' (the most recent 14:31 in local time) and '10m' (ten minutes
    ago). Raise ``UsageError`` if the time is invalid or later than ``now``. Pass None
    for ``now`` if only the local clock is available; since that may be wrong, future
    times are then accepted.
    """
    try:
        parsed = read_time(text, now or datetime.now(UTC))
    except ValueError, OverflowError:
        advice = (
            hint for pattern, hint in FORMAT_HINTS.items() if re.search(pattern, text)
        )
        raise UsageError(
            f"{flag} must be a time, not {text!r}", hint=next(advice, FORMATS)
        ) from None
    if now and parsed > now + ROUNDING:
        raise UsageError(
            f"{flag} is {show(parsed)}, which is in the future: it is {show(now)} now"
        )
    return parsed


def parse_with_host_clocks(
    run: Run, text: str, flag: str, names: Sequence[str] | None = None
) -> datetime:
    """Read the clocks of the hosts ``names`` (default: all), then parse and report."""
    parse_time(text, None, flag)  # reject invalid input before contacting any host
    run.fleet.try_all(_query_clock, names)
    return parse_and_report(run, text, flag)


def parse_and_report(run: Run, text: str, flag: str) -> datetime:
    """Parse ``text`` and print how it was interpreted."""
    when = parse_time(text, run.now(), flag)
    report_parsed_time(run, when, flag)
    return when


def report_parsed_time(run: Run, when: datetime, flag: str) -> None:
    """Print the time that ``flag`` resolved to, in case the user meant another.

    For example, "21:50" refers to yesterday until it is 21:50 today.
    """
    age = max(run.now() - when, timedelta())
    run.ui.line(f"{flag} is {show(when)}, {format_duration(age)} ago")


def _query_clock(host: Host) -> None:
    seconds = facts.parse_time(host.run("date +%s.%N").stdout.strip())
    host.record_clock_offset(seconds - datetime.now(UTC).timestamp())


def show(when: datetime) -> str:
    """Format ``when`` in the local time zone."""
    return f"{when.astimezone():%Y-%m-%d %H:%M:%S %Z}"
