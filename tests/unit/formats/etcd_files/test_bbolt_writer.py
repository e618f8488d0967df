"""A written database passes the page check and contains the items written to it."""

from pathlib import Path

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import MAX_CHILDREN, write_database


@pytest.mark.parametrize(
    ("count", "size"),
    [(0, 0), (1, 0), (3, 4056), (3, 4057), (500, 10), (MAX_CHILDREN + 1, 9000)],
)
def test_round_trip(tmp_path: Path, count: int, size: int) -> None:
    items = [(n.to_bytes(8), bytes([n % 256]) * size) for n in range(count)]
    write_database(tmp_path / "db", {b"meta": [(b"a", b"b")], b"key": iter(items)})
    with Database(tmp_path / "db") as db:
        db.check()
        assert db.buckets() == [b"key", b"meta"]
        assert list(db.bucket(b"key")) == items
