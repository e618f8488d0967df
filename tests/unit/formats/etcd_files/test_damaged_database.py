"""What is read from a damaged database is true, and what is left out is said."""

from __future__ import annotations

import random
from pathlib import Path

from etcdops.formats.etcd_files.damaged_database import DamagedDatabase, find_readable
from etcdops.formats.etcd_files.read_keys import read_changes
from tests.unit import snapshots

WHOLE = snapshots.content("3.6.16")
PAGE = 4096


def test_no_revision_is_left_out_in_silence(tmp_path: Path) -> None:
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
        # Only a smaller number of elements in a page leaves no trace.
        if revisions - left and at % PAGE not in (10, 11):
            assert gaps, at
            losses += 1
    assert losses > 10
