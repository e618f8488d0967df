"""How a replay's result is compared with a member's database or a second result."""

from pathlib import Path
from typing import Any

import pytest

from etcdops.formats.etcd_files.protobuf import message
from etcdops.recovery.data_dir.comparison import (
    RecordComparison,
    compare,
    have_same_state,
)
from etcdops.recovery.replay.etcd_replayer import SavedData
from tests.unit.recovery.data_dir.synthetic import history, record, write_snapshot

A, B, C = history(b"abc")


def saved(path: Path, records=(A, B), release="3.6.16", **contents: Any) -> SavedData:
    return SavedData(path, write_snapshot(path, records, **contents).info, 1, release)


# The expected values are the fields of RecordComparison, in order.
@pytest.mark.parametrize(
    ("result", "compacted", "database", "expected"),
    [
        pytest.param([A, B], 0, [A, B], (2, 3, 0, 0, 3), id="identical"),
        pytest.param([A, B, C], 0, history(b"axy"), (1, 2, 2, 3, 4), id="diverged"),
        pytest.param([], 0, [A], (0, 0, 0, 0, 2), id="result is empty"),
        pytest.param([A], 0, [A, B], (1, 2, 0, 0, 3), id="database is newer"),
        pytest.param([A, B, C], 0, [C], (1, 4, 0, 0, 4), id="database is compacted"),
        pytest.param([C], 3, [A, B, C], (1, 4, 0, 0, 4), id="result is compacted"),
        pytest.param([C], 2, [A, B, C], (1, 4, 1, 3, 4), id="missing record"),
        pytest.param([A], 4, [A, B, C], (1, 2, 0, 0, 4), id="last are compacted"),
        pytest.param(
            [A, C], 3, [record(2, b"x"), C], (1, 4, 1, 2, 4), id="old value differs"
        ),
        pytest.param(
            [A, B, C],
            0,
            [record(2, bytes(512)), record(3, b"x"), C],
            (1, 4, 1, 3, 4),
            id="zeroed record is ignored",
        ),
    ],
)
def test_records_are_compared_where_both_histories_overlap(
    tmp_path: Path, result, compacted, database, expected
) -> None:
    new = saved(tmp_path / "result", result, compacted=compacted)
    old = write_snapshot(tmp_path / "db", database)
    assert compare(new, old.path) == RecordComparison(*expected)


def test_missing_or_unreadable_database_is_no_evidence(tmp_path: Path) -> None:
    result = saved(tmp_path / "result")
    garbage = tmp_path / "db"
    garbage.write_bytes(b"garbage" * 10)
    assert compare(result, None) == compare(result, garbage) == RecordComparison()


@pytest.mark.parametrize(
    ("equal", "different", "expected"),
    [(0, 0, False), (2, 2, False), (2, 3, True), (99, 10, False), (99, 11, True)],
)
def test_only_a_few_differences_are_blamed_on_damage(equal, different, expected):
    assert RecordComparison(equal, different=different).contradicts is expected


def user(password: bytes = b"hash", role: bytes = b"app") -> dict[str, Any]:
    return {"authUsers": [(b"u", message((1, b"u"), (2, password), (3, role)))]}


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        pytest.param(user(), user(), True, id="identical"),
        pytest.param({}, {"records": history(b"ax")}, False, id="value"),
        pytest.param({}, {"records": [A, B, C]}, False, id="revision"),
        pytest.param({}, {"compacted": 2}, False, id="compaction"),
        pytest.param({}, {"leases": [7]}, False, id="lease"),
        pytest.param(
            {}, {"alarm": [(message((1, 1), (2, 1)), b"")]}, False, id="alarm"
        ),
        pytest.param(user(), user(role=b"root"), False, id="role"),
        pytest.param(user(), user(b"other"), False, id="password"),
        pytest.param(user(), user(b"other") | {"release": "3.4.23"}, True, id="salt"),
    ],
)
def test_results_agree_only_if_their_entire_state_matches(
    tmp_path: Path, first, second, expected
) -> None:
    results = saved(tmp_path / "first", **first), saved(tmp_path / "second", **second)
    assert have_same_state(*results) is expected
