"""Which entries a data directory's WAL yields, and how damage is reported."""

import io
from collections.abc import Iterable
from pathlib import Path

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.canary_writes import PREFIX
from etcdops.formats.etcd_files.protobuf import message, read_fields
from etcdops.formats.etcd_files.wal_entries import HEADER, WalEntry
from etcdops.recovery.data_dir import wal_scan
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from tests.support.recordings import wal_files
from tests.support.recordings.wal_files import ZEROS
from tests.unit.recovery.data_dir.synthetic import (
    GAP,
    NOOP,
    PADDING,
    commit,
    compact,
    encode,
    entry,
    put,
    scan,
)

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


def sent_to(member: int) -> bytes:
    return message((4, message((1, b"k"))), (HEADER, message((1, member << 48))))


def indexes(entries: Iterable[WalEntry]) -> list[int]:
    return [entry.index for entry in entries]


def test_scan_records_members_compactions_and_versions(tmp_path: Path) -> None:
    metadata = wal.METADATA, message((1, 0xABCD_8001), (2, 7))
    upgrade = message((1300, message((1, b"3.6.0"))))
    requests = [NOOP, sent_to(2), compact(2), upgrade]
    records = [entry(index, request) for index, request in enumerate(requests, 1)]
    log = read(tmp_path, encode(metadata, *records, commit(3)) + PADDING)
    assert log.beginning == wal.WalBeginning(7, True, True, 0xABCD_8001)
    assert (log.members, log.compactions) == ({0x8001, 2}, [3])
    assert (log.versions, log.committed, log.last) == ({5: "3.6"}, 3, 4)


def test_scan_records_terms_and_membership_changes(tmp_path: Path) -> None:
    """Entries without data change the members, unless they start a term."""
    records = [entry(1), entry(2), entry(3, term=2), entry(4, sent_to(2), term=2)]
    log = read(tmp_path, encode(*records, entry(5, term=4)) + PADDING)
    assert [log.term_at(index) for index in range(7)] == [0, 1, 1, 2, 2, 4, 4]
    assert log.last_member_change == 2


def test_beginning_is_read_from_the_first_file(tmp_path: Path) -> None:
    files = [tmp_path / "0.wal", tmp_path / "1.wal"]
    for index, file in enumerate(files, 1):
        file.write_bytes(encode(entry(index), commit(index)) + PADDING)
    log = ScannedWal.read(files)
    assert (log.beginning.is_empty, log.ranges) == (True, [range(1, 3)])


def test_iteration_stops_at_gaps_unless_all_entries_are_requested(tmp_path: Path):
    log = scan(tmp_path, [NOOP, NOOP, GAP, NOOP, NOOP, NOOP, GAP, NOOP])
    assert (log.first, log.last) == (1, 8)
    reachable = [log.last_reachable_from(index) for index in range(10)]
    assert reachable == [2, 2, 2, 6, 6, 6, 6, 8, 8, 9]
    assert indexes(log.all_entries()) == [1, 2, 4, 5, 6, 8]
    assert [indexes(log.entries_from(n)) for n in (2, 3, 4)] == [[2], [], [4, 5, 6]]
    assert [indexes(log.entries_up_to(n)) for n in (2, 3, 5)] == [[1, 2], [], [4, 5]]
    assert (bool(log.problem_after(7)), log.problem_after(8)) == (True, "")


def test_entry_that_is_logged_twice_is_yielded_once(tmp_path: Path) -> None:
    twice = entry(1), entry(2), commit(2), entry(1), entry(2), entry(3)
    log = read(tmp_path, encode(*twice) + PADDING)
    assert log.ranges == [range(1, 4)]
    assert indexes(log.all_entries()) == indexes(log.entries_from(1)) == [1, 2, 3]


def test_entry_that_is_out_of_order_does_not_fill_a_gap(tmp_path: Path) -> None:
    log = read(tmp_path, encode(entry(1), entry(3), commit(3), entry(2)) + PADDING)
    assert [indexes(log.entries_from(n)) for n in (1, 2, 3)] == [[1], [], [3]]


@pytest.mark.parametrize("readable", [0, 1])
def test_unreadable_file_is_an_error(tmp_path: Path, readable: int) -> None:
    files = scan(tmp_path, [NOOP]).files[:readable]
    with pytest.raises(OpsError, match=r"absent\.wal: cannot be read:"):
        ScannedWal.read([*files, tmp_path / "absent.wal"])


def test_empty_wal_has_no_first_or_last_entry() -> None:
    log = ScannedWal.read([])
    assert (log.first, log.last) == (0, 0)


SNAPSHOT = wal.SNAPSHOT, message((1, 0), (2, 0))


@pytest.mark.parametrize(
    ("term", "after", "is_kept"),
    [
        pytest.param(7, [entry(5, term=7)], True, id="entry of the same term"),
        pytest.param(
            7, [SNAPSHOT, commit(1, term=7)], True, id="state of the same term"
        ),
        pytest.param(7, [entry(7, term=8)], False, id="entry of a new term"),
        pytest.param(7, [commit(1, term=8)], False, id="state of a new term"),
        pytest.param(1, [SNAPSHOT], False, id="unknown term"),
    ],
)
def test_uncommitted_entries_before_a_hole_are_dropped_if_the_term_changes(
    tmp_path: Path, term: int, after, is_kept: bool
) -> None:
    before = [entry(1), commit(1), entry(2), entry(3, term=term)]
    lost = entry(4, term=term)
    content = encode(*before, lost, lost, *after)
    start, end = len(encode(*before)), len(encode(*before, lost))
    log = read(tmp_path, content[:start] + bytes(end - start) + content[end:] + PADDING)
    assert log.last_reachable_from(0) == (3 if is_kept else 1)
    # Unless an entry follows the hole, it may have held the last entries.
    assert bool(log.tail_problem) == (after[-1][0] != wal.ENTRY)
    assert not log.is_torn


@pytest.mark.parametrize(
    ("spare", "padding", "problem"),
    [(0, b"", "is missing"), (8, b"", "truncated"), (0, PADDING, "")],
)
def test_full_last_file_shows_that_the_next_one_is_missing(
    tmp_path: Path, monkeypatch, spare: int, padding: bytes, problem: str
) -> None:
    content = encode(entry(1), commit(1))
    monkeypatch.setattr(wal_scan, "FILE_SIZE", len(content) + spare)
    found = read(tmp_path, content + padding).tail_problem
    assert problem in found and bool(found) == bool(problem)


def test_file_that_is_shorter_than_its_repaired_original_is_truncated(tmp_path: Path):
    original = encode(entry(1), entry(2)) + PADDING
    (tmp_path / f"{0:016x}-{0:016x}.wal.broken").write_bytes(original)
    assert read(tmp_path, encode(entry(1))).tail_problem


WRITE = put(b"a")
CANARY = put(b"a", PREFIX.encode() + b"0" * 16, lease=7)


@pytest.mark.parametrize(
    ("requests", "last_write", "last_real", "from_canary"),
    [
        pytest.param([WRITE, WRITE, compact(2)], 2, 2, [], id="no canary"),
        pytest.param([WRITE, WRITE, CANARY, NOOP, CANARY], 5, 2, [3, 5], id="canary"),
        pytest.param([WRITE, CANARY, WRITE], 3, 3, [], id="write after the canary"),
        pytest.param([WRITE, CANARY, GAP, CANARY], 4, 3, [4], id="gap may be a write"),
    ],
)
def test_scan_finds_the_last_write_and_the_last_that_is_not_the_canarys(
    tmp_path: Path, requests, last_write: int, last_real: int, from_canary: list[int]
) -> None:
    log = scan(tmp_path, requests)
    assert log.last_write == wal.Position(1, last_write)
    assert log.canary_tail.after == wal.Position(1, last_real)
    assert log.canary_tail.entries == from_canary
