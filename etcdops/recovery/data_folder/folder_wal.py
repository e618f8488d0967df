"""The WAL in a data folder: which entries it has, and where it is damaged."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from etcdops.atomic_file import file_errors
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.wal_entries import EntryReader, WalEntry, parse_request
from etcdops.recovery.replay.etcd_requests import new_cluster_version
from etcdops.recovery.replay.recording import Logged
from etcdops.recovery.repository.wal_reader import FILE_SIZE, has_more


@dataclass
class FolderWal:
    """``stretches``: the indexes of its entries, with a gap between any two of them.

    ``committed``: the last entry of which it says that. ``versions``: the minor release
    of the cluster from an entry on. ``members``: the lowest 16 bits of the id of each
    member that has taken a request. ``bad_end``: why entries may be missing after its
    last one. ``is_torn``: it ends with a record that was not written in full.
    """

    files: Sequence[Path]
    beginning: wal.Beginning = field(default_factory=wal.Beginning)
    stretches: list[range] = field(default_factory=list)
    committed: int = 0
    versions: dict[int, str] = field(default_factory=dict)
    members: set[int] = field(default_factory=set)
    bad_end: str = "the folder has no WAL"
    is_torn: bool = False

    @classmethod
    def read(cls, files: Sequence[Path]) -> FolderWal:
        self = cls(files)
        for file in files[:1]:
            with file_errors(file, "read"), file.open("rb") as stream:
                self.beginning = wal.read_beginning(stream)
        for entry in self._entries():
            self._note(entry)
        own = {self.beginning.member_id & 0xFFFF}
        self.members = (self.members | own) - {0}
        return self

    def __str__(self) -> str:
        if not self.stretches:
            return "the WAL has no entry that can be read"
        spans = [f"{one.start} to {one[-1]}" for one in self.stretches]
        if len(spans) > 3:
            spans[1:-1] = ["..."]
        return f"the WAL has the entries {', '.join(spans)}"

    @property
    def first(self) -> int:
        return self.stretches[0].start if self.stretches else 0

    @property
    def last(self) -> int:
        return self.stretches[-1][-1] if self.stretches else 0

    def reach_from(self, entry: int) -> int:
        """The last entry to which it leads from the state after ``entry``."""
        return next((one[-1] for one in self.stretches if entry + 1 in one), entry)

    def trouble_after(self, entry: int) -> str:
        """Why a replay that has ended with ``entry`` may lack writes; '' if not."""
        if later := next((one for one in self.stretches if one.start > entry), None):
            return (
                f"the WAL is damaged or has a gap after entry {entry}, so its entries"
                f" {later.start} to {self.last} cannot be replayed"
            )
        if entry > self.last and not self.bad_end:
            return f"the WAL ends with entry {self.last}, before the database's {entry}"
        return self.bad_end

    def entries_from(self, first: int) -> Iterator[WalEntry]:
        """Up to the next gap. The last ones may not be committed."""
        wanted = range(first, self.reach_from(first - 1) + 1)
        for entry in self._entries() if wanted else ():
            if entry.index == first:
                yield entry
                first += 1
                if first not in wanted:
                    return

    def _entries(self) -> Iterator[WalEntry]:
        reader = EntryReader()
        for file in self.files:
            with file_errors(file, "read"), file.open("rb") as stream:
                for entry in reader.committed_in(stream):
                    self.committed = max(self.committed, entry.index)
                    yield entry
                if file == self.files[-1]:
                    self._look_at_end(file, stream, reader)
                elif _is_torn(stream, reader):
                    reader.tail.clear()  # the lost records may have replaced them
        yield from reader.tail

    def _look_at_end(self, file: Path, stream: BinaryIO, reader: EntryReader) -> None:
        size = file.stat().st_size
        is_read_to_end = stream.tell() == size  # etcd keeps zeros ready there
        self.bad_end = ""
        if reader.ends_in_damage or has_more(stream) or not reader.end:
            self.bad_end = f"the WAL is damaged in its last file, {file.name}"
        elif FILE_SIZE <= reader.end == size:
            self.bad_end = f"the WAL's file after {file.name} is missing"
        elif is_read_to_end:
            self.bad_end = f"the WAL's last file, {file.name}, seems to be cut off"
        self.is_torn = not self.bad_end and _is_torn(stream, reader)

    def _note(self, entry: WalEntry) -> None:
        stretches = self.stretches
        if stretches and entry.index == stretches[-1].stop:
            stretches[-1] = range(stretches[-1].start, entry.index + 1)
        elif entry.index > self.last:
            stretches.append(range(entry.index, entry.index + 1))
        if not (request := parse_request(entry)):
            return
        self.members.add(request.member)
        if version := new_cluster_version(Logged(entry.data, request)):
            self.versions[entry.index + 1] = version


def _is_torn(stream: BinaryIO, reader: EntryReader) -> bool:
    """Whether anything but zeros follows the last complete record."""
    stream.seek(reader.end)
    return has_more(stream)
