"""Read the requests that a member of the old cluster has logged since a snapshot.

The first read happens while the member is serving. The read after it has stopped then
transfers only the remainder, which keeps the downtime short.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from etcdops import host_scripts
from etcdops.errors import HostError
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.raft_messages import RaftEntry
from etcdops.formats.etcd_files.wal_entries import WalEntry, parse_request
from etcdops.formats.etcd_state.leases import Revocation
from etcdops.formats.etcd_state.operations import DECODERS, Operation
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.remote.ssh import Host


@dataclass
class WalCursor:
    """A position in one member's WAL, which starts after the entry ``after``."""

    after: int
    _last_entry: int = field(init=False, default=0)
    # The start of the last record that was read, and the checksum before it. Reading
    # that record again proves that the next read continues the same files.
    _resume_at: tuple[int, int] = field(init=False, default=(0, 0))

    def fetch(self, host: Host, work: Path) -> Iterator[Operation | Revocation]:
        """Yield the new requests on keys, including those that are not committed.

        Raise ``OpsError`` if any may be missing.
        """
        path = work / f"{host.name}-wal-tail"
        arguments = str(self.after + 1), str(self._resume_at[0])
        script = partial(host.run, host_scripts.WAL_TAIL, *arguments)
        try:
            fetch_file(host, script, path, lambda *_: None)
            yield from self.read(path)
        finally:
            path.unlink(missing_ok=True)

    def read(self, path: Path) -> Iterator[Operation | Revocation]:
        start, crc = previous = self._resume_at
        with path.open("rb") as stream:
            for kind, content, checksum, end in wal.records(stream, crc):
                entry = self._new_entry(kind, content)
                request = entry and parse_request(entry)
                if request and request.kind in DECODERS:
                    yield DECODERS[request.kind](request.content)
                elif request and request.kind == "lease revoke":
                    yield Revocation(read_fields(request.content)[0][1])
                self._resume_at = previous
                previous = start + end, checksum
        if previous == (start, crc):
            raise HostError("its WAL does not continue where it was last read")

    def _new_entry(self, kind: int, content: bytes) -> WalEntry | None:
        """Return the record's entry if it follows ``after``, and check for gaps."""
        known = max(self.after, self._last_entry)
        entry = RaftEntry.FromString(content) if kind == wal.ENTRY else None
        if kind == wal.DAMAGED:
            raise HostError("its WAL is damaged")
        skips_entries = kind == wal.SNAPSHOT and read_fields(content)[0][1] > known
        if skips_entries or (entry and entry.index > known + 1):
            raise HostError(f"its WAL is missing entry {known + 1}")
        if not entry or entry.index <= self.after:
            return None
        self._last_entry = entry.index
        data = b"" if entry.changes_members else entry.data
        return WalEntry(entry.index, entry.term, data)
