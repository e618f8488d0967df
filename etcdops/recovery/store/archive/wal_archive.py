"""Write WAL segments to the store, and read them back."""

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from itertools import zip_longest
from operator import attrgetter

from etcdops.config.settings import Config
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.store.age_keys import AgeKeys, NoMatchingKey
from etcdops.recovery.store.archive import segments
from etcdops.recovery.store.archive.bundles import (
    read_ahead,
    read_archive_file,
    segments_in,
)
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
from etcdops.tolerated import tolerate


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

    @cached_property
    def _keys(self) -> AgeKeys:
        return AgeKeys(self.config.backup.age, self.config.resolve)

    def read_times_around(self, time: datetime) -> None:
        """Read the last file that ends at or before ``time``, and the next one."""
        by_time = attrgetter("end.time")
        before = [file for file in self.files if file.end.time <= time]
        after = [file for file in self.files if file.end.time > time]
        nearest = [
            max(before, key=by_time, default=None),
            min(after, key=by_time, default=None),
        ]
        files = list(filter(None, nearest))
        reader = read_ahead(self.store, files)
        for file in files:
            with tolerate(OpsError):  # the replay reports it if it needs this file
                deque(self._entries_in(file, read_archive_file(reader, file)), maxlen=0)

    def entries_from(self, index: int) -> Iterator[WalEntry]:
        """Yield the entries of every file that contains ``index`` or a later entry.

        Entries may be repeated, and an unreadable segment leaves a gap.
        """
        unread = deque(_needed_from(index, self.files))
        reader = read_ahead(self.store, unread)
        while unread:
            file = unread.popleft()
            try:
                content = read_archive_file(reader, file)
                yield from self._entries_in(file, content, skips_idle=True)
            except OpsError as error:
                if file.is_idle:
                    continue
                if file not in (files := self._relist(file.cluster_id)):
                    # It was bundled in the meantime.
                    unread = deque(_needed_from(file.first, files))
                    reader = read_ahead(self.store, unread)
                elif isinstance(error, HostError | UsageError):
                    raise  # an unreachable store or unusable identity is not a gap
                else:
                    self.errors.append(error)

    def check(self, file: ArchiveFile, content: bytes, key_since: float = -1) -> None:
        """Raise ``OpsError`` unless ``file`` has every entry that its name promises.

        Entries up to the index ``key_since`` may be encrypted for an earlier key.
        """
        indexes = []
        try:
            indexes = [entry.index for entry in self._entries_in(file, content)]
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
        with tolerate(OpsError):
            files = archive_files(self.store)
            self.files = [file for file in files if file.cluster_id == id_]
        return self.files

    def _entries_in(
        self, file: ArchiveFile, content: bytes, *, skips_idle: bool = False
    ) -> Iterator[WalEntry]:
        if file.kind != BUNDLE:
            yield from self._unpack(file.name, content)
            return
        members = segments_in(file, content)
        for name, stored in _without_idle(members) if skips_idle else members:
            try:
                yield from self._unpack(name, stored)
            except UsageError:
                raise
            except OpsError as error:  # later segments may still be intact
                self.errors.append(type(error)(f"{file.name}: {error}"))

    def _unpack(self, name: str, stored: bytes) -> list[WalEntry]:
        compressed = (
            self._keys.decrypt(name, stored) if name.endswith(".age") else stored
        )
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


def _needed_from(index: int, files: Sequence[ArchiveFile]) -> Iterator[ArchiveFile]:
    for file, following in zip_longest(files, files[1:]):
        if file.end.entry >= index and not _is_superseded(file, following):
            yield file


def _without_idle(members: Iterator[tuple[str, bytes]]) -> Iterator[tuple[str, bytes]]:
    """Omit the members of a bundle that ``_is_superseded``, to save decrypting them."""
    idle = None  # held back until the next member is known
    for member in members:
        file = ArchiveFile.parse(member[0], 0)
        if idle and not _is_superseded(idle[0], file):
            yield idle[1]
        idle = (file, member) if file and file.is_idle else None
        if not idle:
            yield member
    if idle:
        yield idle[1]


def _is_superseded(file: ArchiveFile, following: ArchiveFile | None) -> bool:
    """Return whether ``file`` is empty, and not the last of its idle period.

    Each segment repeats the latest witnesses, so a replay needs only the last one.
    """
    return (
        file.is_idle and following is not None and following.end.entry <= file.end.entry
    )
