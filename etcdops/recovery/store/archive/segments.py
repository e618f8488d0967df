"""The file format of a WAL segment.

A segment is compressed with gzip, whose checksum detects damage. It starts with a JSON
line, such as
{"format": 1, "times": ["2026-12-20T14:31:02Z 81240 90211"], "etcd": "3.6.14"}. Each
entry follows as its index, term and length, and then the request as etcd logged it.
"""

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
from etcdops.recovery.store.archive.file_names import ArchiveFile, WalPosition
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import AuthWitness, Witness

FORMAT = 1
# Applies before and after decompression. The archiver writes far less, so a larger
# segment is damaged.
MAX_SIZE = 128 * MIB
READ_SIZE = 32 << 10
ENTRY_HEADER = struct.Struct(">QQI")
RELEASE = re.compile(r"3\.[0-9]{1,3}\.[0-9]{1,3}")


@dataclass(frozen=True)
class Segment:
    """Consecutive WAL entries, with the data needed to date and verify them.

    Attributes:
        times: The revisions that the cluster had, and when, since the previous segment.
            Empty for the intermediate segments of a long catch-up.
        release: The etcd release that the member ran at the end of the segment.
        hashed: That member's latest HashKV.
    """

    cluster_id: str
    end: WalPosition
    entries: Sequence[WalEntry]
    times: Sequence[RevisionTime] = ()
    release: str = ""
    hashed: Witness | None = None
    auth: AuthWitness | None = None

    @property
    def first(self) -> int:
        return self.end.entry - len(self.entries) + 1

    def is_stored_as(self, file: ArchiveFile) -> bool:
        identity = self.cluster_id, self.first, self.end
        return bool(file.size) and identity == (file.cluster_id, file.first, file.end)

    def compressed(self) -> bytes:
        lines = revision_times.format_records(self.times)
        times = [
            f"{line} {record.entry}"
            for line, record in zip(lines, self.times, strict=True)
        ]
        header: dict[str, object] = {"format": FORMAT, "times": times}
        if self.release:
            header["etcd"] = self.release
        if hashed := self.hashed:
            header["hashkv"] = {
                "time": f"{hashed.time:%Y-%m-%dT%H:%M:%SZ}",
                "revision": hashed.revision,
                "entry": hashed.entry,
                "compact_revision": hashed.compacted,
                "hash": hashed.hash,
            }
        if self.auth:
            header["auth"] = self.auth._asdict()
        parts = [json.dumps(header).encode() + b"\n"]
        for entry in self.entries:
            parts.append(ENTRY_HEADER.pack(entry.index, entry.term, len(entry.data)))
            parts.append(entry.data)
        return gzip.compress(b"".join(parts), compresslevel=6)


class SegmentHeader(NamedTuple):
    """The first line of a segment. Older releases wrote only ``times``."""

    times: list[RevisionTime]
    release: str
    hashed: Witness | None
    auth: AuthWitness | None

    @classmethod
    def parse(cls, header: Any) -> SegmentHeader:
        release = header.get("etcd", "")
        hashed = None
        if fields := header.get("hashkv"):
            hashed = Witness(
                datetime.fromisoformat(fields["time"]).astimezone(UTC),
                int(fields["revision"]),
                int(fields["entry"]),
                is_exact=True,
                hash=int(fields["hash"]),
                compacted=int(fields["compact_revision"]),
            )
        auth = None
        if fields := header.get("auth"):
            auth = AuthWitness(int(fields["entry"]), int(fields["revision"]))
        times = revision_times.parse_records(header["times"])
        # Validate the release, because it becomes part of a URL and a path.
        return cls(times, release if RELEASE.fullmatch(release) else "", hashed, auth)


def unpack(name: str, compressed: bytes) -> tuple[SegmentHeader, list[WalEntry]]:
    """Return the header and the entries of the segment ``name``."""
    if not compressed:
        raise OpsError(f"{name}: is empty")
    try:
        line, _, records = _decompress(compressed).partition(b"\n")
        header = json.loads(line)
        if header["format"] != FORMAT:
            raise OpsError(
                f"{name}: has unsupported format {header['format']}",
                hint="use a newer etcdops",
            )
        return SegmentHeader.parse(header), list(_parse_entries(records))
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


def _decompress(compressed: bytes) -> bytes:
    content = bytearray()
    with gzip.GzipFile(fileobj=io.BytesIO(compressed)) as stream:
        # Most segments are tiny, and each read allocates its full size.
        while chunk := stream.read(READ_SIZE):
            content += chunk
            if len(content) > MAX_SIZE:
                raise ValueError("it is too large for a segment")
    return bytes(content)


def _parse_entries(records: bytes) -> Iterator[WalEntry]:
    offset = 0
    while offset < len(records):
        index, term, length = ENTRY_HEADER.unpack_from(records, offset)
        offset += ENTRY_HEADER.size + length
        if offset > len(records):
            raise ValueError(f"entry {index} is truncated")
        yield WalEntry(index, term, records[offset - length : offset])
