"""The content of a segment of the WAL archive.

It is packed with gzip, whose checksum finds damage. Its first line is JSON, such as
{"format": 1, "times": ["2026-12-20T14:31:02Z 81240 90211"]}. Each entry follows as
index, term and length, and then the request as etcd has logged it.
"""

from __future__ import annotations

import gzip
import io
import json
import struct
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.backup import revision_times
from etcdops.backup.revision_times import RevisionTime
from etcdops.errors import OpsError
from etcdops.etcd_files.log_entries import LogEntry
from etcdops.output import MIB
from etcdops.pitr.archive.file_names import End

FORMAT = 1
# Bytes, packed or not. The archiver writes far less, so more means damage.
MAX_SIZE = 128 * MIB
ENTRY_HEAD = struct.Struct(">QQI")


@dataclass(frozen=True)
class Segment:
    """``times``: when the cluster had which revision since the segment before. One
    without them is a part of a long way to catch up."""

    cluster_id: str
    end: End
    entries: Sequence[LogEntry]
    times: Sequence[RevisionTime] = ()

    @property
    def first(self) -> int:
        return self.end.entry - len(self.entries) + 1

    def packed(self) -> bytes:
        lines = revision_times.as_lines(self.times)
        times = [
            f"{line} {one.entry}" for line, one in zip(lines, self.times, strict=True)
        ]
        parts = [json.dumps({"format": FORMAT, "times": times}).encode() + b"\n"]
        for entry in self.entries:
            parts.append(ENTRY_HEAD.pack(entry.index, entry.term, len(entry.data)))
            parts.append(entry.data)
        return gzip.compress(b"".join(parts), compresslevel=6)


def unpack(name: str, packed: bytes) -> tuple[list[RevisionTime], list[LogEntry]]:
    """The times and entries of the segment ``name``."""
    if not packed:
        raise OpsError(f"{name}: is empty")
    try:
        line, _, records = _unzipped(packed).partition(b"\n")
        head = json.loads(line)
        if head["format"] != FORMAT:
            raise OpsError(
                f"{name}: has the format {head['format']}", hint="use a newer etcdops"
            )
        return revision_times.parse_records(head["times"]), list(_entries(records))
    except (
        OSError,
        EOFError,
        zlib.error,
        struct.error,
        ValueError,
        LookupError,
        TypeError,
    ) as error:
        raise OpsError(f"{name}: is damaged: {error}") from None


def _unzipped(packed: bytes) -> bytes:
    content = bytearray()
    with gzip.GzipFile(fileobj=io.BytesIO(packed)) as stream:
        while chunk := stream.read(MIB):
            content += chunk
            if len(content) > MAX_SIZE:
                raise ValueError("it is too large for a segment")
    return bytes(content)


def _entries(records: bytes) -> Iterator[LogEntry]:
    offset = 0
    while offset < len(records):
        index, term, length = ENTRY_HEAD.unpack_from(records, offset)
        offset += ENTRY_HEAD.size + length
        if offset > len(records):
            raise ValueError(f"entry {index} is cut off")
        yield LogEntry(index, term, records[offset - length : offset])
