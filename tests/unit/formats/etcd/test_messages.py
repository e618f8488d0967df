"""Extracting a failure reason and a hint from etcd's log output."""

import json

import pytest

from etcdops.formats.etcd.messages import (
    explain_failure,
    explain_journal,
    is_damage,
)
from etcdops.formats.etcd.why_down import Fault, ServiceFacts, find_cause
from tests.support.fake_journal import service_with_journal


def log(level: str, msg: str, **more: str) -> str:
    return json.dumps(
        {
            "level": level,
            "ts": "2026-08-20T12:00:00.000Z",
            "caller": "etcdmain/etcd.go:1",
            "msg": msg,
            **more,
        }
    )


NAME = 'couldn\'t find local name "etcd09" in the initial cluster configuration'
BUSY = "listen tcp 192.0.2.11:2380: bind: address already in use"

# Shortened final log lines of real releases. 3.4 writes some lines that are not JSON,
# and 3.5 and later log an invalid flag as a warning.
EXPLAINED = {
    "nothing said": ("", ""),
    "fatal": (
        "\n".join(
            (
                log("info", "closing etcd server"),
                log("warn", "failed to start etcd", error=NAME),
                log(
                    "fatal", "discovery failed", error=NAME, stacktrace="main.main\n\tx"
                ),
            )
        ),
        f"discovery failed: {NAME}",
    ),
    "error before the fatal one": (
        log("error", "creating listener failed", error=BUSY)
        + "\n"
        + log("fatal", "discovery failed", error=BUSY),
        f"discovery failed: {BUSY}",
    ),
    "panic": (
        log("panic", "tocommit(40) is out of range"),
        "tocommit(40) is out of range",
    ),
    "wrong value of a setting": (
        "\n".join(
            (
                log("info", "Running: "),
                log(
                    "warn",
                    "failed to verify flags",
                    error='invalid value "abc" for ETCD_HEARTBEAT_INTERVAL: parse error',
                ),
            )
        ),
        (
            'failed to verify flags: invalid value "abc" for ETCD_HEARTBEAT_INTERVAL:'
            " parse error"
        ),
    ),
    "wrong value of a setting, 3.4": (
        (
            "2026-08-20 12:00:00.1 I | pkg/flags: recognized and used environment"
            " variable ETCD_NAME=etcd01\n2026-08-20 12:00:00.2 E | etcdmain: error"
            ' verifying flags, invalid value "abc" for ETCD_PRE_VOTE\n'
        ),
        (
            "2026-08-20 12:00:00.2 E | etcdmain: error verifying flags, invalid value"
            ' "abc" for ETCD_PRE_VOTE'
        ),
    ),
    "cannot reach its peers": (
        log("warn", "prober failed", error="dial tcp: connection refused"),
        "prober failed: dial tcp: connection refused",
    ),
    "a setting that stands twice": (
        log(
            "fatal",
            "conflicting environment variable is shadowed by corresponding flag",
            **{"environment-variable": "ETCD_NAME"},
        ),
        (
            "conflicting environment variable is shadowed by corresponding flag:"
            " ETCD_NAME"
        ),
    ),
    "panic of a job": (
        log(
            "panic",
            "execute job failed",
            panic="detected disallowed v2 WAL for stage --v2-deprecation=write-only",
        ),
        (
            "execute job failed: detected disallowed v2 WAL for stage"
            " --v2-deprecation=write-only"
        ),
    ),
    "only informative": (log("info", "ready to serve client requests"), ""),
    "an error that is no reason": (
        log("info", "failed to detect default host", error="no default route"),
        "",
    ),
    "the last of what is no JSON": ("first\n  last  \n", "last"),
    "what tells something, of what is no JSON": (
        "exec format error\ngoodbye\n",
        "exec format error",
    ),
    "JSON that is no object": ('3\n"x"\n[1]\nfailed\n', "failed"),
}


@pytest.mark.parametrize(("output", "reason"), EXPLAINED.values(), ids=EXPLAINED.keys())
def test_failure_reason_is_extracted_from_the_log(output: str, reason: str) -> None:
    assert explain_failure(output) == reason


def as_console(line: str) -> str:
    """Convert a line of ``log`` to what `log-format: console` prints."""
    if not line.startswith('{"level"'):
        return line
    fields = json.loads(line)
    stack = fields.pop("stacktrace", "")
    columns = [fields.pop(key) for key in ("ts", "level", "caller", "msg")]
    if fields:
        columns.append(json.dumps(fields))
    return "\t".join(columns) + f"\n{stack}"


@pytest.mark.parametrize(("output", "reason"), EXPLAINED.values(), ids=EXPLAINED.keys())
def test_console_format_gives_the_same_reason(output: str, reason: str) -> None:
    assert explain_failure("\n".join(map(as_console, output.splitlines()))) == reason


@pytest.mark.linux
def test_lost_database_is_damage_in_console_format(tmp_path) -> None:
    """The next attempt has begun, and its routine lines must not displace the error."""
    what = "failed to recover v3 backend from snapshot"
    journal = (
        "Starting etcd.service...",
        log("panic", what, error="failed to find database snapshot file"),
        f"panic: {what}",
        "Starting etcd.service...",
        *[log("info", "recognized and used environment variable")] * 70,
    )
    service = service_with_journal(tmp_path, "\n".join(map(as_console, journal)))
    assert is_damage(service.failure)


def test_older_error_is_not_blamed_for_a_pre_start_failure() -> None:
    journal = (
        "Starting etcd.service...",
        "Started etcd.service",
        log("error", "stopped serving", error="use of closed network connection"),
        "Starting etcd.service...",
        "etcd.service: Control process exited, code=exited, status=1/FAILURE",
    )
    assert "a pre-start command" in explain_journal("\n".join(journal))


WAYS: dict[str, tuple[str, Fault, str]] = {
    "a part of the log is lost": (
        (
            "tocommit(81) is out of range [lastIndex(3)]. Was the raft log corrupted,"
            " truncated, or lost?"
        ),
        Fault.DAMAGED,
        "",
    ),
    "damaged database": (
        "failed to open database: invalid database",
        Fault.DAMAGED,
        "",
    ),
    "other members in config.yaml": (
        "PeerURLs: no match found for existing member (8e9e05c52164694d, [x])",
        Fault.UNCLEAR,
        "the members in config.yaml differ from the cluster's; to list the cluster's"
        " members: `inv members`",
    ),
    "wiped": (
        "member 8e9e05c52164694d has already been bootstrapped",
        Fault.DAMAGED,
        "",
    ),
    "other data": (
        "checkInitialHashKV failed: etcd02 found data inconsistency with peers",
        Fault.UNCLEAR,
        "inv check-data",
    ),
    "data of the API v2": (
        (
            "execute job failed: detected disallowed v2 WAL for stage"
            " --v2-deprecation=write-only"
        ),
        Fault.UNCLEAR,
        "write a Raft snapshot and retry: `inv upgrade",
    ),
    "full disk": (
        "failed to commit tx: write db: no space left on device",
        Fault.STOPPED,
        "check the inodes too",
    ),
    "older release": (
        "invalid downgrade; server version is lower than determined cluster version",
        Fault.UNCLEAR,
        "set cluster.version back to that",
    ),
    "other members": (
        "error validating peerURLs: member count is unequal",
        Fault.UNCLEAR,
        "inv members",
    ),
    "a wrong setting": (
        "failed to verify flags: --election-timeout[10ms] should be",
        Fault.MISCONFIGURED,
        "cluster.settings in config.yaml",
    ),
    "a certificate is gone": (
        "open /etc/etcd/ssl/peer.pem: no such file or directory",
        Fault.MISCONFIGURED,
        "",
    ),
    "a panic that we do not know": (
        "panic: no such thing",
        Fault.FAILING,
        "correct that error",
    ),
    "anything else": (
        "listen tcp 192.0.2.1:2380: bind: address already in use",
        Fault.FAILING,
        "correct that error",
    ),
}


@pytest.mark.parametrize(("why", "fault", "words"), WAYS.values(), ids=WAYS.keys())
def test_hint_matches_the_failure(why: str, fault: Fault, words: str) -> None:
    cause = find_cause(ServiceFacts(failure=why))
    assert cause.fault is fault
    assert words in cause.fix
    assert bool(words) == bool(cause.fix)


@pytest.mark.parametrize(
    ("why", "damaged"),
    [
        ("failed to open database: invalid database", True),
        (
            (
                "failed to recover v3 backend from snapshot: failed to find database"
                " snapshot file (snap: snapshot file doesn't exist)"
            ),
            True,
        ),
        ("panic: cannot use none as id", True),  # the start of the WAL is missing
        ("fatal error: fault", True),  # the database is truncated
        (
            (
                "panic: assertion failed: Page expected to be: 3, but self identifies"
                " as 131789229705902562"
            ),
            True,
        ),
        ("failed to open WAL: walpb: crc mismatch", True),
        (
            (
                "failed to open database: open"
                " /var/lib/etcd/default.etcd/member/snap/db: permission denied"
            ),
            False,
        ),
        ('invalid value "9" for ETCD_X: parse error: value out of range', False),
        ("write wal: no space left on device", False),
        ("failed to open database: checksum error", True),
        ("discovery failed: proto: Record: illegal tag 0 (wire type 7)", True),
        # Since 3.7, the message sometimes contains a no-break space.
        ("discovery failed: proto:\xa0cannot parse invalid wire-format data", True),
        ("panic: assertion failed: page 92: has unexpected type/flags: 77", True),
        ("C | etcdmain: wal: max entry size limit exceeded", True),
        ("index out of range [562949953441792] with length 281474976710655", True),
        ("panic: runtime error: index out of range [3] with length 3", False),
        ("panic: lease ID must be 8-byte", True),
        ("panic: invalid revision length: 8", True),
        # The WAL is readable; only its end is missing.
        ("tocommit(81) is out of range [lastIndex(3)]", False),
    ],
)
def test_damage_is_distinguished_from_other_failures(why: str, damaged: bool) -> None:
    assert is_damage(why) is damaged
