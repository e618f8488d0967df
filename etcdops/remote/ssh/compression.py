"""Compress files in transit to and from a host.

files/common/pack.sh implements the host's side. A file is sent in blocks, and only
blocks that compress well are compressed, because gzip can be slower than the network.
Each block starts with a header line such as "gzip 4096" or "plain 4096":

- To a host, the number is the length of the payload that follows, and the line "end"
  follows the last block.
- From a host, the number is the uncompressed length, because a script cannot know the
  compressed length in advance. The host also sends the size of the entire file in a
  line such as "total 8192", so that we can show the remaining time. In place of a
  block that the control machine already has, it sends a line such as "same 4096".
"""

import hashlib
import re
import threading
import zlib
from collections.abc import Callable, Iterator
from functools import lru_cache
from itertools import islice
from pathlib import Path

from etcdops.atomic_file import CHUNK_SIZE, file_errors, read_chunks

BLOCK = 4 << 20  # bytes; the host starts a process for each block
SHARED_BLOCKS = 16  # a host that falls further behind has its blocks compressed again
MAX_KNOWN_BLOCKS = 2048  # their digests must fit in one command-line argument
SAMPLE = 32 << 10  # bytes
LEVEL = 1  # higher levels take several times as long, and save little
GZIP = 16 + zlib.MAX_WBITS  # the wbits value that selects the gzip format
HEADER = re.compile(rb"(gzip|plain|same|total) (\d{1,18})\n")
MAX_HEADER_BYTES = 25  # bytes
END = b"end\n"


class OutgoingFile:
    """A file that is compressed once, even if several threads send it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        with file_errors(path, "read"):
            self._size = path.stat().st_size
        self._locks = {at: threading.Lock() for at in range(0, self._size, BLOCK)}
        self._block_at = lru_cache(SHARED_BLOCKS)(self._read_block)

    def blocks(self, advance: Callable[[int], object]) -> Iterator[bytes]:
        """Yield the contents of the file, encoded for the host's ``unpack`` function.

        ``advance`` is called with the number of bytes of the file consumed so far.
        """
        advance(0)
        for offset, lock in self._locks.items():
            with lock:
                block = self._block_at(offset)
            yield from block
            advance(min(offset + BLOCK, self._size))
        yield END

    def _read_block(self, offset: int) -> tuple[bytes, bytes]:
        with file_errors(self._path, "read"), self._path.open("rb") as file:
            file.seek(offset)
            return _encode_block(file.read(BLOCK))


def block_digests(path: Path) -> str:
    """Describe a file to pack.sh, which then omits the blocks that are the same."""
    blocks = islice(read_chunks(path, BLOCK), MAX_KNOWN_BLOCKS)
    return " ".join(
        f"{number}:{hashlib.sha256(block).hexdigest()[:16]}"
        for number, block in enumerate(blocks)
    )


def compress_bytes(data: bytes) -> list[bytes]:
    """Encode ``data`` as a single block for the host's ``unpack`` function."""
    return [*_encode_block(data), END]


def _encode_block(block: bytes) -> tuple[bytes, bytes]:
    if not is_compressible(block):
        return b"plain %d\n" % len(block), block
    content = zlib.compress(block, LEVEL, GZIP)
    return b"gzip %d\n" % len(content), content


def is_compressible(block: bytes) -> bool:
    start = max(0, (len(block) - SAMPLE) // 2)
    sample = block[start : start + SAMPLE]
    return len(zlib.compress(sample, LEVEL)) < len(sample) // 2


class BlockDecompressor:
    """An incremental decoder for the output of the host's ``pack`` function.

    It accepts chunks of any size and passes the decoded bytes to ``write``. After an
    error it discards all further input instead of raising, so that the script can
    finish and report the cause.

    ``total`` is the file size that the host announced, or 0 until it has done so.
    ``read_known`` returns the next block of a given size, if the host has omitted it.
    """

    def __init__(
        self,
        write: Callable[[bytes], object],
        read_known: Callable[[int], bytes] = lambda size: b"",
    ) -> None:
        self.total = 0
        self._write = write
        self._read_known = read_known
        self._header = b""
        # The number of decoded bytes still expected from the current block.
        self._remaining = 0
        self._gzip: zlib._Decompress | None = None
        self._is_damaged = False

    @property
    def is_complete(self) -> bool:
        """Whether all blocks so far were valid and complete."""
        return not (self._is_damaged or self._header or self._remaining or self._gzip)

    def feed(self, chunk: bytes) -> None:
        while chunk and not self._is_damaged:
            if self._gzip:
                chunk = self._read_compressed(self._gzip, chunk)
            elif self._remaining:
                chunk = self._read_plain(chunk)
            else:
                chunk = self._read_header(chunk)

    def _start_block(self, kind: bytes, size: int) -> None:
        if kind == b"total":
            self.total = size
            return
        if kind == b"same":
            block = self._read_known(min(size, BLOCK))
            self._write(block)
            self._is_damaged = len(block) != size
            return
        self._remaining = size
        self._gzip = zlib.decompressobj(GZIP) if kind == b"gzip" else None

    # Each of the following methods returns the unconsumed part of the chunk.

    def _read_header(self, chunk: bytes) -> bytes:
        text, newline, rest = chunk.partition(b"\n")
        self._header += text + newline
        if header := HEADER.fullmatch(self._header):
            self._header = b""
            self._start_block(header[1], int(header[2]))
        elif newline or len(self._header) > MAX_HEADER_BYTES:
            self._is_damaged = True
        return rest

    def _read_plain(self, chunk: bytes) -> bytes:
        content = chunk[: self._remaining]
        rest = chunk[self._remaining :]
        self._remaining -= len(content)
        self._write(content)
        return rest

    def _read_compressed(self, gzip: zlib._Decompress, chunk: bytes) -> bytes:
        try:
            content = gzip.decompress(chunk, CHUNK_SIZE)
        except zlib.error:
            self._is_damaged = True
            return b""
        self._remaining -= len(content)
        self._write(content)
        self._is_damaged = self._remaining < 0 or (gzip.eof and self._remaining > 0)
        if not gzip.eof:
            return gzip.unconsumed_tail
        self._gzip = None
        return gzip.unused_data
