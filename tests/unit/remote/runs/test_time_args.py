"""Tests that a time argument is either interpreted correctly or rejected."""

import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from etcdops.errors import UsageError
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.time_args import (
    is_time,
    parse_time,
    parse_with_host_clocks,
    show,
)
from tests.support.fakes.fleet import PresetFleet

NOW = datetime(2026, 12, 20, 13, 45, tzinfo=UTC)  # a Sunday, 14:45 in Berlin


@pytest.fixture(autouse=True)
def laptop_in(monkeypatch):
    """A function that sets the local time zone, which is initially Europe/Berlin."""

    def move(zone):
        monkeypatch.setenv("TZ", zone)
        time.tzset()

    move("Europe/Berlin")
    yield move
    monkeypatch.undo()
    time.tzset()


def read(text, now=NOW):
    return f"{parse_time(text, now, '--at'):%Y-%m-%d %H:%M:%S}"


TIMES = {
    "14:31": "2026-12-20 13:31:00",
    "9:05": "2026-12-20 08:05:00",
    "14:31:07": "2026-12-20 13:31:07",
    "14:50": "2026-12-19 13:50:00",  # still in the future today
    "13:31Z": "2026-12-20 13:31:00",
    "14:31+02:00": "2026-12-20 12:31:00",
    "13:31 UTC": "2026-12-20 13:31:00",
    "08:31 America/New_York": "2026-12-20 13:31:00",
    "2026-12-20 14:31": "2026-12-20 13:31:00",
    "2026-07-20 14:31": "2026-07-20 12:31:00",  # daylight saving time
    "2026-12-20T14:31": "2026-12-20 13:31:00",
    "2026-12-20 13:31Z": "2026-12-20 13:31:00",
    "2026-12-20 14:31 +0100": "2026-12-20 13:31:00",
    "2026-12-20 13:31 UTC": "2026-12-20 13:31:00",
    "2026-07-20 14:31:00 CEST": "2026-07-20 12:31:00",  # as etcdops prints times
    "2026-12-20 14:31:00 CET": "2026-12-20 13:31:00",
    "2026-10-25 02:30 CET": "2026-10-25 01:30:00",
    "20261220T133102Z": "2026-12-20 13:31:02",  # as in the name of a backup
    "10m": "2026-12-20 13:35:00",
    "10 min": "2026-12-20 13:35:00",
    "90s": "2026-12-20 13:43:30",
    "2h": "2026-12-20 11:45:00",
    "1d": "2026-12-19 13:45:00",
    "yesterday 9:31": "2026-12-19 08:31:00",
    "9:05:07": "2026-12-20 08:05:07",
    "9:05+01:00": "2026-12-20 08:05:00",
    "today": "2026-12-19 23:00:00",
    "Yesterday 14": "2026-12-19 13:00:00",
    "2:31 pm yesterday": "2026-12-19 13:31:00",
    "14:31 yesterday": "2026-12-19 13:31:00",
    "2026-12-20 UTC": "2026-12-20 00:00:00",
    "12:05 am": "2026-12-19 23:05:00",
    "12pm": "2026-12-20 11:00:00",
    "Dec  6 14:31:05": "2026-12-06 13:31:05",
    "Jul 20 14:31:05": "2026-07-20 12:31:05",
    "Feb 3": "2026-02-02 23:00:00",
    "03:30:00-05:00": "2026-12-20 08:30:00",
    "03:30-0500": "2026-12-20 08:30:00",
    "03:30 -05:00": "2026-12-20 08:30:00",
    "03:30 UTC-05:00": "2026-12-20 08:30:00",
    "2026-12-20T03:30-05:00": "2026-12-20 08:30:00",
    "2026-10-25 02:30 CEST": "2026-10-25 00:30:00",
    "1h30m": "2026-12-20 12:15:00",
    "1.5h": "2026-12-20 12:15:00",
    "1 hour and 30 minutes ago": "2026-12-20 12:15:00",
    "1 day 2h ago": "2026-12-19 11:45:00",
    "10 Mins ago": "2026-12-20 13:35:00",
    "an hour ago": "2026-12-20 12:45:00",
    "half an hour ago": "2026-12-20 13:15:00",
    "-10min": "2026-12-20 13:35:00",
    "now-1h": "2026-12-20 12:45:00",
    "now": "2026-12-20 13:45:00",
    "1w": "2026-12-13 13:45:00",
}


@pytest.mark.parametrize(("text", "expected"), TIMES.items())
def test_supported_time_formats_are_parsed(text, expected):
    assert read(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "Dec 20 14:31:05",  # journalctl
        "2026-12-20T14:31:05+0100",  # journalctl -o short-iso
        "Sun 2026-12-20 14:31:05 CET",  # systemctl
        "since Sun 2026-12-20 14:31:05 CET; 13min ago",
        "Sun, 20 Dec 2026 14:31:05 +0100",  # kubectl describe
        "2026-12-20T13:31:05.123456789Z",  # kubectl logs --timestamps
        "2026-12-20 14:31:05.5 +0100 CET m=+0.01",  # Go
        '"2026-12-20T08:31:05.123-0500",',  # etcd
        "2026-12-20 14:31:05.123456",  # etcd 3.4
        "2026-12-20 13:31:05.123 UTC",  # PostgreSQL
        "2026-12-20 14:31:05.123+01",
        "2026-12-20 14:31:05,123",  # Patroni
        "I1220 14:31:05.123456",  # klog
        "2026/12/20 14:31:05",
        "[20/Dec/2026:14:31:05 +0100]",  # nginx
        "Sun Dec 20 02:31:05 PM CET 2026",  # date
        "Sun 20 Dec 2026 01:31:05 PM UTC",
        "Sun Dec 20 14:31:05 2026 +0100",  # git
        "Sun Dec 20 2026 14:31:05 GMT+0100 (Central European Standard Time)",
        "Dec 20, 2026 @ 14:31:05.123",  # Kibana
        "December 20th at 2:31:05\N{NARROW NO-BREAK SPACE}p.m.",
        "2026-12-20_14:31:05",
        "2026-12-20 143105",
        "2026-12-20-143105",
        "2026-W51-7T14:31:05",
        "13:31:05 utc",
        "13:31:05 (UTC)",
        "14:31:05 UTC+1",
        "19:01:05 GMT+5:30",
        "05:31:05 PST",
        "1797773465",
        "@1797773465.5",
        "1797773465123",
        "1797773465123456789",
    ],
)
def test_timestamps_pasted_from_other_tools_are_parsed(text):
    assert read(text) == "2026-12-20 13:31:05"


@pytest.mark.parametrize(
    ("text", "why"),
    {
        "today 14.31": "write a colon",
        "2026-12-20 14.31": "write a colon",
        "14h31": "write a colon",
        "14:31.5": "such as",
        "10:00-10:30": "not a range",
        "yesterday 0900-1000": "such as",
        "09:00-10:00": "could be a time range",
        "yesterday 9:00-10": "could be a time range",
        "2026-12-19 23:00-01:00": "could be a time range",
        "09:00-10:00 CET": "could be a time range",
        "14:31-15:00": "not a range",
        "10:00 - 10:30": "not a range",
        "2026-12-19T14-05": "such as",
        "2026-12-19-20": "such as",
        "2026-12-20 +01:00": "such as",
        "14:31 -10 min": "such as",
        "03/04/2026": "the year first",
        "20.12.2026 14:31": "the year first",
        "20 Dec 1431": "must be a time, not",
        "14:31 pm": "such as",
        "yesterday 2": "such as",
        "Dec 19 14": "such as",
        "Sat 2026-12-20 14:31": "is a Sunday, not 'Sat'",
        "Dec 20 15:31:05": "in the future",  # not a year ago
        "Jan 2 10:00": "in the future",
        "14:31 CEST": "CEST is not in effect",
        "2026-03-29 02:30 CET": "CET is not in effect",
        "08:31 CST": "several time zones",
        "1M": "such as",
        "1 month ago": "such as",
        "500ms": "such as",
        "2h 3h": "such as",
        "+1h": "such as",
        "am": "such as",
        "4711": "such as",
        "1000000123": "such as",  # a revision after a restore
    }.items(),
)
def test_ambiguous_or_invalid_time_is_rejected(text, why):
    with pytest.raises(UsageError) as refused:
        read(text)
    assert why in f"{refused.value.message}; {refused.value.hint}"


@pytest.mark.parametrize(
    ("zone", "now", "text", "expected"),
    [
        ("America/Los_Angeles", "12-26 04:00", "today 03:30 UTC", "2026-12-26 03:30"),
        (
            "America/Los_Angeles",
            "12-26 04:00",
            "yesterday 23:30 UTC",
            "2026-12-25 23:30",
        ),
        ("America/New_York", "07-26 19:00", "14:31 CEST", "2026-07-26 12:31"),
        ("America/Phoenix", "07-26 19:00", "10:31 MST", "2026-07-26 17:31"),
        ("Asia/Shanghai", "07-26 19:00", "14:31 CST", "2026-07-26 06:31"),
        ("Europe/Berlin", "10-24 23:00", "02:30", "2026-10-24 00:30"),
        ("UTC", "01-01 00:10", "Dec 31 23:59:00", "2025-12-31 23:59"),
    ],
)
def test_time_is_parsed_correctly_in_other_local_zones(
    laptop_in, zone, now, text, expected
):
    laptop_in(zone)
    assert read(text, datetime.fromisoformat(f"2026-{now}Z")) == f"{expected}:00"


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "America/New_York"])
@pytest.mark.parametrize("text", ["10:31 EST", "14:31 CET"])
def test_standard_time_abbreviation_is_rejected_in_july(laptop_in, zone, text):
    laptop_in(zone)
    with pytest.raises(UsageError, match="is not in effect"):
        read(text, NOW.replace(month=7))


@pytest.mark.parametrize(
    ("zone", "typed", "ways"),
    [
        (
            "America/New_York",
            "2026-11-01 01:30",
            ["2026-11-01 01:30-04:00", "2026-11-01 01:30-05:00"],
        ),
        (
            "Europe/Berlin",
            "2026-11-01 01:30 America/New_York",
            ["2026-11-01 01:30-04:00", "2026-11-01 01:30-05:00"],
        ),
    ],
)
def test_hint_for_a_repeated_hour_offers_both_times(zone, typed, ways, monkeypatch):
    """Each suggestion must be in the time zone that the operator meant."""
    monkeypatch.setenv("TZ", zone)
    time.tzset()
    with pytest.raises(UsageError) as refused:
        parse_time(typed, None, "--at")
    assert refused.value.hint.split("'")[1::2] == ways
    assert [f"{parse_time(way, None, '--at'):%H:%M}" for way in ways] == [
        "05:30",
        "06:30",
    ]


ZONES = [
    *("UTC", "Europe/Berlin", "Europe/Dublin", "America/New_York", "America/Chicago"),
    *("America/Sao_Paulo", "Asia/Kathmandu", "Asia/Shanghai", "Australia/Sydney"),
]
LAYOUTS = [
    f"{day}{clock}"
    for day in (
        "%F ",
        "%FT",
        "%Y/%m/%d ",
        "%b %e ",
        "%a %F ",
        "%a, %d %b %Y ",
        "E%m%d ",
    )
    for clock in ("%T", "%T.000", "%-H:%M:%S", "%-I:%M:%S %p")
]
seconds = st.integers(1_600_000_000, 2_000_000_000)


def test_a_time_that_a_program_wrote_is_never_misread(laptop_in):
    """This holds for any combination of host and local time zones."""
    unclear = "because the clocks changed", "several time zones are called"

    @seed(60)
    @settings(max_examples=500)
    @given(
        seconds,
        st.sampled_from(ZONES),
        st.sampled_from(ZONES),
        st.sampled_from(LAYOUTS),
        st.sampled_from(["", "%z", " %z", " %Z", " %z %Z", " UTC%z", " PLACE"]),
        st.integers(0, 300),
    )
    def check(second, laptop, host, layout, suffix, days):
        laptop_in(laptop)
        place = host if suffix else laptop
        when = datetime.fromtimestamp(second, ZoneInfo(place))
        text = when.strftime(layout + suffix.replace("PLACE", place))
        now = when.astimezone(UTC) + timedelta(days=days)
        assert parse_time(show(when), now, "--at").timestamp() == second
        try:
            taken = parse_time(text, now, "--at").timestamp()
        except UsageError as error:
            is_ambiguous = any(text in error.message for text in unclear)
            taken = second if is_ambiguous else error
        # In both Chicago and Shanghai, CST means the local time zone.
        is_namesake = suffix == " %Z" and laptop != host and text.endswith(" CST")
        assert taken == second or is_namesake, text

    check()


@seed(60)
@settings(max_examples=500)
@given(
    st.lists(
        st.sampled_from(
            [
                *[
                    "0",
                    "1",
                    "9",
                    "12",
                    "14",
                    "31",
                    "60",
                    "2026",
                    "9999",
                    "0001-01-01",
                    "9999-12-31",
                    "2026-12-19",
                    "14:31",
                ],
                *[
                    "today",
                    "Dec",
                    "Sat",
                    "pm",
                    "UTC",
                    "CET",
                    "Europe",
                    "ago",
                    "h",
                    "m",
                    "T",
                    "Z",
                ],
                *" :.-+/,@\0",
            ]
        ),
        max_size=8,
    ).map("".join)
)
def test_any_text_is_a_time_in_the_past_or_refused(text):
    with suppress(UsageError):
        assert parse_time(text, NOW, "--at") <= NOW


@pytest.mark.parametrize(
    ("word", "expected"),
    {
        "14.31": True,
        "Dec 26 04:49:05": True,
        "12/26/2026": True,
        "2pm": True,
        "1h30m": True,
        "2026-12-26": True,
        "14:31 America/New_York": True,
        "3 months ago": True,
        "2026-12-26.db": False,
        "2026-12-26T04:00:00Z_etcd": False,
        "20261226": False,
        "prod-20261220T133102Z": False,
        "etcd01": False,
        "10.20.0.11": False,
        "may": False,
    }.items(),
)
def test_is_time_distinguishes_times_from_other_restore_sources(word, expected):
    assert is_time(word) is expected


def test_interpreted_time_is_reported_on_stderr(monkeypatch, capsys):
    run = Run(Path("config.yaml"), _fleet=PresetFleet({}))
    monkeypatch.setattr(run, "now", lambda: NOW)
    parse_with_host_clocks(run, "14:50", "--since")
    said = capsys.readouterr()
    assert said.err.strip() == "--since is 2026-12-19 14:50:00 CET, 23 h ago"
    assert not said.out


def test_a_time_that_status_has_rounded_up_is_not_in_the_future():
    assert parse_time(NOW.isoformat(), NOW - timedelta(seconds=0.9), "--at") == NOW
    with pytest.raises(UsageError, match="in the future"):
        parse_time(NOW.isoformat(), NOW - timedelta(seconds=3), "--at")
