"""Read the records of a member's WAL, and find its last entry and commit index.

The format is defined in go.etcd.io/etcd/server/wal. A WAL is a sequence of frames. Each
frame starts with 8 bytes that give the length of the record and, in the highest byte,
the length of its padding. The record is a protobuf message that includes a running
CRC-32C of all content so far. The last file is filled with zeros after its last record.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from typing import BinaryIO

from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message, read_fields

# Record types
METADATA = 1
ENTRY = 2
STATE = 3
CHECKSUM = 4
SNAPSHOT = 5
DAMAGED = -1  # our own marker for a record with a bad checksum or type
# The checksum does not cover the type, so verify the type by the fields that the
# content has. These patterns match the field tags, with N standing for a varint. A
# state record must have a term, and a membership change must have data.
_FIELDS = {
    METADATA: rb"(\x08N)?(\x10N)?\Z",
    ENTRY: rb"(\x08\x00)?\x10N\x18N(\x22|\Z)|\x08[\x01\x02]\x10N\x18N\x22",
    STATE: rb"\x08(?!\x00)N(\x10N)?(\x18N)+\Z",
    CHECKSUM: rb"\Z",
    SNAPSHOT: rb"(\x08N|\x10N)*(\x1a|\Z)",
}
_CONTENTS = {
    kind: re.compile(fields.replace(b"N", rb"[\x80-\xff]*[\x00-\x7f]"))
    for kind, fields in _FIELDS.items()
}
MAX_RECORD = 512 << 20  # bytes; a larger length is treated as garbage
# After a power failure, a sector that was never written contains zeros.
SECTOR = bytes(512)
_RECORD_START = re.compile(rb"\x08[\x01-\x05]\x10")  # the type, and the checksum's tag
_SEARCH_CHUNK = 1 << 20  # bytes; a multiple of 8


@dataclass(frozen=True, order=True)
class Position:
    """The last entry of a WAL. Positions compare as in Raft: by term, then by index.

    ``committed`` is the last index that the member knew to be committed.
    """

    term: int = 0
    index: int = 0
    committed: int = 0


@dataclass(frozen=True)
class Wal:
    """A summary of the complete records in a WAL.

    Attributes:
        end: The number of bytes that the complete records take.
        crc: The running checksum at ``end``.
        term: The member's own term, from its Raft hard state.
        vote: The member's vote, from its Raft hard state.
        member_id: The member's ID, or 0 if the WAL is empty.
        cluster_id: The cluster's ID, or 0 if the WAL is empty.
        is_damaged: Whether any record has a bad checksum or type. The content of such a
            record is ignored.
    """

    position: Position
    end: int
    crc: int
    term: int
    vote: int
    member_id: int
    cluster_id: int
    is_damaged: bool = False

    def commit_record(self) -> bytes:
        """Return a record that marks all entries as committed, or b'' if they are.

        A member that starts with --force-new-cluster discards uncommitted entries (see
        restartAsStandaloneNode in etcd's server). But the lost members may have
        committed those entries and acknowledged them to clients.
        """
        if self.position.index <= self.position.committed:
            return b""
        state = message((1, self.term), (2, self.vote), (3, self.position.index))
        return encode_record(STATE, state, crc32c(self.crc, state))


def read(stream: BinaryIO) -> Wal:
    """Read the concatenated files of a WAL, up to the first incomplete record."""
    term = index = committed = crc = end = 0
    own_term = vote = member_id = cluster_id = 0
    is_damaged = False
    for kind, content, checksum, after in records(stream):
        numbers, _ = read_fields(content)
        if kind == DAMAGED:
            is_damaged = True
        elif kind == METADATA:
            member_id = numbers[1]
            cluster_id = numbers[2]
        elif kind == ENTRY:
            term = numbers[2]
            index = numbers[3]
        elif kind == STATE:
            own_term = numbers[1]
            vote = numbers[2]
            committed = numbers[3]
        elif kind == SNAPSHOT and numbers[1] > index:
            index = numbers[1]
            term = numbers[2]
        crc = checksum
        end = after
    position = Position(term, index, committed)
    return Wal(position, end, crc, own_term, vote, member_id, cluster_id, is_damaged)


@dataclass(frozen=True)
class WalBeginning:
    """The information in the first records of a WAL file.

    Attributes:
        has_first_entry: Whether the WAL goes back to the creation of the cluster. The
            WAL of a member that joined later may start with a snapshot instead.
        is_empty: Whether the cluster was created without data, as opposed to being
            restored from a snapshot.
    """

    cluster_id: int = 0
    has_first_entry: bool = False
    is_empty: bool = False
    member_id: int = 0


def read_beginning(stream: BinaryIO) -> WalBeginning:
    """Read the first records of a WAL to find out how the cluster was created.

    A cluster's first entries add its members. If a snapshot record comes before the
    first leader's entry, the cluster was created by a restore.
    """
    cluster_id = member_id = 0
    has_first_entry = is_empty = False
    for kind, content, _, _ in records(stream):
        numbers, _ = read_fields(content)
        if kind == METADATA:
            member_id = numbers[1]
            cluster_id = numbers[2]
        elif (kind == SNAPSHOT and numbers[1]) or (kind == DAMAGED and has_first_entry):
            break
        elif kind == ENTRY:
            has_first_entry = has_first_entry or numbers[3] == 1
            changes_members = numbers[1] > 0
            if not changes_members:
                is_empty = has_first_entry
                break
    return WalBeginning(cluster_id, has_first_entry, is_empty, member_id)


def records(
    stream: BinaryIO, previous_crc: int = 0
) -> Iterator[tuple[int, bytes, int, int]]:
    """Yield the type, content, checksum and end offset of each complete record.

    A record with a bad checksum may be torn: the power failed before all of its sectors
    were written, or etcd is still writing it. Such a record was never acknowledged to a
    client, so the WAL ends before it. Any other bad record is yielded as ``DAMAGED``,
    because the WAL continues after it and stopping there would silently lose writes.

    ``previous_crc`` is needed only if the stream starts in the middle of a file.
    """
    end = 0
    while True:
        record, size = _read_frame(stream)
        if not record:
            return
        kind, content, crc = _parse_record(record)
        # Each file starts with the checksum of the earlier files, which may be gone.
        if kind != CHECKSUM and crc32c(previous_crc, content) != crc:
            if _may_be_torn(record):
                return
            kind = DAMAGED
        elif kind not in _CONTENTS or not _CONTENTS[kind].match(content):
            if not crc and _may_be_torn(record):
                return
            kind = DAMAGED
        previous_crc = crc
        end += size
        yield kind, content, crc, end


def find_intact_record(file: BinaryIO, start: int) -> tuple[int, int] | None:
    """Search a damaged file from ``start`` for two records whose checksums chain.

    Return the offset of the second record and the checksum of the first. The first
    record itself cannot be verified, because its checksum continues a lost one.
    """
    for position in _possible_records(file, start):
        file.seek(position)
        _, _, crc = _parse_record(_read_frame(file)[0])
        second = file.tell()
        kind, content, next_crc = _parse_record(_read_frame(file)[0])
        if kind in _CONTENTS and content and crc32c(crc, content) == next_crc:
            return second, crc
    return None


def _possible_records(file: BinaryIO, start: int) -> Iterator[int]:
    """Yield the offsets, all multiples of 8, at which a frame seems to start."""
    for offset in count(start + 8, _SEARCH_CHUNK):
        file.seek(offset)
        if not (chunk := file.read(_SEARCH_CHUNK)):
            return
        for match in _RECORD_START.finditer(chunk):
            if match.start() % 8 == 0:
                yield offset + match.start() - 8


def _read_frame(stream: BinaryIO) -> tuple[bytes, int]:
    """Return the next record and the size of its frame; b'' if it is incomplete."""
    head = stream.read(8)
    frame = int.from_bytes(head, "little")
    length = frame & ((1 << 56) - 1)
    padding = (frame >> 56) & 7 if frame >> 63 else 0
    if len(head) < 8 or not length or length > MAX_RECORD:
        return b"", 0
    record = stream.read(length + padding)
    if len(record) < length + padding:
        return b"", 0
    return record[:length], 8 + len(record)


def first_record_size(records: bytes) -> int:
    """Return an upper bound for the size of the first frame in ``records``."""
    return 8 + int.from_bytes(records[:7], "little") + 7


def _may_be_torn(record: bytes) -> bool:
    """Return whether a record has a sector of zeros, or starts or ends with a zero."""
    return not record[0] or not record[-1] or SECTOR in record


def _parse_record(record: bytes) -> tuple[int, bytes, int]:
    numbers, strings = read_fields(record)
    return numbers[1], strings[3], numbers[2]


def encode_record(kind: int, content: bytes, checksum: int) -> bytes:
    """Encode a record with its 8-byte length and padding, as etcd writes it.

    ``checksum`` is the running checksum, including this record's content.
    """
    data = message((1, kind), (2, checksum))
    if content:
        data += message((3, content))
    padding = -len(data) % 8
    frame = len(data) | ((0x80 | padding) << 56 if padding else 0)
    return frame.to_bytes(8, "little") + data + bytes(padding)
