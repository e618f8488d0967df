"""Compresses files on their way to and from a host. files/common/pack.sh is the other
end.

A file travels in blocks. Each begins with a line such as "gzip 4096" or "plain 4096".
To a host, the number counts the bytes that follow, and the line "end" comes last. From
a host, it counts the bytes of the file, because a script cannot know the other number
before it has sent them. A host also sends a line such as "total 8192", the size of the
whole file, so that we can show the time that is left.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from etcdops.atomic_file import CHUNK_SIZE, read_chunks

BLOCK = 4 << 20  # bytes; the host starts a program for each block
SAMPLE = 32 << 10  # bytes
LEVEL = 1  # higher levels take several times as long, and save little
GZIP = 16 + zlib.MAX_WBITS  # zlib's name for the format of the program gzip
HEADER = re.compile(rb"(gzip|plain|total) (\d{1,18})\n")
MAX_HEADER_BYTES = 25  # bytes
END = b"end\n"


def compress_file(path: Path, advance: Callable[[int], object]) -> Iterator[bytes]:
    """The input for `unpack` on a host. ``advance`` is told how many bytes of the file
    have been taken."""
    done = 0
    advance(done)
    for block in read_chunks(path, BLOCK):
        done += len(block)
        yield from _encode_block(block)
        advance(done)
    yield END


def compress_bytes(data: bytes) -> list[bytes]:
    """The input for `unpack` on a host, in one block."""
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
    """Takes the output of `pack` in chunks of any size, and gives the bytes of the file
    to ``write``.

    It ignores all that follows a fault, so that the script can end and say why.
    ``total``: how many bytes the host expects to send; 0 until it has said that.
    """

    def __init__(self, write: Callable[[bytes], object]) -> None:
        self.total = 0
        self._write = write
        self._header = b""
        self._remaining = (
            0  # bytes of the file that the present block still has to give
        )
        self._gzip: zlib._Decompress | None = None
        self._is_damaged = False

    @property
    def is_complete(self) -> bool:
        """Whether all blocks so far were good and complete."""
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
        self._remaining = size
        self._gzip = zlib.decompressobj(GZIP) if kind == b"gzip" else None

    # Each of the following returns the part of the chunk that it has not used.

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
