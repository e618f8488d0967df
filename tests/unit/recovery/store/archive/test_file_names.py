"""File names in the WAL archive, and the ranges that they form."""

import hashlib
from dataclasses import replace

import pytest

from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.store.archive.file_names import (
    ArchiveFile,
    WalPosition,
    entry_of,
    furthest,
    hour_of,
    is_stopped,
    mark_of,
    parse_listing,
    ranges_of,
    unfinished_paths,
)
from etcdops.recovery.store.revision_times import RevisionTime
from tests.support.builders.wal_archives import base, file, piece
from tests.support.recordings.snapshots import NOW
from tests.unit.recovery.plan.situations import ARCHIVE, TO_20, ago

NAME = "c1-000000000011-000000000020-20261122T200000Z-r17-5c1f09ab.gz.age"


def test_name_encodes_cluster_entries_time_revision_and_mark():
    parsed = ArchiveFile.parse(NAME, 99)
    assert parsed == ArchiveFile(
        "c1", 11, WalPosition(20, NOW, 17, "5c1f09ab"), "gz.age", 99
    )
    assert parsed.path == f"log/{NAME}"
    assert parsed.end.record == RevisionTime(NOW, 17)


def test_a_listing_is_sorted_and_has_no_foreign_files():
    foreign = [f"{NAME}.part", NAME.replace("1122", "1322"), NAME.replace("-000", "-")]
    names = [*foreign, *(one.name for one in reversed(ARCHIVE))]
    assert parse_listing(dict.fromkeys(names, 100)) == [*ARCHIVE]


def test_mark_is_a_hash_of_the_term_and_the_data():
    digest = hashlib.sha256(b"\0\0\0\0\0\0\0\3put").hexdigest()
    assert mark_of(WalEntry(7, 3, b"put")) == digest[:8]


def test_file_name_matches_only_its_own_entries():
    entries = piece(11, 20).entries
    marked = replace(TO_20, end=replace(TO_20.end, mark=mark_of(entries[-1])))
    assert TO_20.matches(entries) and marked.matches(entries)
    assert file(21, 20, 0).matches([])
    assert not marked.matches([*entries[:-1], WalEntry(20, 2, b"20")])
    for other in (entries[1:], entries[::-1], piece(12, 21).entries):
        assert not TO_20.matches(other)


@pytest.mark.parametrize(("last", "is_idle"), [(20, True), (21, False), (22, False)])
def test_only_a_segment_without_entries_is_idle(last, is_idle):
    assert file(21, last, 0).is_idle is is_idle


def test_only_old_unfinished_files_of_ours_are_found():
    part = f"{TO_20.name}.0a1b2c3d.part"
    names = [NAME, part, f"{NAME}.my.copy", "notes.1.part"]
    assert list(unfinished_paths(names, ago(-1))) == [f"log/{part}"]
    assert list(unfinished_paths(names, TO_20.end.time)) == []


def test_a_stop_file_marks_lost_writes():
    assert is_stopped([*ARCHIVE, file(41, 40, 6, kind="stop", size=0)])
    assert not is_stopped(ARCHIVE)


def test_hour_of_rounds_down():
    assert hour_of(ago(0.01)) == hour_of(ago(1)) == ago(1)


RANGES = {
    "none": ([], []),
    "in any order": (ARCHIVE[::-1], [(11, 40)]),
    "a gap": ([TO_20, file(22, 30, 7)], [(11, 20), (22, 30)]),
    "at the first entry": ([file(1, 0, 9), file(2, 5, 7)], [(1, 0), (2, 5)]),
    "one within another": ([TO_20, file(12, 13, 8), file(21, 22, 7)], [(11, 22)]),
    "an empty file": ([TO_20, file(21, 30, 7, size=0)], [(11, 20)]),
}


@pytest.mark.parametrize(("files", "expected"), RANGES.values(), ids=RANGES)
def test_contiguous_files_form_one_range(files, expected):
    assert [(one.first, one.end.entry) for one in ranges_of(files, [])] == expected


def test_bases_of_a_range_are_the_backups_it_continues_from():
    inside = [base(10, 9), base(10, 8.5), base(40, 6)]
    outside = [base(9, 9), base(41, 6), base(40, 5)]
    unknown = [base(None, 7), base(20, 8, purpose="rescue")]
    (wal,) = ranges_of(ARCHIVE, [*outside, *unknown, *reversed(inside)])
    assert wal.bases == inside
    assert [*map(entry_of, unknown)] == [-1, -1]
    assert [wal.size_until(base(entry, 0)) for entry in (10, 11, 40)] == [0, 100, 300]


def test_furthest_compares_entries_and_falls_back_to_times():
    early, late = WalPosition(5, ago(2), 1), WalPosition(0, ago(1), 1)
    assert furthest([late, early]) == early
    assert furthest([early, replace(late, entry=-1)]).time == late.time


@pytest.mark.parametrize(("hours", "start"), [(9, 9), (8.2, 8.2), (1, 8)])
def test_a_range_starts_with_its_backup_unless_that_is_dated_too_late(hours, start):
    (wal,) = ranges_of([file(11, 10, 8.5), *ARCHIVE], [base(10, hours)])
    assert wal.start.time == ago(start)


def test_idle_cluster_range_starts_at_its_backup():
    (wal,) = ranges_of([file(11, 10, 8)], [base(10, 9)])
    assert wal.start.time == ago(9)
