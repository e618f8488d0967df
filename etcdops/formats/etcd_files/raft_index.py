"""Raises the raft index in the data that `etcdutl snapshot restore` has written.

A client's login token ends with the index at which it logged in, and etcd does not
answer until it has reached that index. A restored cluster counts from 1 again, so such
a client would wait for ever. With a higher index, etcd says at once that the token is
invalid, and the client logs in again.

The data then looks as if the member had been sent a snapshot of that index.
"""

from __future__ import annotations

import io

from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message, read_fields


def wal_records_for_index(log: bytes, index: int) -> tuple[int, bytes]:
    """Where the first file of a ``log`` ends, and the records to write there."""
    records = list(wal.records(io.BytesIO(log)))
    last = {kind: content for kind, content, _, _ in records}
    _, _, checksum, end = records[-1]
    # In protobuf, a field that is there twice has the later value.
    snapshot = last[wal.SNAPSHOT] + message((1, index))
    state = last[wal.STATE] + message((3, index))
    added = b""
    for kind, content in ((wal.SNAPSHOT, snapshot), (wal.STATE, state)):
        checksum = crc32c(checksum, content)
        added += wal.encode_record(kind, content, checksum)
    return end, added


def snap_file_for_index(content: bytes, index: int) -> bytes:
    """A file *.snap with this ``content``, but for ``index``."""
    _, file = read_fields(content)
    _, snapshot = read_fields(file[2])
    numbers, metadata = read_fields(snapshot[2])
    raised = message((1, metadata[1]), (2, index), (3, numbers[3]))
    data = message((1, snapshot[1]), (2, raised))
    return message((1, crc32c(0, data)), (2, data))
