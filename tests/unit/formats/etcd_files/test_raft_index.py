"""Raising the Raft index of restored data.

tests/lab/applications/test_applications.py starts a real etcd on such data.
"""

import io

from etcdops.formats.etcd_files import raft_index, wal
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message
from tests.support.recordings import snapshots

INDEX = 1_798_296_111_604_084


def test_wal_ends_at_the_raised_index():
    log = b""
    checksum = 0
    for kind, content in (
        (wal.SNAPSHOT, message((1, 3), (2, 1))),
        (wal.STATE, message((1, 1), (2, 77), (3, 3))),
    ):
        checksum = crc32c(checksum, content)
        log += wal.encode_record(kind, content, checksum)
    end, records = raft_index.wal_records_for_index(log + bytes(4096), INDEX)
    raised = wal.read(io.BytesIO(log[:end] + records))
    assert end == len(log) and not raised.is_damaged
    assert (raised.position, raised.vote) == (wal.Position(1, INDEX, INDEX), 77)


def test_value_offset_allows_overwriting_in_place(tmp_path):
    path = snapshots.put(tmp_path / "db", snapshots.content("3.6.16"))
    with Database(path) as db, path.open("r+b") as file:
        before = dict(db.bucket(b"meta"))
        file.seek(db.value_offset(b"meta", b"consistent_index"))
        file.write(INDEX.to_bytes(8))
    with Database(path) as db:
        assert dict(db.bucket(b"meta")) == before | {
            b"consistent_index": INDEX.to_bytes(8)
        }
