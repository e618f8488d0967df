"""Convert the units of etcd settings, and detect values that etcd would reject."""

import re
from typing import Any

# etcd parses auto-compaction-retention and auth-token only after it has opened its
# ports, so test-config.sh cannot validate them. The rules here follow Go's
# time.ParseDuration, and etcd's parseCompactionRetention (server/embed/etcd.go) and
# NewTokenProvider (server/auth/store.go).
RETENTION = "auto-compaction-retention"
# Flags that take a duration with a unit. Some have the "experimental-" prefix up to
# 3.6.
DURATION_FLAGS = re.compile(
    r"(experimental-)?(auto-compaction-retention|backend-batch-interval|compact-hash-check-time"
    r"|compaction-sleep-interval|corrupt-check-time|downgrade-check-time|grpc-keepalive-(interval|min-time|timeout)"
    r"|raft-(read|write)-timeout|warning-(apply|unary-request)-duration|watch-progress-notify-interval)"
)
NUMERIC_FLAGS = re.compile(
    r"max-.*|.*-((mega)?bytes|cost|count|entries|limit|ttl|validity)|heartbeat-.*|election-.*"
)
NUMBER = re.compile("(?i)[+-]?(0x[0-9a-f_]+|(0[ob])?[0-9_]+)")
NANOSECONDS = {
    "ns": 1,
    "µs": 1_000,
    "μs": 1_000,
    "us": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
DURATION_PART = rf"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(NANOSECONDS)})"
DURATION = re.compile(f"[-+]?(0|({DURATION_PART})+)")
TOKEN = re.compile(
    r"simple(,.*)?|jwt(,[a-z-]+=[^,=]*)*,sign-method=([RHEP]S(256|384|512)|EdDSA)(,[a-z-]+=[^,=]*)*"
)
UNIT_FACTORS = {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "ms": 1, "s": 1000}


def convert_units(name: str, value: Any) -> Any:
    """Convert a value such as '8GiB' or '500ms' to bytes or milliseconds.

    This applies only to flags that expect a plain number in one of those units. Any
    other value is returned unchanged.
    """
    if name.endswith("-bytes"):
        match = re.fullmatch("(?i)([0-9]+) ?([kmg])i?b?", str(value))
    elif name.startswith(("heartbeat-", "election-")):
        match = re.fullmatch("([0-9]+) ?(ms|s)", str(value))
    else:
        return value
    return int(match[1]) * UNIT_FACTORS[match[2].lower()] if match else value


def invalid_value_hint(name: str, value: object) -> str:
    """Return a hint if etcd is known to reject ``value`` for this flag, or ''."""
    text = str(convert_units(name, value))
    if not text:  # etcd uses its default
        return ""
    if name == "auth-token" and not TOKEN.fullmatch(text):
        return "use simple, or jwt with its options: jwt,sign-method=RS256,pub-key=..."
    if NUMERIC_FLAGS.fullmatch(name) and not NUMBER.fullmatch(text):
        return (
            f"use an integer, not {text!r}; settings in bytes also accept 8GiB, and"
            " those in milliseconds 500ms"
        )
    # The retention can also be a plain number of hours or revisions.
    is_number = name == RETENTION and re.fullmatch(r"\+?[0-9]+", text)
    if (
        DURATION_FLAGS.fullmatch(name)
        and not is_number
        and not DURATION.fullmatch(text)
    ):
        return (
            f"etcd cannot parse the duration {text!r}: use the unit h, m, s or ms, as"
            " in 168h"
        )
    return ""


def duration_from_file(name: str, value: object) -> object:
    """Convert a duration from etcd's configuration file to the syntax of its flag.

    The file gives durations as integer nanoseconds. Other values are returned
    unchanged.
    """
    if (
        name == RETENTION
        or not DURATION_FLAGS.fullmatch(name)
        or not isinstance(value, int)
    ):
        return value
    unit = next(
        unit for unit, size in reversed(NANOSECONDS.items()) if value % size == 0
    )
    return f"{value // NANOSECONDS[unit]}{unit}"


def milliseconds(text: str) -> float:
    """Convert a Go duration such as 871.5µs or 1m1.01s to milliseconds; 0 if absent."""
    nanoseconds = 0.0
    for number, unit in re.findall(DURATION_PART, text):
        nanoseconds += float(number) * NANOSECONDS[unit]
    return nanoseconds / NANOSECONDS["ms"]
