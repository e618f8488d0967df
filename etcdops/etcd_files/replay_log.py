"""Writes the log with which a restored member repeats what was written after a backup.

`etcdutl snapshot restore` makes a member whose log is as good as empty. If its log is
replaced by this one, etcd applies the entries when it starts, in the same order as the
old members did. So it comes to the same revisions.

Compactions are left out. So the new member has the whole history since the backup,
whatever was compacted since.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors
from etcdops.errors import Refused
from etcdops.etcd_files import wal
from etcdops.etcd_files.crc32c import crc32c
from etcdops.etcd_files.log_entries import KINDS, LogEntry, parse_request
from etcdops.etcd_files.protobuf import message

# How files/replay.sh restores the backup. etcd makes the ids of a member and of its
# cluster from these.
PEER_URL = "https://127.0.0.1:1"
TOKEN = "replay"  # noqa: S105 - of the cluster, and no secret
# the first entry of a restored member adds the member itself
RESTORED = 1
LEFT_OUT = {
    "compact",
    # These are about the members of the old cluster, and would change the new one.
    "members",
    "cluster version",
    "member attributes",
    "downgrade",
    "downgrade version test",
}


def write_log(entries: Iterable[LogEntry], first: int, last: int, target: Path) -> int:
    """Write a log with the entries from ``first`` to ``last`` to the new file
    ``target``.

    Returns the index that the last of them has there. ``Refused`` if one is missing, or
    if its kind is not known.
    """
    with file_errors(target), create_private(target) as file:
        log = _NewLog()
        file.write(log.begin())
        expected = first
        for entry in entries:
            if entry.index == expected <= last:
                file.write(log.append(entry))
                expected += 1
        if expected <= last:
            raise Refused(
                f"its log has no entry {expected}, or a damaged one, and {last} is"
                " needed, too",
                hint="another member may have all of them",
                kind="log-has-gap",
            )
        file.write(log.end())
    return log.index


class _NewLog:
    """The log of a member of its own cluster, which has just been restored."""

    def __init__(self) -> None:
        self.member_id = _id(f"{PEER_URL}{TOKEN}".encode())
        self.index = RESTORED
        self.term = 1
        self.checksum = 0

    def begin(self) -> bytes:
        cluster_id = _id(self.member_id.to_bytes(8))
        voters = message((1, self.member_id))
        snapshot = message((1, self.index), (2, self.term), (3, voters))
        return (
            self._add(wal.CHECKSUM, b"")
            + self._add(wal.METADATA, message((1, self.member_id), (2, cluster_id)))
            + self._add(wal.SNAPSHOT, snapshot)
        )

    def append(self, entry: LogEntry) -> bytes:
        """Add an entry as the next one. One that does not belong into the new cluster
        is there without its data, and does nothing."""
        self.index += 1
        self.term = max(self.term, entry.term)
        content = message((1, 0), (2, self.term), (3, self.index))
        if not _is_left_out(entry):
            content += message((4, entry.data))
        return self._add(wal.ENTRY, content)

    def end(self) -> bytes:
        """All entries are committed. etcd expects some zeros at the end."""
        state = message((1, self.term), (2, self.member_id), (3, self.index))
        return self._add(wal.STATE, state) + bytes(4096)

    def _add(self, kind: int, content: bytes) -> bytes:
        self.checksum = crc32c(self.checksum, content)
        return wal.encode_record(kind, content, self.checksum)


def _is_left_out(entry: LogEntry) -> bool:
    request = parse_request(entry)
    if request and request.kind not in KINDS.values():
        raise Refused(
            f"the log has a request of the unknown kind {request.kind} (entry"
            f" {entry.index})",
            hint="a newer etcdops may know it",
            kind="unknown-request",
        )
    return not request or request.kind in LEFT_OUT


def _id(data: bytes) -> int:
    """As etcd makes ids (server/etcdserver/api/membership)."""
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:8])
