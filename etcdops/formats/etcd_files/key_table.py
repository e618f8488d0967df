"""Sorts and sums up the keys of a snapshot on the disk, so that millions of them need
no more memory than a few."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import takewhile
from typing import NamedTuple

from etcdops.errors import OpsError
from etcdops.formats.etcd.key_format import KeyValue

# bytes that the database needs for each revision besides the key and its value
OVERHEAD = 60
# With max(), SQLite takes the other columns from the row that has the maximum.
SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA secure_delete = OFF;
PRAGMA temp_store = FILE;
PRAGMA cache_size = -16000; -- KiB
CREATE TABLE changes (key BLOB, is_live INT, size INT, label TEXT);
CREATE VIEW keys AS
    SELECT key, is_live, label, max(rowid), count(*) AS revisions, sum(size) AS size
    FROM changes GROUP BY key;
"""
USAGE = """
SELECT group_of(key) AS name, sum(is_live), sum(revisions), sum(size)
FROM keys GROUP BY name ORDER BY sum(size) DESC, name
"""


class Usage(NamedTuple):
    """What the keys of one group take in the database, their history included."""

    name: bytes
    keys: int  # that exist now
    revisions: int
    size: int  # bytes


class KeyTable:
    """The changes of keys without their values, in a temporary file of SQLite."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._db = connection
        connection.executescript(SCHEMA)

    def add(
        self,
        changes: Iterable[KeyValue],
        label_of: Callable[[KeyValue], str] = lambda change: "",
    ) -> None:
        # sqlite3 looks for an adapter for each bytes, but not for a bytearray
        rows = (
            (
                bytearray(change.key),
                min(change.version, 1),
                OVERHEAD + change.size,
                label_of(change),
            )
            for change in changes
        )
        self._db.executemany("INSERT INTO changes VALUES (?, ?, ?, ?)", rows)

    def live_keys(self) -> Iterator[tuple[bytes, str]]:
        """The keys that exist after all changes, in order, with their last labels."""
        return self._db.execute(
            "SELECT key, label FROM keys WHERE is_live ORDER BY key"
        )

    def common_prefix(self) -> bytes | None:
        """What all keys begin with; None if there is none."""
        ends = self._db.execute("SELECT min(key), max(key) FROM changes").fetchone()
        if ends[0] is None:
            return None
        equal = takewhile(lambda pair: pair[0] == pair[1], zip(*ends, strict=False))
        return bytes(byte for byte, _ in equal)

    def usage(self, group_of: Callable[[bytes], bytes]) -> Iterator[Usage]:
        """The largest group comes first."""
        self._db.create_function("group_of", 1, group_of, deterministic=True)
        return map(Usage._make, self._db.execute(USAGE))


@contextmanager
def key_table() -> Iterator[KeyTable]:
    try:
        # SQLite deletes the file of a database without a name as soon as it is open.
        with closing(sqlite3.connect("")) as connection:
            yield KeyTable(connection)
    except sqlite3.OperationalError as error:
        raise OpsError(
            f"the names of the keys cannot be sorted: {error}",
            hint="set TMPDIR to a folder with more free space",
        ) from None
