"""Sort and aggregate a snapshot's keys on disk, to keep memory use bounded."""

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import takewhile
from typing import NamedTuple

from etcdops.errors import OpsError
from etcdops.formats.etcd.key_format import KeyValue

# The bytes that each revision takes in the database, in addition to its key and value.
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
    """The space that a group of keys takes in the database, including their history."""

    name: bytes
    keys: int  # the number of live keys
    revisions: int
    size: int  # bytes


class KeyTable:
    """A temporary SQLite table of key changes, without their values."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._db = connection
        connection.executescript(SCHEMA)

    def add(
        self,
        changes: Iterable[KeyValue],
        label_of: Callable[[KeyValue], str] = lambda change: "",
    ) -> None:
        # A bytearray is faster, because sqlite3 looks up an adapter for every bytes
        # object.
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
        """Return the live keys in sorted order, each with its last label."""
        return self._db.execute(
            "SELECT key, label FROM keys WHERE is_live ORDER BY key"
        )

    def common_prefix(self) -> bytes | None:
        """Return the longest common prefix of all keys, or None if there are none."""
        ends = self._db.execute("SELECT min(key), max(key) FROM changes").fetchone()
        if ends[0] is None:
            return None
        equal = takewhile(lambda pair: pair[0] == pair[1], zip(*ends, strict=False))
        return bytes(byte for byte, _ in equal)

    def usage(self, group_of: Callable[[bytes], bytes]) -> Iterator[Usage]:
        """Return the usage of each group of keys, largest first."""
        self._db.create_function("group_of", 1, group_of, deterministic=True)
        return map(Usage._make, self._db.execute(USAGE))


@contextmanager
def key_table() -> Iterator[KeyTable]:
    try:
        # With an empty name, SQLite uses a temporary file that it unlinks immediately.
        with closing(sqlite3.connect("")) as connection:
            yield KeyTable(connection)
    except sqlite3.OperationalError as error:
        raise OpsError(
            f"could not sort the keys: {error}",
            hint="set TMPDIR to a directory with more free space",
        ) from None
