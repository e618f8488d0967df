"""The protobuf messages in WAL records, with only the fields that etcdops reads.

They are defined in raft.proto and in etcd's raft_internal.proto.
"""

from etcdops.formats.etcd_files.schema import (
    DecodeError,
    Message,
    field,
    protobuf_message,
)

__all__ = ["DecodeError", "HardState", "InternalRequest", "RaftEntry", "RaftMessage"]


@protobuf_message
class RaftEntry(Message):
    changes_members: int = field(1)
    term: int = field(2)
    index: int = field(3)
    data: bytes = field(4)


@protobuf_message
class RaftMessage(Message):
    """A Raft message. ``entries`` follow the entry with ``index`` and ``log_term``."""

    type: int = field(1)
    receiver: int = field(2)
    sender: int = field(3)
    term: int = field(4)
    log_term: int = field(5)
    index: int = field(6)
    entries: list[RaftEntry] = field(7)
    committed: int = field(8)


@protobuf_message
class HardState(Message):
    committed: int = field(3)


@protobuf_message
class Header(Message):
    id: int = field(1)
    client: bytes = field(2)
    auth_revision: int = field(3)


@protobuf_message
class InternalRequest(Message):
    """etcd's InternalRaftRequest, with only the frequent kinds of request."""

    id: int = field(1)
    v2_request: bytes = field(2)
    put: bytes = field(4, is_kind=True)
    delete: bytes = field(5, is_kind=True)
    txn: bytes = field(6, is_kind=True)
    header: Header = field(100)
