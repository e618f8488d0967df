"""Reading a damaged database recovers what it can and reports what it skips."""

from __future__ import annotations

import random
from itertools import product
from pathlib import Path

from etcdops.formats.etcd_files.bbolt import HEADER, Database
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase, find_readable
from etcdops.formats.etcd_files.read_keys import read_changes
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
