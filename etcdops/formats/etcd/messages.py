"""Patterns that match the messages of etcd and its tools.

Each regular expression is defined once, here. tests/lab/status/test_messages.py
provokes the messages from real releases, and `./inv dev.releases` searches new releases
for them.
"""

import json
import re
from enum import IntEnum, auto

# Responses to requests
TIMED_OUT = "context deadline exceeded"
# The request was sent but its outcome is unknown, so the change may or may not have
# been applied.
UNCERTAIN = (
    f"{TIMED_OUT}|request timed out|error reading from server|transport is closing"
)
NO_LEADER = "no leader"
# A member without a quorum times out. One that has not had a quorum since it started
# may not even accept connections.
NO_RESPONSE = f"{UNCERTAIN}|{NO_LEADER}|connection refused"
# The member that received a membership change regards too many peers as inactive.
PEERS_INACTIVE = "unhealthy cluster"
# A membership change was rejected, but may succeed shortly.
IS_NOT_READY = f"{PEERS_INACTIVE}|{NO_LEADER}"
IS_COMPACTED = "has been compacted"
IS_FUTURE_REVISION = "future revision"
IS_NOT_IN_SYNC = "in sync"  # a lagging learner cannot be promoted yet
QUOTA_IS_FULL = "database space exceeded"
REQUEST_IS_TOO_LARGE = "request is too large"
MESSAGE_IS_TOO_LARGE = "message larger than max"
WRONG_PASSWORD = "authentication failed, invalid user ID or password"  # noqa: S105 - not a password
NO_USER = "user name is empty"
USER_NOT_FOUND = "user name not found"
CERTIFICATE_USER_NOT_FOUND = "auth: user not found"
CERTIFICATE_EXPIRED = "certificate has expired"
# The prefix distinguishes this from a file permission error.
PERMISSION_DENIED = "etcdserver: permission denied"

# Fatal errors that mean that the database or the WAL is damaged, or that the two are
# inconsistent.
DAMAGE = (
    "invalid database|database snapshot file|cannot be repaired|crc mismatch|invalid"
    " freelist|already freed|fatal error: fault|file size too small|slice bounds out of"
    " range|Page expected to be|invalid page type|failed to get all reachable"
    r" pages|cannot use none as id|checksum error|proto:\s"
    "|wal: file not found|max entry size limit exceeded|has unexpected type/flags"
    "|lease ID must be 8-byte|invalid revision length"
    # The length is that of bbolt's memory map.
    r"|index out of range \[\d+\] with length 281474976710655"
)
# Other fatal errors
WAL_TRUNCATED = r"tocommit\(\d+\) is out of range"
FORCED_ON_LEARNER = "removed all voters"  # --force-new-cluster on a learner's data
DATA_INCONSISTENT = "data inconsistency with peers"
MEMBER_LOST_ITS_DATA = "has already been bootstrapped"
V2_REQUEST_IN_WAL = "disallowed v2 WAL"
V2_KEYS = "disallowed custom content in v2"
HAS_V2_DATA = f"{V2_REQUEST_IN_WAL}|{V2_KEYS}"
DISK_IS_FULL = "no space left on device"
# These come from the kernel, and are logged by etcd or systemd.
DISK_ERROR = "input/output error|structure needs cleaning"
EXEC_DENIED = "Failed at step EXEC .*: (Operation not permitted|Permission denied)"
INVALID_SETTING = (
    "failed to verify flags|error verifying flags|is shadowed by corresponding"
)
# Also matches a file that etcd is not permitted to read.
FILE_IS_MISSING = (
    r"open /etc/etcd/\S+: (no such file|permission denied)|Failed at step"
    r" (EXEC|USER)|Failed to load environment files|another tool has replaced"
)
DATA_IS_NEWER = "server version is lower than determined"
MEMBER_MISMATCH = "member count is unequal|no match found for existing member"

# Patterns that the scripts in files/ match. Each script contains its own copy.
IN_SCRIPTS = {
    "apply.sh": ("not defined",),
    "backup.sh": ("connection refused",),
    "canary.sh": ("lease not found",),
    "etcd-status.sh": ("address already in use", TIMED_OUT),
    "temporary-etcd.sh": (
        r"state\.commit [0-9]+ is out of range|exceeds the last WAL entry index",
        "address already in use",
    ),
    "test-config.sh": (
        "cannot assign requested address",
        "unrecognized environment variable",
    ),
}


def is_damage(error: str) -> bool:
    """Return whether a fatal etcd error means that the member's data is damaged.

    Restarting the member does not help in that case.
    """
    return re.search(DAMAGE, error) is not None


def is_data_loss(error: str) -> bool:
    """Return whether a fatal etcd error means that part of the data is missing."""
    return re.search(f"{WAL_TRUNCATED}|{MEMBER_LOST_ITS_DATA}", error) is not None


# SYSTEMD_LINE matches systemd's routine messages about a unit. Its other messages can
# explain why a start failed.
SYSTEMD_STARTING = "Starting "
SYSTEMD_STARTED = "Started "
SYSTEMD_LINE = re.compile(
    rf"{SYSTEMD_STARTED}|Stopp(ing|ed) |Failed to start "
    r"|\S+\.service: (?!Failed (at|to) )"
    r"|\S+\.service: .*, ignoring: "
)
# A line with `log-format: console`: time, level, caller, message and optional fields.
CONSOLE_LINE = re.compile(
    r"\S+\t(?P<level>[a-z]+)\t[^\t]+\t(?P<msg>.*?)(?:\t(?P<fields>\{.*\}))?"
)
# Keywords that mark an error in a log line that has no level.
ERROR_KEYWORDS = re.compile("(?i)error|invalid|unknown|denied|panic|not ready")
# The first line that Go prints when a program crashes starts with one of these.
GO_CRASH = ("panic: ", "fatal error: ")
# etcd logs this at every start if other users can read its data directory.
ROUTINE_WARNING = "check file permission"


class Severity(IntEnum):
    """How likely a log line is to explain why etcd exited, in ascending order."""

    TEXT = auto()  # it has no level
    KEYWORD = auto()  # it has no level, but it matches ERROR_KEYWORDS
    ERROR = auto()
    CRASH = auto()
    # Go repeats the message of such a line when it panics, but omits the error field.
    FATAL = auto()


def explain_journal(journal: str) -> str:
    """Return the error that made etcd's last start fail, or '' if there is none.

    systemd may already have started a new attempt that has not logged anything yet. In
    that case, use the previous attempt.
    """
    first, *later = re.split(f"(?m)^{SYSTEMD_STARTING}.*$", journal)
    # A unit that does not wait for etcd to be ready logs only that it has started.
    first = re.split(f"(?m)^(?={SYSTEMD_STARTED})", first)[-1]
    for start in reversed([first, *later]):
        lines = start.splitlines()
        etcd_lines = [line for line in lines if not SYSTEMD_LINE.match(line)]
        if failure := explain_failure("\n".join(etcd_lines)):
            return failure
        if any(line.startswith(SYSTEMD_STARTED) for line in lines):
            break
        if "Control process exited" in start:
            return "a pre-start command in its unit failed"
    return ""


def explain_failure(output: str) -> str:
    """Return the most severe message in etcd's log, to explain a failed start."""
    last_by_severity = dict(filter(None, map(_classify, output.splitlines())))
    return last_by_severity[max(last_by_severity)] if last_by_severity else ""


def _classify(line: str) -> tuple[Severity, str] | None:
    """Return the severity and text of a log line, or None if it explains nothing."""
    text = line.strip()
    if not text or ROUTINE_WARNING in text:
        return None
    try:
        entry = _parse_entry(text)
    except ValueError:
        if text.startswith(GO_CRASH):
            return Severity.CRASH, text
        return Severity.KEYWORD if ERROR_KEYWORDS.search(text) else Severity.TEXT, text
    # Some info messages have a harmless error field, such as for a missing route.
    if not isinstance(entry, dict) or entry.get("level") in {"info", "debug"}:
        return None
    keys = ("msg", "environment-variable", "panic", "error")
    text = ": ".join(str(entry[key]) for key in keys if entry.get(key))
    if entry.get("level") in {"fatal", "panic"}:
        return Severity.FATAL, text
    # etcd logs an invalid flag only as a warning, but with an error field.
    if entry.get("level") == "error" or entry.get("error"):
        return Severity.ERROR, text
    return None


def _parse_entry(line: str) -> object:
    """Parse a line in either of etcd's log formats, or raise ``ValueError``."""
    if not (console := CONSOLE_LINE.fullmatch(line)):
        return json.loads(line)
    fields = json.loads(console["fields"] or "{}")
    return fields | {"level": console["level"], "msg": console["msg"]}
