"""Writes segments of the WAL to the store, and reads them again."""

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
    """Those of all clusters in the store."""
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
    """Reads ``files``, which are of one cluster id.

    It adds what their first lines say to ``times``, ``witnesses`` and ``releases``, and
    what it cannot read to ``errors``.
    """

    config: Config
    store: Store
    files: Sequence[ArchiveFile]
    times: set[RevisionTime]
    errors: list[OpsError] = field(default_factory=list)
    witnesses: list[Witness | AuthWitness] = field(default_factory=list)
    releases: dict[int, str] = field(default_factory=dict)  # each from an entry on

    def read_times_around(self, time: datetime) -> None:
        """Read the last file before ``time`` and the first one after it."""
        by_time = attrgetter("end.time")
        before = [file for file in self.files if file.end.time <= time]
        after = [file for file in self.files if file.end.time > time]
        nearest = [
            max(before, key=by_time, default=None),
            min(after, key=by_time, default=None),
        ]
        for file in filter(None, nearest):
            with suppress(OpsError):  # the replay says so if it needs this file
                deque(self._entries_in(file), maxlen=0)

    def entries_from(self, index: int) -> Iterator[WalEntry]:
        """The entries of all files that have ``index`` or later ones.

        Some may come twice, and a segment that cannot be read leaves a gap.
        """
        unread = deque(self.files)
        while unread:
            file = unread.popleft()
            if file.end.entry < index:
                continue
            if file.end.entry < file.first:
                # Of the segments of a quiet time, the last one tells all.
                if not unread or unread[0].end.entry > file.end.entry:
                    with suppress(OpsError):
                        deque(self._entries_in(file), maxlen=0)
                continue
            try:
                yield from self._entries_in(file)
            except OpsError as error:
                if file not in (files := self._relist(file.cluster_id)):
                    unread = deque(files)  # it has gone into a bundle meanwhile
                    index = file.first
                elif isinstance(error, HostError | UsageError):
                    raise  # the store is away, or a key is missing: that is no gap
                else:
                    self.errors.append(error)

    def check(self, file: ArchiveFile, key_since: float = -1) -> None:
        """``OpsError`` unless a file has all the entries that its name promises. Those
        up to ``key_since`` may be encrypted for an earlier key."""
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
            raise OpsError(f"{file.name}: is damaged: it has no entry {needed}")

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
            except OpsError as error:  # the later segments may be whole
                self.errors.append(type(error)(f"{file.name}: {error}"))

    def _unpack(self, name: str, stored: bytes) -> list[WalEntry]:
        keys = AgeKeys(self.config.backup.age, self.config.resolve)
        compressed = keys.decrypt(name, stored) if name.endswith(".age") else stored
        header, entries = segments.unpack(name, compressed)
        parsed = ArchiveFile.parse(name, 0)
        if not parsed or not parsed.matches(entries):
            raise OpsError(
                f"{name}: is damaged: it has other entries than its name says"
            )
        self.times.update(header.times)
        self.witnesses.extend(map(Witness.of, header.times))
        self.witnesses.extend(filter(None, (header.hashed, header.auth)))
        if header.release:
            self.releases[parsed.end.entry + 1] = header.release
        return entries
