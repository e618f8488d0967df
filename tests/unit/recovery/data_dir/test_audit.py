"""Which contradictions between a database and its WAL are found."""

from pathlib import Path

import pytest

from etcdops.formats.etcd_files.protobuf import message
from etcdops.recovery.data_dir.audit import audit, format_sample_keys
from etcdops.recovery.replay.etcd_requests import root_request
from tests.unit.recovery.data_dir.synthetic import (
    NOOP,
    grant,
    history,
    put,
    record,
    scan,
    write_snapshot,
)

REVOKE = root_request("lease revoke", (1, 7))
ADD_ROLE = root_request("role add", (1, b"app"))
ADD_USER = root_request("user add", (1, b"u"))
BAD_PASSWORD = root_request("user password", (1, b"u"), (3, b"?"))
ROLE = {"authRoles": [(b"app", message((1, b"app")))]}
USER = {"authUsers": [(b"u", message((1, b"u")))]}
ROOT = {"authUsers": [(b"root", message((1, b"root"), (3, b"root")))]}
AUTH = {"auth": [(b"authEnabled", b"\1"), (b"authRevision", (5).to_bytes(8))]}
ALARM = {"alarm": [(message((1, 1), (2, 1)), b"")]}
LEASED = record(2, b"a", lease=7)

# Each case has the requests, the database's contents, and the expected mismatch: a word
# that identifies its subject, and whether it is certain.
CASES = {
    "current": ([put(b"a"), put(b"b")], {"records": history(b"ab")}, None),
    "stale key": ([put(b"a"), put(b"b")], {"records": history(b"a")}, ("1 key", True)),
    "put may be rejected": ([put(b"a", lease=7)], {"leases": [7]}, ("1 key", False)),
    "one of two is certain": (
        [put(b"a", lease=7), put(b"a", b"other")],
        {"leases": [7]},
        ("2 keys", True),
    ),
    "put with unknown lease": ([put(b"a", lease=7)], {}, None),
    "put during alarm": ([put(b"a")], ALARM, None),
    "granted lease": ([grant(7)], {"leases": [7]}, None),
    "revoked lease": ([grant(7), REVOKE], {}, None),
    "missing lease": ([grant(7)], {}, ("1 lease", False)),
    "leftover lease": ([REVOKE], {"leases": [7]}, ("1 lease", False)),
    "attached lease": ([NOOP], {"records": [LEASED], "leases": [7]}, None),
    "dangling lease": ([NOOP], {"records": [LEASED]}, ("1 lease", False)),
    "two dangling leases": (
        [NOOP],
        {"records": [LEASED, record(3, b"a", b"other", 8)]},
        ("2 leases", False),
    ),
    "detached lease": ([NOOP], {"records": [LEASED, record(3, None)]}, None),
    "current users": ([NOOP, ADD_ROLE, ADD_USER], ROLE | USER | AUTH, None),
    "missing role": ([ADD_ROLE], {}, ("roles", False)),
    "missing user": ([ADD_USER], {}, ("users", False)),
    "missing role with auth": ([ADD_ROLE], AUTH, ("roles", False)),
    "auth was toggled": ([root_request("auth enable"), ADD_ROLE], ROOT | ROLE, None),
    "missing after a toggle": (
        [root_request("auth enable"), message((1200, message((1, b"app"))))],
        ROOT,
        ("roles", False),
    ),
    "unsupported change": ([BAD_PASSWORD], USER, None),
}


@pytest.mark.parametrize(
    ("requests", "contents", "expected"), CASES.values(), ids=CASES
)
def test_audit_reports_what_the_database_is_missing(
    tmp_path: Path, requests, contents, expected
) -> None:
    after_the_result = [put(b"later"), root_request("role add", (1, b"later"))]
    wal = scan(tmp_path, [*requests, *after_the_result])
    result = write_snapshot(tmp_path / "db", **contents)
    found = list(audit(result.path, wal, len(requests)))
    assert len(found) == bool(expected)
    for mismatch in found:
        subject, is_certain = expected
        assert f" {subject} " in mismatch.text
        assert mismatch.is_certain is is_certain


@pytest.mark.parametrize(("number", "text"), [(3, "a, b, c"), (4, "a, b, c, ...")])
def test_at_most_three_sample_keys_are_shown(number: int, text: str) -> None:
    assert format_sample_keys([b"a", b"b", b"c", b"d"][:number]) == text
