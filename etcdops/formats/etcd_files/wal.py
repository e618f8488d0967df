"""Reads a member's write-ahead log: which entry is its last, and up to where entries
are known to be committed.

The format is that of go.etcd.io/etcd/server/wal. A WAL is a sequence of frames: 8 bytes
with the length of the record and, in the highest byte, of its padding; then the record,
a protobuf message. Each record has the CRC-32C of all content so far. The last file
contains zeros after its last record.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from typing import BinaryIO

from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message, read_fields

# types of a record
METADATA = 1
ENTRY = 2
STATE = 3
CHECKSUM = 4
SNAPSHOT = 5
DAMAGED = -1  # not etcd's: ``records`` gives it to a wrong checksum or type
# The checksum does not cover the type. But each type has other fields: here are their
# tags, and N for a number. A state has a term; an entry that changes members has data.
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
MAX_RECORD = 512 << 20  # bytes; a larger length is no length
# after a power failure, a sector that was not written contains zeros
SECTOR = bytes(512)
_RECORD_START = re.compile(rb"\x08[\x01-\x05]\x10")  # the type, and the checksum's tag
_SEARCH_CHUNK = 1 << 20  # bytes; a multiple of 8


@dataclass(frozen=True, order=True)
class Position:
    """The last entry of a WAL. Positions compare as in raft: by term, then by index.

    ``committed`` is the last entry of which the member knew that a majority has it.
    """

    term: int = 0
    index: int = 0
    committed: int = 0


@dataclass(frozen=True)
class Wal:
    """The complete part of a WAL: its first ``end`` bytes, with the checksum ``crc``.

    ``term`` and ``vote`` are the member's own: raft calls them its hard state.
    ``member_id`` and ``cluster_id`` are 0 if the WAL is empty. ``is_damaged``: one of
    these records has a wrong checksum or type, and its content does not count.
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
        """The record to append to the WAL so that all of its entries are committed; b''
        if they are already.

        A member that starts with --force-new-cluster drops the entries that are not
        committed (restartAsStandaloneNode in etcd's server). But the lost members may
        have committed them, and told clients.
        """
        if self.position.index <= self.position.committed:
            return b""
        state = message((1, self.term), (2, self.vote), (3, self.position.index))
        return encode_record(STATE, state, crc32c(self.crc, state))


def read(stream: BinaryIO) -> Wal:
    """Read the files of a WAL, one after the other, up to the first record that is
    incomplete."""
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
    """What the first records of a WAL's file tell.

    ``has_first_entry``: the WAL begins with its cluster; that of a member which has
    joined later may begin with a snapshot. ``is_empty``: the cluster had no data then,
    as it has after a restore.
    """

    cluster_id: int = 0
    has_first_entry: bool = False
    is_empty: bool = False
    member_id: int = 0


def read_beginning(stream: BinaryIO) -> WalBeginning:
    """The first entries of a cluster add its members. Before the first leader writes
    one, only a restore has recorded a snapshot."""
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
    """The type, content and checksum of each complete record, and where it ends.

    A record with a wrong checksum may be torn: a power failure came before all of its
    sectors were written, or etcd is writing it now. No client was told that it is
    stored, and the WAL ends before it. Any other one is ``DAMAGED``. The WAL goes on
    after that, so to end there would lose writes unseen.

    ``previous_crc`` is needed only if the stream starts in the middle of a file.
    """
    end = 0
    while True:
        record, size = _read_frame(stream)
        if not record:
            return
        kind, content, crc = _parse_record(record)
        # Each file begins with the checksum of the files before it, which may be gone.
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
    """At least as many bytes as the first of these records has, with its frame."""
    return 8 + int.from_bytes(records[:7], "little") + 7


def _may_be_torn(record: bytes) -> bool:
    """Whether it has zeros for a whole sector, or for its part of one."""
    return not record[0] or not record[-1] or SECTOR in record


def _parse_record(record: bytes) -> tuple[int, bytes, int]:
    numbers, strings = read_fields(record)
    return numbers[1], strings[3], numbers[2]


def encode_record(kind: int, content: bytes, checksum: int) -> bytes:
    """A record with the 8 bytes before it, as etcd writes it.

    ``checksum`` is that of all contents up to this one.
    """
    data = message((1, kind), (2, checksum))
    if content:
        data += message((3, content))
    padding = -len(data) % 8
    frame = len(data) | ((0x80 | padding) << 56 if padding else 0)
    return frame.to_bytes(8, "little") + data + bytes(padding)
