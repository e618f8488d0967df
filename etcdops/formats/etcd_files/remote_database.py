"""Read a few pages of a database that is on another machine."""

from collections.abc import Callable
from functools import cache
from pathlib import Path

from etcdops.formats.etcd_files.bbolt import Database

BLOCK_SIZE = 128 << 10  # bytes per fetch; must match the host scripts


class RemoteDatabase(Database):
    """A database of ``size`` bytes whose numbered blocks are fetched on demand."""

    def __init__(self, name: str, size: int, fetch: Callable[[int], bytes]) -> None:
        self.path = Path(name)
        self._size = size
        self._block = cache(fetch)

    def _read(self, offset: int, length: int) -> bytes:
        first, start = divmod(offset, BLOCK_SIZE)
        numbers = range(first, (offset + length - 1) // BLOCK_SIZE + 1)
        return b"".join(map(self._block, numbers))[start : start + length]
