"""Compute etcd's HashKV without storing the history that it covers.

HashKV is the CRC-32C of the keys that have not changed since the last compaction,
followed by all changes since then.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from functools import reduce
from itertools import takewhile
from pathlib import Path

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.read_keys import parse
from etcdops.formats.etcd_files.verify import compaction

BUCKET = b"key"
BLOCK = 1 << 20
PLACE_SIZE = 17  # bytes in the bucket key of a put; that of a deletion has one more


class IncrementalHashKV:
    """A running checksum and length of all changes, with a checkpoint per revision."""

    def __init__(self) -> None:
        self._crc = self._length = self._newest = 0
        self._revisions = array("Q")
        self._crcs = array("I")
        self._lengths = array("Q")

    def add(self, revision: int, change: bytes) -> None:
        if revision != self._newest:
            self._newest = revision
            self._revisions.append(revision)
            self._crcs.append(self._crc)
            self._lengths.append(self._length)
        self._crc = crc32c(self._crc, change)
        self._length += len(change)

    def compact(self, revision: int) -> None:
        count = bisect_right(self._revisions, revision)
        del self._revisions[:count], self._crcs[:count], self._lengths[:count]

    def after(self, unchanged: Iterable[bytes], compacted: int) -> int:
        """Return the hash of ``unchanged`` plus the changes after ``compacted``."""
        self.compact(compacted)
        start: int = reduce(crc32c, unchanged, crc32c(0, BUCKET))
        if not self._revisions:
            return start
        # A CRC is linear, so changing its initial value has the same effect on the
        # checksum of any data as on the checksum of an equally long run of zeros.
        length = self._length - self._lengths[0]
        return (
            self._crc
            ^ _crc_of_zeros(self._crcs[0], length)
            ^ _crc_of_zeros(start, length)
        )


def hash_of_file(path: Path, revision: int, compacted: int = 0) -> int:
    """Return the HashKV that etcd reports at ``revision`` for a verified database.

    ``compacted`` is the revision of a compaction that is later than the file's own.
    """
    with Database(path) as db:
        finished, scheduled = compaction(dict(db.bucket(b"meta")))
        compacted = max(finished, scheduled, compacted)
        # Where each key that already existed was last changed since the compaction.
        changed_at: dict[bytes, bytes] = {}
        for place, record in _records(db, revision) if compacted else ():
            if int.from_bytes(place[:8]) > finished:
                key, version = _key_and_version(record)
                if version != 1:
                    changed_at[key] = place
        crc: int = crc32c(0, BUCKET)
        for place, record in _records(db, revision):
            if int.from_bytes(place[:8]) <= compacted:
                key, _ = _key_and_version(record)
                is_deletion = len(place) > PLACE_SIZE
                if is_deletion or place < changed_at.get(key, b""):
                    continue
            crc = crc32c(crc32c(crc, place), record)
        return crc


def _records(db: Database, revision: int) -> Iterator[tuple[bytes, bytes]]:
    end = (revision + 1).to_bytes(8)
    return takewhile(lambda item: item[0] < end, db.bucket(BUCKET))


def _key_and_version(record: bytes) -> tuple[bytes, int]:
    try:
        change = parse(0, record)
    except ValueError:  # the record of a revision bump is empty, and has no key
        return b"", 0
    return change.key, change.version


def _crc_of_zeros(start: int, length: int) -> int:
    blocks, rest = divmod(length, BLOCK)
    return reduce(crc32c, [bytes(BLOCK)] * blocks + [bytes(rest)], start)
