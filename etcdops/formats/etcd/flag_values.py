"""The values of etcd's settings: sizes and times with their units, and values that etcd
would refuse."""

from __future__ import annotations

import re
from typing import Any

# etcd reads auto-compaction-retention and auth-token only after it listens on its
# ports, so test-config.sh cannot test these. The rules are those of Go's
# time.ParseDuration, and of parseCompactionRetention (server/embed/etcd.go) and
# NewTokenProvider (server/auth/store.go) in etcd.
RETENTION = "auto-compaction-retention"
# The flags that take a time with its unit. Some have the prefix up to 3.6 only.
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
    """A number that etcd wants in bytes or milliseconds, from what people write: '8GiB'
    for a quota, '500ms' for an election. Other values stay."""
    if name.endswith("-bytes"):
        match = re.fullmatch("(?i)([0-9]+) ?([kmg])i?b?", str(value))
    elif name.startswith(("heartbeat-", "election-")):
        match = re.fullmatch("([0-9]+) ?(ms|s)", str(value))
    else:
        return value
    return int(match[1]) * UNIT_FACTORS[match[2].lower()] if match else value


def invalid_value_hint(name: str, value: object) -> str:
    """What to write instead of ``value`` if etcd would refuse it for the flag ``name``;
    '' if we know nothing wrong."""
    text = str(convert_units(name, value))
    if not text:  # etcd uses its default
        return ""
    if name == "auth-token" and not TOKEN.fullmatch(text):
        return (
            "write simple, or jwt with its options: jwt,sign-method=RS256,pub-key=..."
        )
    if NUMERIC_FLAGS.fullmatch(name) and not NUMBER.fullmatch(text):
        return (
            f"write a whole number, not {text!r}; 8GiB also stands for bytes, and 500ms"
            " for a time"
        )
    # the retention may also be a number of hours, or of revisions
    is_number = name == RETENTION and re.fullmatch(r"\+?[0-9]+", text)
    if (
        DURATION_FLAGS.fullmatch(name)
        and not is_number
        and not DURATION.fullmatch(text)
    ):
        return (
            f"etcd cannot read the time {text!r}: write it with h, m, s or ms, such as"
            " 168h"
        )
    return ""


def duration_from_file(name: str, value: object) -> object:
    """``value`` of etcd's own configuration file as the flag ``name`` takes it: in that
    file, times are nanoseconds."""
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
    """A duration as Go writes it, such as 3.2ms, 871.5µs or 1m1.01s; 0 if ``text`` has
    none."""
    nanoseconds = 0.0
    for number, unit in re.findall(DURATION_PART, text):
        nanoseconds += float(number) * NANOSECONDS[unit]
    return nanoseconds / NANOSECONDS["ms"]
