"""Whether a snapshot is accepted as the state after a given entry of a WAL."""

from pathlib import Path

import pytest

from etcdops.formats.etcd_files.protobuf import message
from etcdops.recovery.data_dir import snapshot_position
from etcdops.recovery.data_dir.snapshot_position import (
    PositionVerdict,
    check_position,
    has_last_put,
)
from etcdops.recovery.replay.etcd_requests import root_request
from tests.unit.recovery.data_dir.synthetic import (
    GAP,
    NOOP,
    compact,
    delete,
    grant,
    history,
    put,
    record,
    scan,
    write_snapshot,
)

pytestmark = pytest.mark.usefixtures("no_system_tmp")

VERIFIED, UNKNOWN, REFUTED = PositionVerdict
A, B, C = put(b"a"), put(b"b"), put(b"c")
AB = history(b"ab")
TOUCH = root_request("put", (1, b"k"), (5, 1))  # keeps the value
LOG_IN = root_request("log in")
UNKNOWN_STEP = root_request("txn", (2, message((9, b"?"))))

# Each case has the requests up to the snapshot's entry, the requests after it, the
# snapshot's records, and the verdict.
CASES = {
    "last put": ([A, B], [C], AB, VERIFIED),
    "other value": ([A, C], [], AB, REFUTED),
    "other key": ([A, put(b"b", b"k2")], [], AB, REFUTED),
    "put that keeps the value": ([TOUCH], [], history(b"a"), VERIFIED),
    "last put comes later": ([A], [B], AB, REFUTED),
    "no puts to compare": ([NOOP], [C], AB, UNKNOWN),
    "last put precedes a gap": ([A, B, GAP, NOOP], [], AB, UNKNOWN),
    "later put": ([A, B, C], [], AB, REFUTED),
    "later deletion": ([A, B, NOOP, delete(), LOG_IN], [], AB, REFUTED),
    "later write without effect": ([A, B, delete(b"absent")], [], AB, VERIFIED),
    "write before a lease change": ([A, B, C, grant(7)], [], AB, VERIFIED),
    "write after a lease change": ([A, B, grant(7), C], [], AB, REFUTED),
    "unsupported write": ([A, B, UNKNOWN_STEP], [], AB, VERIFIED),
    "ends with a deletion": ([A, B, delete(), C], [], [*AB, record(4, None)], VERIFIED),
    "only the last put repeats": ([B, A, B], [], history(b"bab"), VERIFIED),
    "every put repeats": ([A, B], [A, B], AB, UNKNOWN),
    "unique put comes later": ([B], [A, B], AB, UNKNOWN),
    "unique put is absent": ([B], [B], AB, UNKNOWN),
    "only an earlier put is absent": ([B], [], AB, VERIFIED),
    "empty snapshot": ([A, compact(1)], [], [], REFUTED),
}


@pytest.mark.parametrize(
    ("before", "after", "records", "verdict"), CASES.values(), ids=CASES
)
def test_position_is_judged_by_the_last_put(
    tmp_path: Path, before, after, records, verdict
) -> None:
    wal = scan(tmp_path, [*before, *after])
    snapshot = write_snapshot(tmp_path / "db", records)
    assert check_position(wal, len(before), snapshot, tmp_path) is verdict


@pytest.mark.parametrize(
    ("before", "after", "verdict"),
    [
        pytest.param([NOOP, C, compact(3)], [], VERIFIED, id="same compaction"),
        pytest.param([A, B, compact(2)], [], REFUTED, id="other compaction"),
        pytest.param([C, root_request("lease revoke", (1, 3))], [], REFUTED, id="none"),
        pytest.param([A, B, compact(3), C], [], REFUTED, id="later put"),
        pytest.param([A, B], [compact(3)], VERIFIED, id="index was not saved"),
        pytest.param([A, B], [C, compact(3)], REFUTED, id="after the next put"),
    ],
)
def test_compacted_snapshot_is_judged_by_its_compaction(
    tmp_path: Path, before, after, verdict
) -> None:
    wal = scan(tmp_path, [*before, *after])
    snapshot = write_snapshot(tmp_path / "db", AB[1:], compacted=3)
    assert check_position(wal, len(before), snapshot, tmp_path) is verdict


def test_search_is_limited_to_the_last_puts_and_requests(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(snapshot_position, "LAST_PUTS", 1)
    monkeypatch.setattr(snapshot_position, "MAX_BUFFERED_REQUESTS", 1)
    snapshot = write_snapshot(tmp_path / "db", AB)
    assert check_position(scan(tmp_path, [A, B, B]), 2, snapshot, tmp_path) is UNKNOWN
    wal = scan(tmp_path, [A, B, C, delete(b"absent")])
    assert check_position(wal, 4, snapshot, tmp_path) is VERIFIED


@pytest.mark.parametrize(
    ("requests", "expected"),
    [([C, A, NOOP], True), ([A, C], False), ([NOOP], False), ([put(b"")], False)],
)
def test_only_the_last_put_of_the_wal_is_searched_for(
    tmp_path: Path, requests, expected
) -> None:
    snapshot = write_snapshot(tmp_path / "db", [*AB, record(4, None)])
    wal = scan(tmp_path, [*requests, B])
    assert has_last_put(snapshot, wal, len(requests)) is expected
