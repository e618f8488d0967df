"""Compute etcd's HashKV without storing the history that it covers.

HashKV is the CRC-32C of the keys that have not changed since the last compaction,
followed by all changes since then.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterable
from functools import reduce

from etcdops.formats.etcd_files.crc32c import crc32c

BUCKET = b"key"
BLOCK = 1 << 20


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


def _crc_of_zeros(start: int, length: int) -> int:
    blocks, rest = divmod(length, BLOCK)
    return reduce(crc32c, [bytes(BLOCK)] * blocks + [bytes(rest)], start)
