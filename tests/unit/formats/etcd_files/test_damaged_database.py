"""Reading a damaged database recovers what it can and reports what it skips."""

import random
from itertools import product
from pathlib import Path

import pytest

from etcdops.formats.etcd_files.bbolt import HEADER, Database
from etcdops.formats.etcd_files.bbolt_writer import write_database
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase, find_readable
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_state.keys import encode_revision
from tests.support.recordings import snapshots

WHOLE = snapshots.content("3.6.16")
PAGE = 4096


def test_lost_revisions_are_always_reported_as_gaps(tmp_path: Path) -> None:
    path = snapshots.put(tmp_path / "a.db", WHOLE)
    revisions = {change.changed for change in read_changes(path)}
    assert find_readable(path).gaps == []
    chance = random.Random(0)
    losses = 0
    for _ in range(400):
        data = bytearray(WHOLE)
        at = chance.randrange(2, len(WHOLE) // PAGE) * PAGE + chance.randrange(900)
        data[at] ^= 1 << chance.randrange(8)
        snapshots.put(path, bytes(data))
        left = {change.changed for change in read_changes(path, reader=DamagedDatabase)}
        gaps = find_readable(path).gaps
        # A reduced element count in the page header is the only undetectable damage.
        if revisions - left and at % PAGE not in (10, 11):
            assert gaps, at
            losses += 1
    assert losses > 10


def test_bit_flip_in_a_root_page_header_loses_no_keys(tmp_path: Path) -> None:
    path = snapshots.put(tmp_path / "a.db", WHOLE)
    changes = {*read_changes(path)}
    with Database(path) as db:
        top = db._root_of(b"key")
        assert top
        assert not top.is_leaf
        offsets = db.meta.root * PAGE, top.offset
    for offset, bit in product(offsets, range(8 * HEADER)):
        data = bytearray(WHOLE)
        data[offset + bit // 8] ^= 1 << bit % 8
        snapshots.put(path, bytes(data))
        assert {*read_changes(path, reader=DamagedDatabase)} >= changes, (offset, bit)


def put(key: bytes, revision: int, *, created: int = 0, version: int = 1):
    fields = enumerate([key, created or revision, revision, version, b"value"], 1)
    return encode_revision(revision), message(*fields)


def update(key: bytes, revision: int, version: int = 2):
    return put(key, revision, created=3, version=version)


# The history was compacted at revision 10.
COMPACTED = {
    "an update without its previous version": (
        [put(b"new", 8), update(b"old", 11)],
        [(1, 8)],
    ),
    "only another old key has a previous version": (
        [update(b"other", 8), update(b"old", 11)],
        [(1, 8)],
    ),
    "a later update has its previous version": (
        [put(b"new", 8), update(b"old", 11), update(b"old", 12, version=3)],
        [(1, 8)],
    ),
    "the first record is such an update": ([update(b"old", 11)], [(1, 11)]),
    "a gap follows the update": (
        [put(b"new", 8), update(b"old", 11), put(b"newer", 14)],
        [(1, 8), (11, 14)],
    ),
    "the previous version may be in a gap": (
        [put(b"new", 8), put(b"newer", 11), update(b"old", 14, version=3)],
        [(11, 14)],
    ),
    "the compaction kept the previous version": (
        [update(b"old", 8), update(b"old", 11, version=3)],
        [],
    ),
    "the previous version is the first record": (
        [put(b"old", 3), update(b"old", 11)],
        [],
    ),
    "the compaction removed the previous version": (
        [put(b"new", 8), update(b"old", 10)],
        [],
    ),
    "a first version has no previous one": ([put(b"new", 11, created=3)], []),
    "all older keys were deleted": ([put(b"new", 11), put(b"newer", 12)], []),
}


@pytest.mark.parametrize("mark", [b"finishedCompactRev", b"scheduledCompactRev"])
@pytest.mark.parametrize(("records", "gaps"), COMPACTED.values(), ids=COMPACTED)
def test_lost_oldest_records_are_told_from_a_compaction(
    tmp_path: Path, records, gaps, mark: bytes
) -> None:
    path = tmp_path / "a.db"
    write_database(path, {b"key": records, b"meta": [(mark, encode_revision(10))]})
    assert find_readable(path).gaps == gaps
