"""Which entries a data directory's WAL yields, and how damage is reported."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from tests.unit import wal_files
from tests.unit.wal_files import ZEROS

LOG = wal_files.log("clients-3.6") + ZEROS
FIRST, *_, LAST = (entry.index for entry in wal_files.read("clients-3.6"))
MIDDLE = (FIRST + LAST) // 2
# The offset at which each entry ends.
ENDS = {
    read_fields(content)[0][3]: end
    for kind, content, _, end in wal.records(io.BytesIO(LOG))
    if kind == wal.ENTRY
}


def read(directory: Path, content: bytes) -> ScannedWal:
    file = directory / f"{0:016x}-{0:016x}.wal"
    file.write_bytes(content)
    return ScannedWal.read([file])


def with_other_byte(entry: int) -> bytes:
    at = ENDS[entry] - 12
    return LOG[:at] + bytes([LOG[at] ^ 1]) + LOG[at + 1 :]


def test_intact_wal_yields_all_entries(tmp_path: Path) -> None:
    log = read(tmp_path, LOG)
    assert [entry.index for entry in log.entries_from(MIDDLE)] == [
        *range(MIDDLE, LAST + 1)
    ]
    assert (log.problem_after(LAST), log.is_torn) == ("", False)
    assert "the database had already reached" in log.problem_after(LAST + 1)


def test_damage_stops_only_a_replay_that_starts_before_it(tmp_path: Path) -> None:
    log = read(tmp_path, with_other_byte(MIDDLE))
    end = log.last_reachable_from(FIRST - 1)
    assert [entry.index for entry in log.entries_from(FIRST)] == [
        *range(FIRST, end + 1)
    ]
    assert end < MIDDLE
    assert f"so entries {MIDDLE + 1} to {LAST} cannot be replayed" in log.problem_after(
        end
    )
    assert (log.last_reachable_from(MIDDLE), log.problem_after(LAST)) == (LAST, "")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (
            LOG[: ENDS[MIDDLE]] + bytes(512) + b"garbage" + ZEROS,
            "0.wal, is damaged",
        ),
        (LOG[: ENDS[MIDDLE] + 20], "appears to be truncated"),
        (ZEROS, "0.wal, is damaged"),
    ],
    ids=["garbage", "cut", "only zeros"],
)
def test_damaged_end_is_reported(tmp_path: Path, content: bytes, said: str) -> None:
    log = read(tmp_path, content)
    assert log.last < LAST
    assert said in log.problem_after(log.last)


def test_torn_record_at_the_end_is_not_damage(tmp_path: Path) -> None:
    log = read(tmp_path, LOG[: ENDS[MIDDLE] - 20] + ZEROS)
    assert (log.last, log.is_torn, log.problem_after(log.last)) == (
        MIDDLE - 1,
        True,
        "",
    )


@pytest.mark.parametrize("filler", [0, 0xFF])
@pytest.mark.parametrize("start", [0, ENDS[MIDDLE], ENDS[MIDDLE] + 20])
def test_entries_after_a_damaged_region_are_read(
    tmp_path: Path, start: int, filler: int
) -> None:
    end = start + 512
    log = read(tmp_path, LOG[:start] + bytes([filler]) * 512 + LOG[end:])
    first = log.ranges[-1].start
    # The records that overlap the region are lost, and so is the next one.
    assert first <= min(index for index in ENDS if ENDS[index] > end) + 2
    expected = [
        entry for entry in wal_files.read("clients-3.6") if entry.index >= first
    ]
    assert list(log.entries_from(first)) == expected
    assert log.problem_after(LAST) == ""
    assert "damage found in 0000" in str(log)
    if start:
        assert log.last_reachable_from(FIRST - 1) in (MIDDLE - 1, MIDDLE)
        assert f"{first} to {LAST} cannot be replayed" in log.problem_after(MIDDLE)


@pytest.mark.parametrize(
    ("original", "is_loss"),
    [
        (LOG[: ENDS[MIDDLE] + 20] + ZEROS, False),
        (LOG[: ENDS[MIDDLE] + 20], True),
        (LOG[: ENDS[MIDDLE] + 20] + bytes(492) + LOG[ENDS[MIDDLE] + 512 :], True),
    ],
    ids=["torn record", "truncated file", "hole"],
)
def test_etcd_repair_is_a_loss_only_if_more_than_a_torn_record_is_cut(
    tmp_path: Path, original: bytes, is_loss: bool
) -> None:
    (tmp_path / f"{0:016x}-{0:016x}.wal.broken").write_bytes(original)
    log = read(tmp_path, LOG[: ENDS[MIDDLE]])
    assert bool(log.problem_after(log.last)) == is_loss


@pytest.mark.parametrize("is_torn", [False, True])
def test_the_uncommitted_tail_of_a_torn_earlier_file_is_dropped(
    tmp_path: Path, is_torn: bool
) -> None:
    """The lost records may have replaced those entries."""
    first, second = (tmp_path / f"{n:016x}-{0:016x}.wal" for n in range(2))
    first.write_bytes(LOG[: ENDS[MIDDLE] + 12 * is_torn] + ZEROS)
    second.write_bytes(ZEROS)
    committed = ScannedWal.read([first]).committed
    assert committed < MIDDLE
    log = ScannedWal.read([first, second])
    assert log.last_reachable_from(FIRST - 1) == (committed if is_torn else MIDDLE)


def test_missing_wal_is_reported() -> None:
    assert ScannedWal.read([]).problem_after(7) == "the data directory has no WAL"
