"""Write WAL segments to the store, and read them back."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter

from etcdops.config.settings import Config
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.store.age_keys import AgeKeys, NoMatchingKey
from etcdops.recovery.store.archive import segments
from etcdops.recovery.store.archive.bundles import read_archive_file, segments_in
from etcdops.recovery.store.archive.file_names import (
    ARCHIVE_DIR,
    BUNDLE,
    ArchiveFile,
    parse_listing,
)
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.store import Store
from etcdops.recovery.store.witnesses import AuthWitness, Witness


def archive_files(store: Store) -> list[ArchiveFile]:
    """Return the archive files of all clusters in the store."""
    return parse_listing(store.files(ARCHIVE_DIR))


def add_segment(config: Config, store: Store, segment: Segment) -> ArchiveFile:
    keys = AgeKeys(config.backup.age, config.resolve)
    content = (
        keys.encrypt(segment.compressed()) if keys.recipients else segment.compressed()
    )
    kind = "gz.age" if keys.recipients else "gz"
    file = ArchiveFile(
        segment.cluster_id, segment.first, segment.end, kind, len(content)
    )
    store.put(file.path, content)
    return file


@dataclass
class ArchiveReader:
    """A reader for the archive files of one timeline.

    As it reads, it adds the contents of the segment headers to ``times``, ``witnesses``
    and ``releases``, and records in ``errors`` the failures that leave a gap.
    """

    config: Config
    store: Store
    files: Sequence[ArchiveFile]
    times: set[RevisionTime]
    errors: list[OpsError] = field(default_factory=list)
    witnesses: list[Witness | AuthWitness] = field(default_factory=list)
    releases: dict[int, str] = field(default_factory=dict)  # by first index

    def read_times_around(self, time: datetime) -> None:
        """Read the last file that ends at or before ``time``, and the next one."""
        by_time = attrgetter("end.time")
        before = [file for file in self.files if file.end.time <= time]
        after = [file for file in self.files if file.end.time > time]
        nearest = [
            max(before, key=by_time, default=None),
            min(after, key=by_time, default=None),
        ]
        for file in filter(None, nearest):
            with suppress(OpsError):  # the replay reports it if it needs this file
                deque(self._entries_in(file), maxlen=0)

    def entries_from(self, index: int) -> Iterator[WalEntry]:
        """Yield the entries of every file that contains ``index`` or a later entry.

        Entries may be repeated, and an unreadable segment leaves a gap.
        """
        unread = deque(self.files)
        while unread:
            file = unread.popleft()
            if file.end.entry < index:
                continue
            if file.end.entry < file.first:
                # Among the empty segments of an idle period, only the last one matters.
                if not unread or unread[0].end.entry > file.end.entry:
                    with suppress(OpsError):
                        deque(self._entries_in(file), maxlen=0)
                continue
            try:
                yield from self._entries_in(file)
            except OpsError as error:
                if file not in (files := self._relist(file.cluster_id)):
                    unread = deque(files)  # it was bundled in the meantime
                    index = file.first
                elif isinstance(error, HostError | UsageError):
                    raise  # an unreachable store or unusable identity is not a gap
                else:
                    self.errors.append(error)

    def check(self, file: ArchiveFile, key_since: float = -1) -> None:
        """Raise ``OpsError`` unless ``file`` has every entry that its name promises.

        Entries up to the index ``key_since`` may be encrypted for an earlier key.
        """
        indexes = []
        try:
            indexes = [entry.index for entry in self._entries_in(file)]
        except NoMatchingKey as error:
            self.errors.append(error)
        only_key_errors = all(isinstance(error, NoMatchingKey) for error in self.errors)
        needed = max(file.first, key_since + 1) if self.errors else file.first
        for index in indexes:
            needed += index == needed
        is_tolerated = only_key_errors and file.first <= key_since + 1
        if self.errors and not (is_tolerated and needed > file.end.entry):
            raise self.errors[0]
        if needed <= file.end.entry:
            raise OpsError(f"{file.name}: is damaged: entry {needed} is missing")

    def _relist(self, id_: str) -> Sequence[ArchiveFile]:
        with suppress(OpsError):
            files = archive_files(self.store)
            self.files = [file for file in files if file.cluster_id == id_]
        return self.files

    def _entries_in(self, file: ArchiveFile) -> Iterator[WalEntry]:
        content = read_archive_file(self.store, file)
        if file.kind != BUNDLE:
            yield from self._unpack(file.name, content)
            return
        for name, stored in segments_in(file, content):
            try:
                yield from self._unpack(name, stored)
            except UsageError:
                raise
            except OpsError as error:  # later segments may still be intact
                self.errors.append(type(error)(f"{file.name}: {error}"))

    def _unpack(self, name: str, stored: bytes) -> list[WalEntry]:
        keys = AgeKeys(self.config.backup.age, self.config.resolve)
        compressed = keys.decrypt(name, stored) if name.endswith(".age") else stored
        header, entries = segments.unpack(name, compressed)
        parsed = ArchiveFile.parse(name, 0)
        if not parsed or not parsed.matches(entries):
            raise OpsError(f"{name}: is damaged: its entries do not match its name")
        self.times.update(header.times)
        self.witnesses.extend(map(Witness.of, header.times))
        self.witnesses.extend(filter(None, (header.hashed, header.auth)))
        if header.release:
            self.releases[parsed.end.entry + 1] = header.release
        return entries
