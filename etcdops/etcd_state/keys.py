"""The keys of a member, without their history.

They are in a file of SQLite, so that millions need no more memory than a few. Each row
is an element of etcd's bucket `key`, byte for byte, and the rows are in its order.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from etcdops.etcd.key_format import KeyValue, range_end
from etcdops.etcd_files.protobuf import message, varint
from etcdops.etcd_files.schema import DecodeError, Message, declared, field
from etcdops.etcd_state.history_hash import HistoryHash

# The file lives as long as one run, so it needs no protection against a crash.
SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA cache_size = -16000; -- KiB
CREATE TABLE keys (key BLOB NOT NULL UNIQUE, lease BLOB, place BLOB, record BLOB);
CREATE INDEX by_lease ON keys (lease, key) WHERE lease != 0;
"""
PLACE = struct.Struct(">QcQ")
PUT = "INSERT OR REPLACE INTO keys VALUES (?, ?, ?, ?)"
# Bytes of new keys that wait in memory. SQLite is faster with many rows at a time, and
# of a key that is written again and again it gets only the last value.
MOST_WAITING = 1 << 20
OVERHEAD = 200  # bytes that a key takes there besides its name and value
HASHES = 1 << 22  # each takes a byte of memory
ALL_THAT_FOLLOW = b"\0"  # as the end of a range


@declared
class _Record(Message):
    key: bytes = field(1)
    created: int = field(2)
    changed: int = field(3)
    version: int = field(4)
    value: bytes = field(5)
    lease: int = field(6)


class Stored(NamedTuple):
    """An mvccpb.KeyValue. The defaults are what etcd compares a missing key as."""

    key: bytes = b""
    created: int = 0
    changed: int = 0
    version: int = 0
    value: bytes = b""
    lease: int = 0

    @classmethod
    def decode(cls, record: bytes) -> Stored:
        """``ValueError`` if it is damaged. After a deletion, it has only the key."""
        try:
            one = _Record.FromString(record)
        except DecodeError:
            raise ValueError("the record of a key cannot be read") from None
        return cls(one.key, one.created, one.changed, one.version, one.value, one.lease)

    def encode(self) -> bytes:
        """As etcd writes it. This takes a third of the time of ``protobuf.message``."""
        key, created, changed, version, value, lease = self
        record = b"\x0a%b%b\x10%b\x18%b\x20%b" % (
            varint(len(key)),
            key,
            varint(created),
            varint(changed),
            varint(version),
        )
        if value:
            record += b"\x2a%b%b" % (varint(len(value)), value)
        if lease:
            record += b"\x30%b" % varint(lease)
        return record


def place_of(revision: int, number: int = 0) -> bytes:
    """Where the bucket has a change. ``number`` counts those of one revision."""
    return PLACE.pack(revision, b"_", number)


def _lease_column(lease: int) -> bytes | int:
    """SQLite's integers are too small for the highest ids."""
    return lease and lease.to_bytes(8)


def _row(key: bytes, lease: int, place: bytes, record: bytes) -> tuple[object, ...]:
    """sqlite3 looks for an adapter for each bytes and None, and so takes twice as long
    as with bytearray and 0."""
    column = lease and _lease_column(lease)
    return bytearray(key), column, bytearray(place), bytearray(record)


class Keys:
    """The keys in the new file ``path``.

    A range is as in etcd's requests: from ``key`` to before ``end``, or only ``key`` if
    ``end`` is empty.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection = sqlite3.connect(path)
        self._connection.executescript(SCHEMA)
        self._one_key = self._connection.cursor()  # a new one for each key takes longer
        self.history = HistoryHash()
        # `snapshot restore --bump-revision` writes a revision without a key
        self._bump: list[tuple[bytes, bytes]] = []
        # each with its place and its record
        self._waiting: dict[bytes, tuple[Stored, bytes, bytes]] = {}
        self._waiting_size = 0
        # 1 for the hash of each key so far; it tells most new keys without a query
        self._hashes = bytearray(HASHES)

    @property
    def _db(self) -> sqlite3.Connection:
        """The database, with all keys that were waiting."""
        if self._waiting:
            self._write_waiting()
        return self._connection

    def _write_waiting(self) -> None:
        rows = [
            _row(new.key, new.lease, place, record)
            for new, place, record in self._waiting.values()
        ]
        self._connection.executemany(PUT, rows)
        self._waiting.clear()
        self._waiting_size = 0

    def close(self) -> None:
        """Delete the file."""
        self._connection.close()
        self._path.unlink(missing_ok=True)

    def load(self, elements: Iterable[tuple[bytes, bytes]]) -> None:
        """Add what is left after these elements of a snapshot's bucket."""

        def rows() -> Iterator[tuple[object, ...]]:
            for place, record in elements:
                self.history.add(int.from_bytes(place[:8]), place + record)
                if not record:
                    self._bump = [(place, record)]
                    continue
                key, _, _, version, _, lease = Stored.decode(record)
                self._hashes[hash(key) % HASHES] = 1
                yield _row(key, lease, place, record if version else b"")

        self._db.executemany(PUT, rows())
        self._db.execute("DELETE FROM keys WHERE length(record) = 0")

    def elements(self) -> Iterator[tuple[bytes, bytes]]:
        """The content of etcd's bucket, as it is after a compaction."""
        return self._db.execute("SELECT place, record FROM keys ORDER BY rowid")

    def hash(self, compacted: int) -> int:
        """etcd's HashKV, if its history begins after the revision ``compacted``."""
        end = place_of(compacted + 1)
        elements = merge(self.elements(), self._bump)
        older = takewhile(lambda element: element[0] < end, elements)
        return self.history.after(map(b"".join, older), compacted)

    def get(self, key: bytes) -> Stored | None:
        if not self._hashes[hash(key) % HASHES]:
            return None
        if waiting := self._waiting.get(key):
            stored, _, _ = waiting
            return stored
        query = "SELECT record FROM keys WHERE key = ?"
        row = self._one_key.execute(query, (bytearray(key),)).fetchone()
        return Stored.decode(row[0]) if row else None

    def in_range(self, key: bytes, end: bytes) -> Iterator[Stored]:
        return map(Stored.decode, self._select("record", key, end))

    def with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        for stored in self.in_range(prefix, range_end(prefix)):
            key, _, changed, version, value, lease = stored
            yield KeyValue(key, value, changed, lease, version)

    def names_in_range(self, key: bytes, end: bytes) -> list[bytes]:
        return list(self._select("key", key, end))

    def _select(self, column: str, key: bytes, end: bytes) -> Iterator[bytes]:
        limits = {b"": "key = :key", ALL_THAT_FOLLOW: "key >= :key"}
        limit = limits.get(end, "key >= :key AND key < :end")
        query = f"SELECT {column} FROM keys WHERE {limit} ORDER BY key"  # noqa: S608
        return (row[0] for row in self._db.execute(query, {"key": key, "end": end}))

    def names_with(self, lease: int) -> list[bytes]:
        query = "SELECT key FROM keys WHERE lease != 0 AND lease = ? ORDER BY key"
        return [key for (key,) in self._db.execute(query, (_lease_column(lease),))]

    def count_by_lease(self) -> dict[int, int]:
        """How many keys each lease has."""
        query = "SELECT lease, count(*) FROM keys WHERE lease != 0 GROUP BY lease"
        return {int.from_bytes(id_): number for id_, number in self._db.execute(query)}

    def put(self, new: Stored, number: int) -> KeyValue:
        """Write a key as the change ``number`` of its revision."""
        key, _, changed, version, value, lease = new
        self._hashes[hash(key) % HASHES] = 1
        self._waiting.pop(key, None)  # the order is that of the last changes
        place = PLACE.pack(changed, b"_", number)
        record = new.encode()
        self.history.add(changed, place + record)
        self._waiting[key] = new, place, record
        self._waiting_size += len(key) + len(value) + OVERHEAD
        if self._waiting_size > MOST_WAITING:
            self._write_waiting()
        return KeyValue(key, value, changed, lease, version)

    def delete(self, key: bytes, revision: int, number: int = 0) -> KeyValue:
        tombstone = place_of(revision, number) + b"t"
        self.history.add(revision, tombstone + message((1, key)))
        self._db.execute("DELETE FROM keys WHERE key = ?", (key,))
        return KeyValue(key, b"", revision, version=0)
