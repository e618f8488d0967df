"""New bbolt files."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdops.etcd_files.bbolt import Database
from etcdops.etcd_files.write_snapshot import CHILDREN, write_snapshot

SIZES = st.sampled_from([0, 1, 200, 4055, 4056, 4057, 8151, 8152, 20_000])


@settings(max_examples=40)
@given(st.lists(SIZES, max_size=12))
def test_values_of_any_size_come_back(sizes):
    items = [(number.to_bytes(8), b"x" * size) for number, size in enumerate(sizes)]
    with TemporaryDirectory() as folder:
        write_snapshot(Path(folder, "db"), {b"key": items, b"empty": []})
        with Database(Path(folder, "db")) as db:
            db.check()
            assert list(db.bucket(b"key")) == items
            assert db.buckets() == [b"empty", b"key"]


@pytest.mark.parametrize("leaves", [2, CHILDREN, CHILDREN + 1, 2 * CHILDREN + 1])
def test_no_branch_has_a_single_child(leaves, tmp_path):
    """bbolt panics when it removes keys below such a branch."""
    items = [(number.to_bytes(8), bytes(4000)) for number in range(leaves)]
    write_snapshot(tmp_path / "db", {b"key": items})
    with Database(tmp_path / "db") as db:
        db.check()
        used = bytearray(db.meta.pages)
        pages = [db._tree_page(number, used) for number in range(2, db.meta.pages)]
        assert list(db.bucket(b"key")) == items
    assert min(len(page.children) for page in pages if not page.is_leaf) > 1
