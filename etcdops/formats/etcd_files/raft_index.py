"""Raise the Raft index in a data directory that `etcdutl snapshot restore` wrote.

A client's auth token ends with the Raft index at which the client logged in, and etcd
does not respond until it has reached that index. A restored cluster counts from 1
again, so such a client would wait forever. With a higher index, etcd rejects the token
immediately, and the client logs in again.

The modified data looks as if the member had received a Raft snapshot at that index.
"""

import io

from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message, read_fields


def wal_records_for_index(log: bytes, index: int) -> tuple[int, bytes]:
    """Return the end offset of the WAL file ``log``, and the records to write there."""
    records = list(wal.records(io.BytesIO(log)))
    last = {kind: content for kind, content, _, _ in records}
    _, _, checksum, end = records[-1]
    # In protobuf, the last value of a duplicated field wins.
    snapshot = last[wal.SNAPSHOT] + message((1, index))
    state = last[wal.STATE] + message((3, index))
    added = b""
    for kind, content in ((wal.SNAPSHOT, snapshot), (wal.STATE, state)):
        checksum = crc32c(checksum, content)
        added += wal.encode_record(kind, content, checksum)
    return end, added


def snap_file_for_index(content: bytes, index: int) -> bytes:
    """Return the ``content`` of a *.snap file with its index set to ``index``."""
    _, file = read_fields(content)
    _, snapshot = read_fields(file[2])
    numbers, metadata = read_fields(snapshot[2])
    raised = message((1, metadata[1]), (2, index), (3, numbers[3]))
    data = message((1, snapshot[1]), (2, raised))
    return message((1, crc32c(0, data)), (2, data))
