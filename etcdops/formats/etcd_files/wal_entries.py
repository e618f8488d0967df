"""Reads the entries of a member's write-ahead log: each request that the cluster has
agreed on, with the name of the client that sent it.

A WAL has neither times nor revisions. That a request is in it does not mean that it
changed anything: etcd may have refused it, or its condition was not met.

The WAL is as secret as the data: it has all values, and etcd 3.4 writes passwords into
it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

from etcdops.errors import DamagedData
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.protobuf import all_strings, read_fields

if TYPE_CHECKING:
    from etcdops.formats.etcd_files.raft_messages import InternalRequest

# The fields of an InternalRaftRequest (etcd's raft_internal.proto). All releases from
# 3.4 to 3.7 have the same numbers.
HEADER = 100
KINDS = {
    # A request of etcd's old API. 3.4 and 3.5 write them for members and the version.
    2: "members",
    4: "put",
    5: "delete",
    6: "txn",
    7: "compact",
    8: "lease grant",
    9: "lease revoke",
    10: "alarm",
    11: "lease checkpoint",
    1000: "auth enable",
    1011: "auth disable",
    1012: "log in",
    1013: "auth status",
    1100: "user add",
    1101: "user delete",
    1102: "user get",
    1103: "user password",
    1104: "user grant role",
    1105: "user revoke role",
    1106: "user list",
    1107: "role list",
    1200: "role add",
    1201: "role delete",
    1202: "role get",
    1203: "role grant permission",
    1204: "role revoke permission",
    1300: "cluster version",
    1301: "member attributes",
    1302: "downgrade",
    9900: "downgrade version test",
}
# Bytes. Python is a fifth faster if it does one kind of work for a while.
READ_AHEAD = 128 << 10
RESTORE_WITHOUT_WAL_HINT = (
    "to list the backups: `inv snapshot.list`; to restore one without its later"
    " writes: `inv restore NAME`"
)


@dataclass(slots=True)
class WalEntry:
    """An entry of the WAL.

    ``data`` is a request; b'' if the entry changes the member list, or if a new leader
    wrote it, as each one does.
    """

    index: int
    term: int
    data: bytes


class Request(NamedTuple):
    """What a client, or etcd itself, has asked for.

    ``client`` is the CN of its certificate, or the user that it has logged in as; '' if
    it has neither. ``member`` has the lowest 16 bits of the id of the member that took
    the request. ``content`` is the message of this ``kind``, such as a PutRequest.
    ``auth_revision``: how often users and roles had changed when it was sent.
    """

    kind: str
    client: str
    member: int
    content: bytes
    auth_revision: int = 0


def last_entry_in(snapshot: Path) -> int:
    """The last entry of the WAL whose effect is in a snapshot."""
    with Database(snapshot) as db:
        # 3.4 has none as long as no key was written
        return int.from_bytes(dict(db.bucket(b"meta")).get(b"consistent_index", b""))


class EntryReader:
    """Reads the files of one WAL, one after the other.

    ``tail`` has the last entries, of which the WAL does not say that they are
    committed. A new leader may replace them. ``end``: where in its file the last
    complete record ends. ``ends_in_damage``: no entry follows the last damaged record.
    """

    def __init__(self) -> None:
        self.tail: deque[WalEntry] = deque()
        self.end = 0
        self.ends_in_damage = False
        self._committed = 0

    def committed_in(self, stream: BinaryIO, crc: int = 0) -> Iterator[WalEntry]:
        """The committed entries in the next file.

        If a member was sent a snapshot because it had been away for long, the entries
        before that are missing: the indexes then have a gap. A damaged record leaves a
        gap, too. ``crc`` is the previous checksum, if the stream starts in mid-file.
        """
        from etcdops.formats.etcd_files.raft_messages import (
            DecodeError,
            HardState,
            RaftEntry,
        )

        tail = self.tail
        ready: list[WalEntry] = []
        limit = READ_AHEAD
        end = 0
        for kind, content, _, end in wal.records(stream, crc):
            try:
                if kind == wal.ENTRY:
                    entry = RaftEntry.FromString(content)
                elif kind == wal.STATE:
                    self._committed = HardState.FromString(content).committed
            except DecodeError:
                kind = wal.DAMAGED
            if kind == wal.ENTRY:
                index = entry.index
                while tail and tail[-1].index >= index:
                    tail.pop()
                data = b"" if entry.changes_members else entry.data
                tail.append(WalEntry(index, entry.term, data))
                self.ends_in_damage = False
            elif kind == wal.SNAPSHOT:  # what it stands for may be other entries
                index = read_fields(content)[0][1]
                while tail and tail[0].index <= index:
                    tail.popleft()
            elif kind == wal.DAMAGED:
                tail.clear()  # it may have replaced them
                self.ends_in_damage = True
            while tail and tail[0].index <= self._committed:
                ready.append(tail.popleft())
            if end > limit:
                yield from ready
                ready.clear()
                limit = end + READ_AHEAD
        self.end = end
        yield from ready


def read_entries(stream: BinaryIO) -> Iterator[WalEntry]:
    """All entries in the files of a WAL, which follow each other in ``stream``."""
    reader = EntryReader()
    yield from reader.committed_in(stream)
    yield from reader.tail


def parse_request(entry: WalEntry) -> Request | None:
    """The request in an entry; None if it has none.

    The kind of a request that no known release writes is its number.
    """
    format_, error = _request_format()
    try:
        request = format_.FromString(entry.data)
    except error:
        raise DamagedData(
            f"entry {entry.index} of the WAL is damaged: it is no request",
            hint=RESTORE_WITHOUT_WAL_HINT,
        ) from None
    kind = request.WhichOneof("kind")
    if kind and not request.v2_request:
        content = getattr(request, kind)
    else:
        others = [field for field in all_strings(entry.data) if field[0] != HEADER]
        if not others:
            return None
        number, content = others[0]
        kind = KINDS.get(number, str(number))
    header = request.header
    client = header.client.decode(errors="replace")
    member = (header.id or request.id) >> 48
    return Request(kind, client, member, content, header.auth_revision)


@cache
def _request_format() -> tuple[type[InternalRequest], type[Exception]]:
    """`status` needs this module, and must not wait for the library of protobuf."""
    from etcdops.formats.etcd_files.raft_messages import DecodeError, InternalRequest

    return InternalRequest, DecodeError
