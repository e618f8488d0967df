"""Read the entries of a member's WAL, and the client requests in them.

A WAL contains neither timestamps nor revisions. A request in the WAL did not
necessarily change anything: etcd may have rejected it, or its condition may have been
false.

The WAL is as sensitive as the data. It contains every value written, and etcd 3.4 also
writes passwords to it.
"""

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
    # A v2 API request. 3.4 and 3.5 use these for member attributes and the cluster
    # version.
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
# Decode this many bytes of entries at a time. Python is about 20% faster when it does
# one kind of work for a while.
READ_AHEAD = 128 << 10
RESTORE_WITHOUT_WAL_HINT = (
    "to list the backups: `inv snapshot.list`; to restore one without its later"
    " writes: `inv restore NAME`"
)
# The prefixes of the kinds that are writes, and the suffixes of the exceptions.
_WRITES = ("put", "delete", "txn", "user ", "role ", "auth enable", "auth disable")
_READS = (" get", " list")


@dataclass(slots=True)
class WalEntry:
    """An entry of the WAL.

    ``data`` is the encoded request. It is b'' for a membership change, and for the
    empty entry that every new leader writes.
    """

    index: int
    term: int
    data: bytes


class Request(NamedTuple):
    """A request from a client or from etcd itself.

    Attributes:
        kind: The type of request, usually a value of ``KINDS``.
        client: The CN of the client's certificate or the user that it logged in as, or
            '' if it has neither.
        member: The lowest 16 bits of the ID of the member that received the request.
        content: The encoded message for this kind, such as a PutRequest.
        auth_revision: The revision of the users and roles when the request was sent.
    """

    kind: str
    client: str
    member: int
    content: bytes
    auth_revision: int = 0

    @property
    def is_write(self) -> bool:
        """Whether it may change keys, users or roles, whose loss a client notices."""
        return self.kind.startswith(_WRITES) and not self.kind.endswith(_READS)


def last_entry_in(snapshot: Path) -> int:
    """Return a snapshot's consistent index: the last WAL entry that it includes."""
    with Database(snapshot) as db:
        return last_entry_of(db)


def last_entry_of(db: Database) -> int:
    # etcd 3.4 stores no index until the first key is written.
    return int.from_bytes(dict(db.bucket(b"meta")).get(b"consistent_index", b""))


class EntryReader:
    """A reader for the consecutive files of one WAL.

    Attributes:
        tail: The last entries, which the WAL does not mark as committed yet. A new
            leader may replace them.
        end: The offset in the last file at which its last complete record ends.
        ends_in_damage: Whether a record is damaged and no entry follows it.
    """

    def __init__(self) -> None:
        self.tail: deque[WalEntry] = deque()
        self.end = 0
        self.ends_in_damage = False
        self._committed = 0

    def committed_in(self, stream: BinaryIO, crc: int = 0) -> Iterator[WalEntry]:
        """Read the next file, and yield the entries that it marks as committed.

        The indexes can have gaps: after a damaged record, and where the member fell so
        far behind that the leader sent it a snapshot. ``crc`` is the previous checksum,
        if the stream starts in the middle of a file.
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
            elif kind == wal.SNAPSHOT:  # the snapshot may supersede these entries
                index = read_fields(content)[0][1]
                while tail and tail[0].index <= index:
                    tail.popleft()
            elif kind == wal.DAMAGED:
                tail.clear()  # the damaged record may have replaced them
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
    """Yield all entries, even uncommitted ones, from concatenated WAL files."""
    reader = EntryReader()
    yield from reader.committed_in(stream)
    yield from reader.tail


def parse_request(entry: WalEntry) -> Request | None:
    """Return the request in an entry, or None if the entry has no request.

    For an unknown type of request, ``kind`` is the field number as a string.
    """
    format_, error = _request_format()
    try:
        request = format_.FromString(entry.data)
    except error:
        raise DamagedData(
            f"entry {entry.index} of the WAL is damaged: it is not a valid request",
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
    """Import protobuf lazily, so that `status` can load this module without delay."""
    from etcdops.formats.etcd_files.raft_messages import DecodeError, InternalRequest

    return InternalRequest, DecodeError
