"""Keep clients with auth tokens from the old cluster from hanging after a restore.

A token contains the Raft index at which it was issued, and etcd waits until it reaches
that index (see formats/etcd_files/raft_index.py). This module raises the index in the
staged data on each host, before it replaces the old data.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from functools import cache
from pathlib import Path

from etcdops.formats.etcd_files import raft_index
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host
from etcdops.tasks.restore import host_steps

BLOCK_SIZE = 128 << 10  # bytes per fetch; must match restore.sh


def raise_raft_index(host: Host, id_: str, index: int) -> None:
    """Make the data staged by restore ``id_`` start at Raft index ``index``."""
    staged = Report(host_steps.step(host, "show_staged", id_))
    database = _StagedDatabase(host, id_, int(staged["size"]))
    database_offset = database.value_offset(b"meta", b"consistent_index")
    log_offset, records = raft_index.wal_records_for_index(
        b64decode(staged["log"]), index
    )
    snap = b64decode(staged["snap"])  # may be empty: etcd plans to drop this file
    contents = (
        index.to_bytes(8),
        records,
        snap and raft_index.snap_file_for_index(snap, index),
    )
    host_steps.step(
        host,
        "raise_index",
        id_,
        *map(str, (index, database_offset, log_offset)),
        *(b64encode(content).decode() for content in contents),
    )


class _StagedDatabase(Database):
    """The staged database on a host, fetched on demand in blocks."""

    def __init__(self, host: Host, id_: str, size: int) -> None:
        self.path = Path(f"{host.name}:restore-{id_}")
        self._size = size

        @cache
        def block(number: int) -> bytes:
            return b64decode(host_steps.step(host, "send_block", id_, str(number)))

        self._block = block

    def _read(self, offset: int, length: int) -> bytes:
        first, start = divmod(offset, BLOCK_SIZE)
        numbers = range(first, (offset + length - 1) // BLOCK_SIZE + 1)
        return b"".join(map(self._block, numbers))[start : start + length]
