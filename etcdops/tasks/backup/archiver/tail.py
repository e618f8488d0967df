"""Reads what is new in the WAL of one member, and takes only what is committed."""

from __future__ import annotations

import io
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.wal_entries import EntryReader, WalEntry
from etcdops.output import MIB
from etcdops.recovery.repository.store_health import lost_writes
from etcdops.recovery.store.archive.file_names import (
    NO_MARK,
    ArchiveFile,
    End,
    mark_of,
)
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import Witness
from etcdops.tasks.backup.archiver.remote_wal import Look, RemoteWal

# Bytes that are read at once. A file has 64 MB from the start, most of them zeros.
WINDOW = MIB
SEGMENT_SIZE = 8 * MIB  # bytes of requests, after which a segment is stored
# A member may apply an entry a moment before it has written it.
TRIES_AT_END = 5
PAUSE = 0.2  # seconds
# After a longer pause, the records of the host tell the times in between.
LONG_PAUSE = timedelta(seconds=60)
# For its HashKV, a member reads all its data. It does so for this share of the time.
HASH_SHARE = 0.005


class MissingEntry(HostError):
    """The WAL of this member does not have the next entry."""


class OtherWrites(OpsError):
    """The cluster has lost entries that the store has."""

    def __init__(self, end: End, member: str) -> None:
        reason = lost_writes(end, member)
        super().__init__(reason.message, hint=reason.hint)


class WalTail:
    """Goes on after ``end``, in the cluster with the id ``cluster_id``."""

    def __init__(self, remote: RemoteWal, cluster_id: str, end: End) -> None:
        self.remote = remote
        self.end = end
        self._cluster_id = cluster_id
        self._reader = EntryReader()
        # where the next record begins, and the checksum of those before it
        self._file: int | None = None
        self._offset = 0
        self._crc = 0
        self._hashed: Witness | None = None
        self._next_hash = 0.0

    def next_segment(self, look: Look) -> Segment:
        """The entries up to ``look``, or the next part of them if they are many."""
        if look.cluster_id != self._cluster_id:
            raise MissingEntry("it is in another cluster now", host=self.remote.name)
        if look.status.applied < self.end.entry:
            raise OtherWrites(self.end, self.remote.name)
        entries = self._read_up_to(look, look.status.applied)
        end = self.end = self._end_after(entries)
        if end.entry < look.status.applied:
            return Segment(self._cluster_id, end, entries)
        times = [*self._times_before(look.record), look.record]
        self.end = replace(end, time=look.time, revision=look.revision)
        self._hash_if_due(look)
        release = look.status.version
        return Segment(
            self._cluster_id, self.end, entries, times, release, self._hashed, look.auth
        )

    def segments_before(self, later: ArchiveFile, look: Look) -> Iterator[Segment]:
        """The entries that are missing before a file of the archive."""
        last = later.first - 1
        if look.cluster_id != self._cluster_id or look.status.applied < last:
            raise self._gap(last)
        while self.end.entry < last:
            entries = self._read_up_to(look, last)[: last - self.end.entry]
            self.end = self._end_after(entries)
            is_last = self.end.entry == last
            times = self._times_before(later.end.record) if is_last else []
            yield Segment(self._cluster_id, self.end, entries, times)

    def _end_after(self, entries: list[WalEntry]) -> End:
        """Its time and revision stay: the entries may not have all that came since."""
        if not entries:
            return self.end
        return replace(self.end, entry=entries[-1].index, mark=mark_of(entries[-1]))

    def _hash_if_due(self, look: Look) -> None:
        began = time.monotonic()
        is_known = self._hashed and self._hashed.revision == look.revision
        if is_known or began < self._next_hash:
            return
        with suppress(HostError):  # the segment must be stored all the same
            self._hashed = self.remote.hash_after(look)
        self._next_hash = began + (time.monotonic() - began) / HASH_SHARE

    def _read_up_to(self, look: Look, last: int) -> list[WalEntry]:
        entries: list[WalEntry] = []
        size = tries = 0
        seen = -1 if self._file is None else self.end.entry  # at first, it is compared
        while seen < last and size < SEGMENT_SIZE:
            committed = self._read_on(look)
            if committed is None:
                tries += 1
                if tries == TRIES_AT_END:
                    message = f"its WAL ends before entry {last}"
                    raise HostError(message, host=self.remote.name)
                time.sleep(PAUSE)
            for entry in committed or ():
                seen = max(seen, entry.index)
                if self._is_next(entry, self.end.entry + len(entries) + 1):
                    entries.append(entry)
                    size += len(entry.data)
        return entries

    def _is_next(self, entry: WalEntry, index: int) -> bool:
        if entry.index > index:
            raise self._gap(index)
        end = self.end
        if entry.index == end.entry and end.mark not in (NO_MARK, mark_of(entry)):
            raise OtherWrites(end, self.remote.name)
        return entry.index == index

    def _read_on(self, look: Look) -> list[WalEntry] | None:
        """The committed entries in the next records; None at the end of the WAL."""
        records = self._next_records()
        entries = list(self._reader.committed_in(io.BytesIO(records)))
        # A WAL says late what is committed. An applied entry is, and so are all before
        # it. But until the member has written it, an entry of an earlier leader may
        # stand in its place.
        tail = self._reader.tail
        applied = (look.status.applied, look.status.term)
        if any((entry.index, entry.term) == applied for entry in tail):
            while tail and tail[0].index <= look.status.applied:
                entries.append(tail.popleft())
        return entries if entries or records else None

    def _next_records(self) -> bytes:
        """Complete records behind one with their checksum; b'' at the end."""
        if self._file is None:
            self._file = self._first_file()
        head = wal.encode_record(wal.CHECKSUM, b"", self._crc)
        content, is_complete = self.remote.read(self._file, self._offset, WINDOW)
        if len(content) == WINDOW and (size := wal.size_of_first(content)) > WINDOW:
            content, is_complete = self.remote.read(self._file, self._offset, size)
        if self._offset == 0:
            self._require_own(content)
        records = head + content
        _, *read = wal.records(io.BytesIO(records))
        if not read and is_complete:
            self._file += 1
            self._offset = 0
            return head
        if not read:
            return b""
        if read[0][0] == wal.DAMAGED:  # the file may be another one by now
            raise self._gap(self.end.entry + 1)
        _, _, self._crc, end = read[-1]
        self._offset += end - len(head)
        return records[:end]

    def _require_own(self, beginning: bytes) -> None:
        """The entries of the cluster before a restore have the same numbers."""
        id_ = wal.read_beginning(io.BytesIO(beginning)).cluster_id
        if id_ and f"{id_:x}" != self._cluster_id:
            raise HostError("its WAL is that of another cluster", host=self.remote.name)

    def _first_file(self) -> int:
        for entry in (self.end.entry, self.end.entry + 1):
            if (file := self.remote.file_with(entry)) is not None:
                return file
        raise self._gap(self.end.entry + 1)

    def _times_before(self, later: RevisionTime) -> list[RevisionTime]:
        if later.time - self.end.time <= LONG_PAUSE:
            return []
        return [
            record
            for record in self.remote.recorded_times(self._cluster_id)
            if self.end.time < record.time < later.time
            and self.end.revision <= record.revision <= later.revision
        ]

    def _gap(self, index: int) -> MissingEntry:
        message = f"its WAL has no entry {index}, or a damaged one"
        return MissingEntry(message, host=self.remote.name)
