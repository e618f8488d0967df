"""Follow the WAL of one member, and turn its committed entries into segments."""

import io
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta

from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.wal_entries import EntryReader, WalEntry
from etcdops.output import MIB
from etcdops.recovery.repository.store_health import lost_writes_reason
from etcdops.recovery.store.archive.file_names import (
    NO_MARK,
    ArchiveFile,
    WalPosition,
    mark_of,
)
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import Witness
from etcdops.tasks.backup.archiver.remote_wal import MemberSample, RemoteWal
from etcdops.tolerated import tolerate

# Bytes per read. A WAL file is preallocated to 64 MB, so most of a new one is zeros.
READ_SIZE = MIB
SEGMENT_SIZE = 8 * MIB  # bytes of entry data at which a segment is closed
# A member may apply an entry just before writing it to the WAL, so retry at the end.
MAX_ATTEMPTS_AT_END = 5
RETRY_INTERVAL = 0.2  # seconds
# If samples are further apart, the host's own records supply the times in between.
MAX_SAMPLE_GAP = timedelta(seconds=60)
# HashKV reads the member's entire database, so limit it to this fraction of the time.
HASH_TIME_FRACTION = 0.005


class MissingEntry(HostError):
    """The member's WAL does not contain the next entry to archive."""


class WalDiverged(OpsError):
    """The cluster has lost entries that are already in the archive."""

    def __init__(self, end: WalPosition, member: str) -> None:
        reason = lost_writes_reason(end, member)
        super().__init__(reason.message, hint=reason.hint)


class WalTail:
    """A reader of one member's WAL, starting after the position ``end``."""

    def __init__(self, remote: RemoteWal, cluster_id: str, end: WalPosition) -> None:
        self.remote = remote
        self.end = end
        self._cluster_id = cluster_id
        self._reader = EntryReader()
        # The position of the next record, and the running checksum of those before it.
        self._file: int | None = None
        self._offset = 0
        self._crc = 0
        self._hashed: Witness | None = None
        self._next_hash = 0.0

    def next_segment(self, sample: MemberSample) -> Segment:
        """Return the entries up to ``sample``, or about ``SEGMENT_SIZE`` of them.

        Only a segment that reaches the sample includes times and witnesses.
        """
        if sample.cluster_id != self._cluster_id:
            raise MissingEntry(
                "it now belongs to a different cluster", host=self.remote.name
            )
        if sample.status.applied < self.end.entry:
            raise WalDiverged(self.end, self.remote.name)
        entries = self._read_up_to(sample, sample.status.applied)
        end = self.end = self._end_after(entries)
        if end.entry < sample.status.applied:
            return Segment(self._cluster_id, end, entries)
        times = [*self._times_before(sample.record), sample.record]
        self.end = replace(end, time=sample.time, revision=sample.revision)
        self._hash_if_due(sample)
        release = sample.status.version
        return Segment(
            self._cluster_id,
            self.end,
            entries,
            times,
            release,
            self._hashed,
            sample.auth,
        )

    def segments_before(
        self, later: ArchiveFile, sample: MemberSample
    ) -> Iterator[Segment]:
        """Yield segments with the entries that are missing before ``later``."""
        last = later.first - 1
        if sample.cluster_id != self._cluster_id or sample.status.applied < last:
            raise self._missing_entry(last)
        while self.end.entry < last:
            entries = self._read_up_to(sample, last)[: last - self.end.entry]
            self.end = self._end_after(entries)
            is_last = self.end.entry == last
            times = self._times_before(later.end.record) if is_last else []
            yield Segment(self._cluster_id, self.end, entries, times)

    def _end_after(self, entries: list[WalEntry]) -> WalPosition:
        """Return the position after ``entries``.

        Its time and revision do not advance, because ``entries`` may not include all
        writes up to the sample.
        """
        if not entries:
            return self.end
        return replace(self.end, entry=entries[-1].index, mark=mark_of(entries[-1]))

    def _hash_if_due(self, sample: MemberSample) -> None:
        started = time.monotonic()
        is_known = self._hashed and self._hashed.revision == sample.revision
        if is_known or started < self._next_hash:
            return
        with tolerate(HostError):  # the hash is optional; the segment is not
            self._hashed = self.remote.hash_after(sample)
        self._next_hash = started + (time.monotonic() - started) / HASH_TIME_FRACTION

    def _read_up_to(self, sample: MemberSample, last: int) -> list[WalEntry]:
        entries: list[WalEntry] = []
        size = attempts = 0
        # On the first read, also reread the last archived entry, to detect divergence.
        seen = -1 if self._file is None else self.end.entry
        while seen < last and size < SEGMENT_SIZE:
            committed = self._read_next(sample)
            if committed is None:
                attempts += 1
                if attempts == MAX_ATTEMPTS_AT_END:
                    message = f"its WAL ends before entry {last}"
                    raise HostError(message, host=self.remote.name)
                time.sleep(RETRY_INTERVAL)
            for entry in committed or ():
                seen = max(seen, entry.index)
                if self._is_next(entry, self.end.entry + len(entries) + 1):
                    entries.append(entry)
                    size += len(entry.data)
        return entries

    def _is_next(self, entry: WalEntry, index: int) -> bool:
        if entry.index > index:
            raise self._missing_entry(index)
        end = self.end
        if entry.index == end.entry and end.mark not in (NO_MARK, mark_of(entry)):
            raise WalDiverged(end, self.remote.name)
        return entry.index == index

    def _read_next(self, sample: MemberSample) -> list[WalEntry] | None:
        """Return the committed entries in the next records, or None at the end."""
        records = self._next_records()
        entries = list(self._reader.committed_in(io.BytesIO(records)))
        # The commit index in the WAL lags behind. An applied entry is committed, as are
        # all before it, but until the member has written it, an entry from an earlier
        # leader may have the same index. So the term must match too.
        tail = self._reader.tail
        applied = (sample.status.applied, sample.status.term)
        if any((entry.index, entry.term) == applied for entry in tail):
            while tail and tail[0].index <= sample.status.applied:
                entries.append(tail.popleft())
        return entries if entries or records else None

    def _next_records(self) -> bytes:
        """Return the next complete records, or b'' at the end of the WAL.

        They are preceded by a checksum record, so that they can be parsed on their own.
        """
        if self._file is None:
            self._file = self._first_file()
        head = wal.encode_record(wal.CHECKSUM, b"", self._crc)
        content, is_complete = self.remote.read(self._file, self._offset, READ_SIZE)
        if (
            len(content) == READ_SIZE
            and (size := wal.first_record_size(content)) > READ_SIZE
        ):
            content, is_complete = self.remote.read(self._file, self._offset, size)
        if self._offset == 0:
            self._require_same_cluster(content)
        records = head + content
        _, *read = wal.records(io.BytesIO(records))
        if not read and is_complete:
            self._file += 1
            self._offset = 0
            return head
        if not read:
            return b""
        if read[0][0] == wal.DAMAGED:  # the file may have been replaced
            raise self._missing_entry(self.end.entry + 1)
        _, _, self._crc, end = read[-1]
        self._offset += end - len(head)
        return records[:end]

    def _require_same_cluster(self, beginning: bytes) -> None:
        """Check the WAL's cluster ID, because entry indexes repeat after a restore."""
        id_ = wal.read_beginning(io.BytesIO(beginning)).cluster_id
        if id_ and f"{id_:x}" != self._cluster_id:
            raise HostError(
                "its WAL belongs to a different cluster", host=self.remote.name
            )

    def _first_file(self) -> int:
        for entry in (self.end.entry, self.end.entry + 1):
            if (file := self.remote.file_with(entry)) is not None:
                return file
        raise self._missing_entry(self.end.entry + 1)

    def _times_before(self, later: RevisionTime) -> list[RevisionTime]:
        if later.time - self.end.time <= MAX_SAMPLE_GAP:
            return []
        return [
            record
            for record in self.remote.recorded_times(self._cluster_id)
            if self.end.time < record.time < later.time
            and self.end.revision <= record.revision <= later.revision
        ]

    def _missing_entry(self, index: int) -> MissingEntry:
        message = f"entry {index} in its WAL is missing or damaged"
        return MissingEntry(message, host=self.remote.name)
