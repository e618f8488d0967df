"""Tests for compressed file transfer between compression.py and the real pack.sh."""

import gzip
import random
import subprocess
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops import host_scripts
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.remote.ssh import CommandResult, compression
from etcdops.remote.ssh.compression import BlockDecompressor, OutgoingFile

pytestmark = pytest.mark.linux

BLOCK = 1 << 18
TEXT = b"plain 5\nend\ngzip 7\n" * (BLOCK // 19 + 1)  # resembles block headers
NOISE = random.Random(0).randbytes(BLOCK)
FILES = {  # the content, and its maximum size on the wire
    "empty": (b"", 4),
    "one byte": (b"\n", 20),
    "text": (TEXT * 3, BLOCK // 10),
    "noise": (NOISE * 3, 3 * BLOCK + 50),
    "both": (TEXT + NOISE + TEXT + b"x", BLOCK + BLOCK // 10),
}


def shell(script: str, *words: object, stdin: bytes = b"") -> bytes:
    program = host_scripts.PACK.then(f"block_size={BLOCK}\n{script}")
    argv = ["sh", "-c", program.text, "sh", *map(str, words)]
    return subprocess.check_output(argv, input=stdin, timeout=60)


def unpacked(wire: bytes, step: int) -> bytes | None:
    """Decompress ``wire`` in chunks of ``step`` bytes; return None if incomplete."""
    pieces: list[bytes] = []
    unpacker = BlockDecompressor(pieces.append)
    for start in range(0, len(wire), step):
        unpacker.feed(wire[start : start + step])
    return b"".join(pieces) if unpacker.is_complete else None


@pytest.mark.parametrize(("content", "most"), FILES.values(), ids=FILES.keys())
def test_upload_is_compressed_and_arrives_intact(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes, most: int
) -> None:
    monkeypatch.setattr(compression, "BLOCK", BLOCK)
    (tmp_path / "file").write_bytes(content)
    told: list[int] = []
    wire = b"".join(OutgoingFile(tmp_path / "file").blocks(told.append))
    assert len(wire) <= most
    assert told[-1] == len(content)
    script = "unpack && echo , && cat"
    assert shell(script, stdin=wire + b"next") == content + b",\nnext"
    assert shell("unpack >/dev/null 2>&1 || echo cut", stdin=wire[:-5]) == b"cut\n"


@pytest.mark.parametrize(("content", "most"), FILES.values(), ids=FILES.keys())
def test_download_is_compressed_and_arrives_intact(
    tmp_path: Path, content: bytes, most: int
) -> None:
    file = tmp_path / "a file"
    file.write_bytes(content)
    wire = shell('pack "$1" "$1"', file)
    assert len(wire) <= 2 * most + len("total 1234567\n")
    for step in (7, 4096, 1 << 30):
        assert unpacked(wire, step) == content * 2


def test_the_size_of_several_files_is_known_from_the_first_byte(tmp_path: Path) -> None:
    files = [tmp_path / "0.wal", tmp_path / "1.wal"]
    files[0].write_bytes(TEXT * 3)
    files[1].write_bytes(NOISE)
    size = 3 * len(TEXT) + len(NOISE)

    def send(*, relay, **_) -> CommandResult:
        relay[0](shell('pack "$@"', *files))
        return CommandResult(0, "", "", 0.1)

    told = []
    host = SimpleNamespace(name="etcd01")
    fetch_file(host, send, tmp_path / "copy", lambda *now: told.append(now))
    assert told[0] == ("etcd01", BLOCK, size)
    assert told[-1] == ("etcd01", size, size)


def test_host_without_gzip_sends_uncompressed_blocks(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(TEXT)
    wire = shell('gzip() { return 127; }; pack "$1"', tmp_path / "file")
    assert unpacked(wire, 4096) == TEXT


def test_block_may_decompress_to_many_chunks() -> None:
    zeros = bytes(5 << 20)
    block = b"gzip %d\n%s" % (len(zeros), gzip.compress(zeros))
    assert unpacked(block * 2, 1 << 30) == zeros * 2


ABC = gzip.compress(b"abc")
FAULTS = {
    "no header": b"abc\nplain 0\n",
    "half a header": b"plain 3",
    "a short block": b"plain 3\nab",
    "gzip is cut off": b"gzip 3\n" + ABC[:-1],
    "gzip was given too little": b"gzip 4\n" + ABC + b"plain 1\nd",
    "gzip was given too much": b"gzip 2\n" + ABC,
    "a wrong checksum": b"gzip 3\n" + ABC[:-8] + bytes(4) + ABC[-4:],
}


@pytest.mark.parametrize("wire", FAULTS.values(), ids=FAULTS.keys())
def test_damaged_stream_is_detected(wire: bytes) -> None:
    assert unpacked(wire, 1) is None
    assert unpacked(wire, 100) is None


def test_file_is_compressed_once_for_all_hosts(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(compression, "BLOCK", BLOCK)
    encode = Mock(wraps=compression._encode_block)
    monkeypatch.setattr(compression, "_encode_block", encode)
    (tmp_path / "file").write_bytes(NOISE * 40)
    file = OutgoingFile(tmp_path / "file")
    in_step = list(zip(*(file.blocks(abs) for _ in range(3)), strict=True))
    assert encode.call_count == 40
    # A host that is far behind gets the same bytes, without their being kept for it.
    assert [*file.blocks(abs)] == [chunks[2] for chunks in in_step]
    assert encode.call_count == 80


def test_blocks_of_a_similar_file_are_not_downloaded(tmp_path: Path) -> None:
    blocks = [random.Random(seed).randbytes(compression.BLOCK) for seed in range(3)]
    similar = tmp_path / "similar"
    similar.write_bytes(b"".join(blocks))
    # Only the first and the third block are at the same place in both files.
    content = blocks[0] + blocks[0] + blocks[2] + b"end"
    (tmp_path / "file").write_bytes(content)
    digests = compression.block_digests(similar)
    wire = shell('omit_blocks "$2"; pack "$1"', tmp_path / "file", digests)
    assert len(wire) < compression.BLOCK + 100

    def send(*, relay, **_) -> CommandResult:
        relay[0](wire)
        return CommandResult(0, "", "", 0.1)

    host = SimpleNamespace(name="etcd01")
    fetch_file(host, send, tmp_path / "copy", lambda *_: None, similar=similar)
    assert (tmp_path / "copy").read_bytes() == content
    assert unpacked(wire, 4096) is None  # without that file
