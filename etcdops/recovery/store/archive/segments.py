"""The content of a segment of the WAL archive.

It is compressed with gzip, whose checksum finds damage. Its first line is JSON, such as
{"format": 1, "times": ["2026-12-20T14:31:02Z 81240 90211"], "etcd": "3.6.14"}. Each
entry follows as index, term and length, and then the request as etcd has logged it.
"""

from __future__ import annotations

import gzip
import io
import json
import re
import struct
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.output import MIB
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.archive.file_names import ArchiveFile, End
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import AuthWitness, Witness

FORMAT = 1
# Bytes, compressed or not. The archiver writes far less, so more means damage.
MAX_SIZE = 128 * MIB
ENTRY_HEAD = struct.Struct(">QQI")
RELEASE = re.compile(r"3\.[0-9]{1,3}\.[0-9]{1,3}")


@dataclass(frozen=True)
class Segment:
    """``times``: when the cluster had which revision since the segment before. One
    without them is a part of a long way to catch up. ``release``: of the member at its
    end. ``hashed``: the last HashKV of that member."""

    cluster_id: str
    end: End
    entries: Sequence[WalEntry]
    times: Sequence[RevisionTime] = ()
    release: str = ""
    hashed: Witness | None = None
    auth: AuthWitness | None = None

    @property
    def first(self) -> int:
        return self.end.entry - len(self.entries) + 1

    def is_stored_as(self, file: ArchiveFile) -> bool:
        place = self.cluster_id, self.first, self.end
        return bool(file.size) and place == (file.cluster_id, file.first, file.end)

    def compressed(self) -> bytes:
        lines = revision_times.as_lines(self.times)
        times = [
            f"{line} {one.entry}" for line, one in zip(lines, self.times, strict=True)
        ]
        head: dict[str, object] = {"format": FORMAT, "times": times}
        if self.release:
            head["etcd"] = self.release
        if hashed := self.hashed:
            head["hashkv"] = {
                "time": f"{hashed.time:%Y-%m-%dT%H:%M:%SZ}",
                "revision": hashed.revision,
                "entry": hashed.entry,
                "compact_revision": hashed.compacted,
                "hash": hashed.hash,
            }
        if self.auth:
            head["auth"] = self.auth._asdict()
        parts = [json.dumps(head).encode() + b"\n"]
        for entry in self.entries:
            parts.append(ENTRY_HEAD.pack(entry.index, entry.term, len(entry.data)))
            parts.append(entry.data)
        return gzip.compress(b"".join(parts), compresslevel=6)


class SegmentHead(NamedTuple):
    """What the first line says. Earlier releases have written only the times."""

    times: list[RevisionTime]
    release: str
    hashed: Witness | None
    auth: AuthWitness | None

    @classmethod
    def parse(cls, head: Any) -> SegmentHead:
        release = head.get("etcd", "")
        hashed = None
        if fields := head.get("hashkv"):
            hashed = Witness(
                datetime.fromisoformat(fields["time"]).astimezone(UTC),
                int(fields["revision"]),
                int(fields["entry"]),
                is_exact=True,
                hash=int(fields["hash"]),
                compacted=int(fields["compact_revision"]),
            )
        auth = None
        if fields := head.get("auth"):
            auth = AuthWitness(int(fields["entry"]), int(fields["revision"]))
        times = revision_times.parse_records(head["times"])
        # it becomes a part of a URL and of a path
        return cls(times, release if RELEASE.fullmatch(release) else "", hashed, auth)


def unpack(name: str, compressed: bytes) -> tuple[SegmentHead, list[WalEntry]]:
    """The first line and the entries of the segment ``name``."""
    if not compressed:
        raise OpsError(f"{name}: is empty")
    try:
        line, _, records = _unzipped(compressed).partition(b"\n")
        head = json.loads(line)
        if head["format"] != FORMAT:
            raise OpsError(
                f"{name}: has the format {head['format']}", hint="use a newer etcdops"
            )
        return SegmentHead.parse(head), list(_entries(records))
    except (
        OSError,
        EOFError,
        zlib.error,
        struct.error,
        ValueError,
        LookupError,
        TypeError,
        AttributeError,
        OverflowError,
    ) as error:
        raise OpsError(f"{name}: is damaged: {error}") from None


def _unzipped(compressed: bytes) -> bytes:
    content = bytearray()
    with gzip.GzipFile(fileobj=io.BytesIO(compressed)) as stream:
        while chunk := stream.read(MIB):
            content += chunk
            if len(content) > MAX_SIZE:
                raise ValueError("it is too large for a segment")
    return bytes(content)


def _entries(records: bytes) -> Iterator[WalEntry]:
    offset = 0
    while offset < len(records):
        index, term, length = ENTRY_HEAD.unpack_from(records, offset)
        offset += ENTRY_HEAD.size + length
        if offset > len(records):
            raise ValueError(f"entry {index} is cut off")
        yield WalEntry(index, term, records[offset - length : offset])
