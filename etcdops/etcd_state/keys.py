"""The keys of a member, without their history.

They are in a file of SQLite, so that millions need no more memory than a few. Each row
is an element of etcd's bucket `key`, byte for byte, and the rows are in its order.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from etcdops.etcd.key_format import KeyValue, range_end
from etcdops.etcd_files.protobuf import read_fields, varint
from etcdops.etcd_files.read_keys import parse

# The file lives as long as one run, so it needs no protection against a crash.
SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA cache_size = -16000; -- KiB
CREATE TABLE keys (key BLOB NOT NULL UNIQUE, lease BLOB, place BLOB, record BLOB);
CREATE INDEX by_lease ON keys (lease, key) WHERE lease != 0;
"""
PUT = "INSERT OR REPLACE INTO keys VALUES (?, ?, ?, ?)"
ALL_THAT_FOLLOW = b"\0"  # as the end of a range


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
        numbers, strings = read_fields(record)
        return cls(
            strings[1], numbers[2], numbers[3], numbers[4], strings[5], numbers[6]
        )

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
    return b"%b_%b" % (revision.to_bytes(8), number.to_bytes(8))


def _lease_column(lease: int) -> bytes | int:
    """SQLite's integers are too small for the highest ids."""
    return lease and lease.to_bytes(8)


def _row(key: bytes, lease: int, place: bytes, record: bytes) -> tuple[object, ...]:
    """sqlite3 looks for an adapter for each bytes and None, and so takes twice as long
    as with bytearray and 0."""
    return bytearray(key), _lease_column(lease), bytearray(place), bytearray(record)


class Keys:
    """The keys in the new file ``path``.

    A range is as in etcd's requests: from ``key`` to before ``end``, or only ``key`` if
    ``end`` is empty.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._db = sqlite3.connect(path)
        self._db.executescript(SCHEMA)
        self._one_key = self._db.cursor()  # a new one for each key takes longer

    def close(self) -> None:
        """Delete the file."""
        self._db.close()
        self._path.unlink(missing_ok=True)

    def load(self, elements: Iterable[tuple[bytes, bytes]]) -> None:
        """Add what is left after these elements of a snapshot's bucket."""

        def rows() -> Iterator[tuple[object, ...]]:
            for place, record in elements:
                key, _, _, lease, version = parse(0, record)
                yield _row(key, lease, place, record if version else b"")

        self._db.executemany(PUT, rows())
        self._db.execute("DELETE FROM keys WHERE length(record) = 0")

    def elements(self) -> Iterator[tuple[bytes, bytes]]:
        """The content of etcd's bucket, as it is after a compaction."""
        return self._db.execute("SELECT place, record FROM keys ORDER BY rowid")

    def count(self) -> int:
        number: int = self._db.execute("SELECT count(*) FROM keys").fetchone()[0]
        return number

    def get(self, key: bytes) -> Stored | None:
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
        place = place_of(changed, number)
        self._one_key.execute(PUT, _row(key, lease, place, new.encode()))
        return KeyValue(key, value, changed, lease, version)

    def delete(self, key: bytes, revision: int) -> KeyValue:
        self._db.execute("DELETE FROM keys WHERE key = ?", (key,))
        return KeyValue(key, b"", revision, version=0)
