"""The current keys of a member, without their history.

The keys are stored in an SQLite file to keep memory use bounded. Each row holds an
"element" of etcd's `key` bucket, byte for byte: the revision key followed by the
record. Rows are in the same order as in the bucket.
"""

import sqlite3
import struct
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import chain, takewhile
from operator import itemgetter
from pathlib import Path

from etcdops.formats.etcd.key_format import KeyValue, range_end
from etcdops.formats.etcd_files.schema import Message, field, protobuf_message
from etcdops.formats.etcd_state.hashkv import IncrementalHashKV

# The file is deleted after the run, so it does not need to survive a crash.
SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA secure_delete = OFF;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA cache_size = -16000; -- KiB
CREATE TABLE keys (key BLOB NOT NULL UNIQUE, lease BLOB, element BLOB);
CREATE INDEX by_lease ON keys (lease, key) WHERE lease != 0;
"""
REVISION_KEY = struct.Struct(">QcQ")
RECORD = slice(REVISION_KEY.size, None)  # the record's part of an element
PUT = "INSERT OR REPLACE INTO keys VALUES (?, ?, ?)"
ROWS_PER_INSERT = 100  # twice as fast as one statement per row
PUT_ROWS = PUT + ", (?, ?, ?)" * (ROWS_PER_INSERT - 1)
# The size of the write buffer. SQLite is faster with batches of rows, and a key that is
# overwritten repeatedly is inserted only once per batch.
MAX_PENDING_BYTES = 1 << 20
OVERHEAD = 200  # bytes per buffered key, in addition to its name and value
HASH_SLOTS = 1 << 22  # one byte of memory each
OPEN_RANGE_END = b"\0"  # a range end that means "all following keys"

Row = tuple[bytearray, bytes | int, bytearray]


@protobuf_message
class MvccRecord(Message):
    """etcd's mvccpb.KeyValue. The record of a deletion contains only the key."""

    key: bytes = field(1)
    created: int = field(2)
    changed: int = field(3)
    version: int = field(4)
    value: bytes = field(5)
    lease: int = field(6)


def encode_revision(revision: int, number: int = 0) -> bytes:
    """Return the bucket key for change ``number`` of a revision, counting from 0."""
    return REVISION_KEY.pack(revision, b"_", number)


def _lease_column(lease: int) -> bytes | int:
    """Encode a lease ID as bytes, because SQLite's signed integers are too small."""
    return lease and lease.to_bytes(8)


class Keys:
    """A set of keys that is stored in the new file ``path``.

    Ranges work as in etcd's requests: they include ``key`` and exclude ``end``. An
    empty ``end`` selects only ``key``.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection = sqlite3.connect(path)
        self._connection.executescript(SCHEMA)
        # Reusing one cursor is faster than creating one for each lookup.
        self._lookup_cursor = self._connection.cursor()
        self.history = IncrementalHashKV()
        # `snapshot restore --bump-revision` writes a revision without a key.
        self._bump: list[bytes] = []
        self._pending: dict[bytes, Row] = {}
        self._pending_size = 0
        # Marks the hash of every key seen so far, so that most lookups of new keys need
        # no query.
        self._hashes = bytearray(HASH_SLOTS)

    @property
    def _db(self) -> sqlite3.Connection:
        """The database connection, after flushing any buffered keys."""
        if self._pending:
            self._flush_pending()
        return self._connection

    def _add(self, key: bytes, lease: int, element: bytes) -> None:
        self._hashes[hash(key) % HASH_SLOTS] = 1
        self._pending.pop(key, None)  # keep the keys in order of their last change
        # sqlite3 looks up an adapter for every bytes object and None, so bytearray and
        # 0 are twice as fast.
        column = lease and _lease_column(lease)
        self._pending[key] = bytearray(key), column, bytearray(element)
        self._pending_size += len(element) + OVERHEAD
        if self._pending_size > MAX_PENDING_BYTES:
            self._flush_pending()

    def _flush_pending(self) -> None:
        rows = list(self._pending.values())
        rest = len(rows) % ROWS_PER_INSERT
        self._connection.executemany(PUT, rows[:rest])
        for first in range(rest, len(rows), ROWS_PER_INSERT):
            self._connection.execute(
                PUT_ROWS, [*chain(*rows[first : first + ROWS_PER_INSERT])]
            )
        self._pending.clear()
        self._pending_size = 0

    def close(self) -> None:
        """Close the database and delete its file."""
        self._connection.close()
        self._path.unlink(missing_ok=True)

    def load(self, elements: Iterable[tuple[bytes, bytes]]) -> None:
        """Replay the elements of a snapshot's `key` bucket, keeping only live keys."""
        for revision_key, record in elements:
            element = revision_key + record
            self.history.add(int.from_bytes(revision_key[:8]), element)
            if record:
                stored = MvccRecord.FromString(record)
                self._add(stored.key, stored.lease, element if stored.version else b"")
            else:
                self._bump = [element]
        self._db.execute("DELETE FROM keys WHERE length(element) = 0")

    def elements(self) -> Iterator[bytes]:
        """Return the elements of the `key` bucket as a compaction would leave them."""
        rows = self._db.execute("SELECT element FROM keys ORDER BY rowid")
        return map(itemgetter(0), rows)

    def hash(self, compacted: int) -> int:
        """Return the HashKV that etcd reports after compacting to ``compacted``."""
        end = encode_revision(compacted + 1)
        elements = merge(self.elements(), self._bump)
        older = takewhile(lambda element: element < end, elements)
        return self.history.after(older, compacted)

    def get(self, key: bytes) -> MvccRecord | None:
        if not self._hashes[hash(key) % HASH_SLOTS]:
            return None
        row = self._pending.get(key)
        if not row:
            query = "SELECT element FROM keys WHERE key = ?"
            row = self._lookup_cursor.execute(query, (bytearray(key),)).fetchone()
        return MvccRecord.FromString(row[-1][RECORD]) if row else None

    def in_range(self, key: bytes, end: bytes) -> Iterator[MvccRecord]:
        for element in self._select("element", key, end):
            yield MvccRecord.FromString(element[RECORD])

    def with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        for record in self.in_range(prefix, range_end(prefix)):
            yield KeyValue(
                record.key, record.value, record.changed, record.lease, record.version
            )

    def names_in_range(self, key: bytes, end: bytes) -> list[bytes]:
        return list(self._select("key", key, end))

    def _select(self, column: str, key: bytes, end: bytes) -> Iterator[bytes]:
        limits = {b"": "key = :key", OPEN_RANGE_END: "key >= :key"}
        limit = limits.get(end, "key >= :key AND key < :end")
        query = f"SELECT {column} FROM keys WHERE {limit} ORDER BY key"  # noqa: S608
        return (row[0] for row in self._db.execute(query, {"key": key, "end": end}))

    def names_with_lease(self, lease: int) -> list[bytes]:
        query = "SELECT key FROM keys WHERE lease != 0 AND lease = ? ORDER BY key"
        return [key for (key,) in self._db.execute(query, (_lease_column(lease),))]

    def count_by_lease(self) -> dict[int, int]:
        """Return the number of keys that are attached to each lease."""
        query = "SELECT lease, count(*) FROM keys WHERE lease != 0 GROUP BY lease"
        return {int.from_bytes(id_): number for id_, number in self._db.execute(query)}

    def put(self, new: KeyValue, created: int, number: int) -> None:
        """Store a key as change ``number`` of its revision."""
        key, value, changed, lease, version = new
        record = MvccRecord(
            key=key,
            created=created,
            changed=changed,
            version=version,
            value=value or None,  # etcd omits empty fields
            lease=lease or None,
        )
        element = REVISION_KEY.pack(changed, b"_", number) + record.SerializeToString()
        self.history.add(changed, element)
        self._add(key, lease, element)

    def delete(self, key: bytes, revision: int, number: int = 0) -> KeyValue:
        tombstone = encode_revision(revision, number) + b"t"
        self.history.add(revision, tombstone + MvccRecord(key=key).SerializeToString())
        self._db.execute("DELETE FROM keys WHERE key = ?", (key,))
        return KeyValue(key, b"", revision, version=0)
