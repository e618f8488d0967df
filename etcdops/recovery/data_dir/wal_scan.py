"""Scan a data directory's WAL to find its readable entries and any damage.

Unlike etcd, the scan skips damaged regions and resumes at the next intact record. The
WAL can therefore consist of several ranges of entries with gaps between them.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import BinaryIO

from etcdops import local_files
from etcdops.atomic_file import file_errors
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.canary_writes import CanaryTail
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.wal_entries import EntryReader, WalEntry, parse_request
from etcdops.recovery.data_dir.files import BROKEN
from etcdops.recovery.replay.etcd_requests import new_cluster_version
from etcdops.recovery.replay.replay_input import LoggedRequest
from etcdops.recovery.repository.wal_reader import FILE_SIZE, has_trailing_data


@dataclass
class ScannedWal:
    """A summary of a WAL, with methods that read its entries from disk on demand.

    Attributes:
        ranges: The indexes of the readable entries. Adjacent ranges have a gap between
            them.
        committed: The last entry that the WAL records as committed.
        versions: The cluster's minor versions, keyed by the first entry to which each
            applies.
        members: The low 16 bits of the IDs of the WAL's own member and of each member
            that received a request. The cluster may have had more members.
        terms: The first readable entry of each Raft term.
        last_member_change: The last entry that changes the cluster's members, or 0. The
            entry that adds the first member of a new cluster does not count.
        last_write: The last readable entry that may change keys, users or roles.
        canary_tail: The last entries, in which only the canary has written.
        tail_problem: Why entries may be missing after the last one, or ''.
        is_torn: Whether the WAL ends with a partially written record.
        damaged_files: The names of the files that contain a damaged region.
        compactions: The indexes of the entries that request a compaction.
    """

    files: Sequence[Path]
    beginning: wal.WalBeginning = field(default_factory=wal.WalBeginning)
    ranges: list[range] = field(default_factory=list)
    committed: int = 0
    versions: dict[int, str] = field(default_factory=dict)
    members: set[int] = field(default_factory=set)
    tail_problem: str = "the data directory has no WAL"
    is_torn: bool = False
    damaged_files: set[str] = field(default_factory=set)
    compactions: list[int] = field(default_factory=list)
    terms: dict[int, int] = field(default_factory=dict)
    last_member_change: int = 0
    last_write: wal.Position = field(default_factory=wal.Position)
    canary_tail: CanaryTail = field(default_factory=CanaryTail)

    @classmethod
    def read(cls, files: Sequence[Path]) -> ScannedWal:
        self = cls(files)
        for file in files[:1]:
            with file_errors(file, "read"), file.open("rb") as stream:
                self.beginning = wal.read_beginning(stream)
        for entry in self._entries():
            self._record_entry(entry)
        own = {self.beginning.member_id & 0xFFFF}
        self.members = (self.members | own) - {0}
        return self

    def __str__(self) -> str:
        if not self.ranges:
            return "the WAL has no readable entries"
        spans = [
            f"{entry_range.start} to {entry_range[-1]}" for entry_range in self.ranges
        ]
        if len(spans) > 3:
            spans[1:-1] = ["..."]
        damage = ", ".join(sorted(self.damaged_files))
        text = f"the WAL contains entries {', '.join(spans)}"
        return f"{text} (damage found in {damage})" if damage else text

    @property
    def first(self) -> int:
        return self.ranges[0].start if self.ranges else 0

    @property
    def last(self) -> int:
        return self.ranges[-1][-1] if self.ranges else 0

    @property
    def end(self) -> wal.Position:
        """The last readable entry."""
        return wal.Position(self.term_at(self.last), self.last)

    def term_at(self, entry: int) -> int:
        """Return the term of the last readable entry up to ``entry``, or 0."""
        terms = (term for term, first in self.terms.items() if first <= entry)
        return max(terms, default=0)

    def last_reachable_from(self, entry: int) -> int:
        """Return the last entry that a replay can reach after applying ``entry``."""
        return next(
            (
                entry_range[-1]
                for entry_range in self.ranges
                if entry + 1 in entry_range
            ),
            entry,
        )

    def problem_after(self, entry: int) -> str:
        """Return why a replay that ended at ``entry`` may be missing writes, or ''."""
        if later := next(
            (entry_range for entry_range in self.ranges if entry_range.start > entry),
            None,
        ):
            return (
                f"the WAL is damaged or has a gap after entry {entry}, so entries"
                f" {later.start} to {self.last} cannot be replayed"
            )
        if entry > self.last and not self.tail_problem:
            return (
                f"the WAL ends at entry {self.last}, but the database had already"
                f" reached entry {entry}"
            )
        return self.tail_problem

    def entries_from(self, first: int) -> Iterator[WalEntry]:
        """Yield entries from ``first`` to the next gap, even uncommitted ones."""
        wanted = range(first, self.last_reachable_from(first - 1) + 1)
        for entry in self._entries() if wanted else ():
            if entry.index == first:
                yield entry
                first += 1
                if first not in wanted:
                    return

    def all_entries(self) -> Iterator[WalEntry]:
        """Yield every readable entry in order, continuing past any gaps."""
        last = 0
        for entry in self._entries():
            if entry.index > last:
                last = entry.index
                yield entry

    def entries_up_to(self, last: int) -> Iterator[WalEntry]:
        """Yield the contiguous entries that end at ``last``."""
        for entry_range in self.ranges:
            if last in entry_range:
                entries = self.entries_from(entry_range.start)
                yield from takewhile(lambda entry: entry.index <= last, entries)

    def _entries(self) -> Iterator[WalEntry]:
        reader = EntryReader()
        for file in self.files:
            with file_errors(file, "read"), file.open("rb") as stream:
                for entry in self._committed_in(file, stream, reader):
                    self.committed = max(self.committed, entry.index)
                    yield entry
                if file == self.files[-1]:
                    self._inspect_tail(file, stream, reader)
                elif _is_torn(stream, reader):
                    reader.tail.clear()  # lost records may have superseded these
        yield from reader.tail

    def _committed_in(
        self, file: Path, stream: BinaryIO, reader: EntryReader
    ) -> Iterator[WalEntry]:
        """Yield the committed entries of one file, skipping damaged regions."""
        start = crc = 0
        while True:
            yield from reader.committed_in(stream, crc)
            reader.end += start
            stopped_at = stream.tell()
            if not (intact := wal.find_intact_record(stream, reader.end + 8)):
                stream.seek(stopped_at)
                return
            self.damaged_files.add(file.name)
            start, crc = intact
            stream.seek(start)
            if reader.tail and reader.tail[-1].term != _next_term(stream, crc):
                reader.tail.clear()  # a new leader may have superseded these
            stream.seek(start)
            reader.ends_in_damage = True

    def _inspect_tail(self, file: Path, stream: BinaryIO, reader: EntryReader) -> None:
        size = file.stat().st_size
        is_read_to_end = stream.tell() == size  # normally, preallocated zeros remain
        self.tail_problem = ""
        if reader.ends_in_damage or has_trailing_data(stream) or not reader.end:
            self.tail_problem = f"the last WAL file, {file.name}, is damaged"
        elif FILE_SIZE <= reader.end == size:
            self.tail_problem = f"the WAL file after {file.name} is missing"
        elif is_read_to_end and not _was_repaired(file):
            self.tail_problem = (
                f"the last WAL file, {file.name}, appears to be truncated"
            )
        self.is_torn = not self.tail_problem and _is_torn(stream, reader)

    def _record_entry(self, entry: WalEntry) -> None:
        ranges = self.ranges
        if ranges and entry.index == ranges[-1].stop:
            ranges[-1] = range(ranges[-1].start, entry.index + 1)
        elif entry.index > self.last:
            ranges.append(range(entry.index, entry.index + 1))
            self.canary_tail.restart(wal.Position(entry.term, entry.index - 1))
        if entry.term not in self.terms:
            self.terms[entry.term] = entry.index
        elif not entry.data:  # a leader's own empty entry is the first of its term
            self.last_member_change = entry.index
        if not (request := parse_request(entry)):
            return
        self.members.add(request.member)
        position = wal.Position(entry.term, entry.index)
        if request.is_write:
            self.last_write = position
        self.canary_tail.add(position, request)
        if request.kind == "compact":
            self.compactions.append(entry.index)
        if version := new_cluster_version(LoggedRequest(entry.data, request)):
            self.versions[entry.index + 1] = version


def _next_term(stream: BinaryIO, crc: int) -> int:
    """Return the term of the next entry or hard state in a file, or 0."""
    for kind, content, _, _ in wal.records(stream, crc):
        if kind in (wal.ENTRY, wal.STATE):
            return read_fields(content)[0][2 if kind == wal.ENTRY else 1]
    return 0


def _was_repaired(file: Path) -> bool:
    """Return whether etcd itself truncated the file to remove a torn last record.

    etcd keeps the original file, which shows whether more than that record was lost.
    """
    original = file.with_name(file.name + BROKEN)
    if not local_files.is_file(original):
        return False
    before = ScannedWal.read([original])
    with file.open("rb") as stream:
        now = wal.read(stream)
    is_complete = not before.tail_problem and not before.damaged_files
    return is_complete and now.position.index >= before.last


def _is_torn(stream: BinaryIO, reader: EntryReader) -> bool:
    """Return whether anything other than zeros follows the last complete record."""
    stream.seek(reader.end)
    return has_trailing_data(stream)
