"""The last change of each key, from a WAL and whatever records are readable."""

import pytest

from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.formats.etcd_state.keys import MvccRecord, encode_revision
from etcdops.recovery.data_dir.last_changes import DatabaseContext, find_last_changes
from etcdops.recovery.replay.etcd_requests import root_request

LARGE = b"large " * 200
DAMAGED = LARGE[:700] + b"x" * 500
CERTAIN, ASSUMED = True, False


def put(value: bytes, key: bytes = b"k", lease: int = 0) -> bytes:
    return root_request("put", (1, key), (2, value), (3, lease))


def delete(key: bytes = b"k", end: bytes = b"") -> bytes:
    return root_request("delete", (1, key), (2, end))


def if_unchanged(revision: int, value: bytes | None) -> bytes:
    condition = message((2, 2), (3, b"k"), (6, revision))
    write = (2, message((1, b"k"), (2, value))) if value else (3, message((1, b"k")))
    return root_request("txn", (1, condition), (2, message(write)))


def record(revision: int, value: bytes, lease: int = 0, key: bytes = b"k"):
    stored = MvccRecord(
        key=key, created=2, changed=revision, version=1, value=value, lease=lease
    )
    return encode_revision(revision), stored.SerializeToString()


GRANT = root_request("lease grant", (1, 60), (2, 7))
REVOKE = root_request("lease revoke", (1, 7))
ALARM = root_request("alarm", (1, 1), (2, 1), (3, 1))
GAP = None

# Each case has the records, the requests, and the expected change to `k` (its value and
# certainty).
CASES = {
    "current": ([record(5, b"b")], [put(b"a"), put(b"b")], None),
    "outdated": ([record(5, b"a")], [put(b"a"), put(b"b")], (b"b", CERTAIN)),
    "missing": ([], [put(b"a")], (b"a", CERTAIN)),
    "resurrected": ([record(5, b"a")], [delete()], (None, CERTAIN)),
    "in a deleted range": ([record(5, b"a")], [delete(b"a", b"z")], (None, CERTAIN)),
    "outside a deleted range": ([record(5, b"a")], [delete(b"a", b"k")], None),
    "written after a deletion": ([record(5, b"a")], [delete(), put(b"a")], None),
    "lost update": ([record(5, b"a")], [if_unchanged(5, b"b")], (b"b", CERTAIN)),
    "conflict with the record": ([record(5, b"a")], [if_unchanged(4, b"b")], None),
    "failed creation": ([record(5, b"a")], [if_unchanged(0, b"b")], None),
    "lost creation": ([], [if_unchanged(0, b"a")], (b"a", CERTAIN)),
    "update of a lost record": ([], [if_unchanged(9, b"a")], (b"a", ASSUMED)),
    "the first of two competing updates wins": (
        [],
        [if_unchanged(9, b"a"), if_unchanged(9, b"b")],
        (b"a", ASSUMED),
    ),
    "failed deletion": (
        [],
        [if_unchanged(9, b"a"), if_unchanged(9, None)],
        (b"a", ASSUMED),
    ),
    "revoked lease": ([record(5, b"a", lease=7)], [REVOKE], (None, ASSUMED)),
    "moved off a revoked lease": (
        [record(5, b"a", lease=7)],
        [put(b"a"), REVOKE],
        (b"a", CERTAIN),
    ),
    "put with a live lease": ([], [GRANT, put(b"a", lease=7)], (b"a", CERTAIN)),
    "put with a revoked lease": ([], [GRANT, REVOKE, put(b"a", lease=7)], None),
    "put with an unknown lease": ([], [put(b"a", lease=8)], None),
    "put during an alarm": ([record(5, b"a")], [ALARM, put(b"b")], None),
    "damaged value": ([record(5, DAMAGED)], [if_unchanged(4, LARGE)], (LARGE, ASSUMED)),
    "record from a gap": ([record(5, b"b")], [put(b"a"), GAP, GRANT], None),
    "write after a gap": ([record(5, b"a")], [GRANT, GAP, put(b"b")], (b"b", CERTAIN)),
}


@pytest.mark.parametrize("name", CASES)
def test_last_change_is_derived_from_records_and_requests(name: str) -> None:
    records, requests, expected = CASES[name]
    entries = [
        WalEntry(index, 1, data) for index, data in enumerate(requests, 1) if data
    ]
    found = find_last_changes(
        records, lambda: iter(entries), DatabaseContext(leases=set())
    )
    if not expected:
        assert found.keys == {}
        return
    value, is_certain = expected
    change = found.keys[b"k"]
    assert (change.value and change.value.digest) == (value and hash(value))
    assert change.is_certain == is_certain
    assert not value or value in requests[change.entry - 1]


@pytest.mark.parametrize(
    ("has_alarm", "requests", "is_applied"),
    [
        (False, [put(b"b")], True),
        (True, [put(b"b")], False),  # the alarm is older than the WAL
        (True, [put(b"b"), ALARM], True),
        (True, [ALARM, put(b"b")], False),
    ],
)
def test_alarm_in_the_database_rejects_only_later_puts(
    has_alarm: bool, requests: list[bytes], is_applied: bool
) -> None:
    entries = [WalEntry(index, 1, data) for index, data in enumerate(requests, 1)]
    context = DatabaseContext(has_alarm=has_alarm)
    found = find_last_changes([record(5, b"a")], lambda: iter(entries), context)
    assert (b"k" in found.keys) == is_applied


@pytest.mark.parametrize("ends_early", [False, True])
def test_a_record_from_after_the_end_of_the_wal_is_kept(ends_early: bool) -> None:
    entries = [WalEntry(1, 1, put(b"old"))]
    found = find_last_changes(
        [record(9, b"new")],
        lambda: iter(entries),
        DatabaseContext(),
        ends_early=ends_early,
    )
    assert bool(found.keys) != ends_early
