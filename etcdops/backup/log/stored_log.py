"""Writes pieces of the log to the store, and reads them again."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter

from etcdops.backup.log import pieces
from etcdops.backup.log.bundles import pieces_in
from etcdops.backup.log.file_names import BUNDLE, FOLDER, StoredFile, files_in
from etcdops.backup.log.pieces import LogPiece
from etcdops.backup.moment import Moment
from etcdops.backup.stores.age_keys import AgeKeys
from etcdops.backup.stores.store import Store
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.etcd_files.log_entries import LogEntry


def log_files(config: Config, store: Store) -> list[StoredFile]:
    """Those of all clusters in the store; none without ``backup.continuous``."""
    return files_in(store.files(FOLDER)) if config.backup.continuous else []


def add_piece(config: Config, store: Store, piece: LogPiece) -> StoredFile:
    keys = AgeKeys(config.backup.age, config.resolve)
    content = keys.encrypt(piece.packed()) if keys.recipients else piece.packed()
    kind = "gz.age" if keys.recipients else "gz"
    file = StoredFile(piece.cluster_id, piece.first, piece.end, kind, len(content))
    store.put(file.path, content)
    return file


@dataclass
class StoredLog:
    """Reads ``files``, which are of one cluster id.

    It adds the times in them to ``times``, and what it cannot read to ``errors``.
    """

    config: Config
    store: Store
    files: Sequence[StoredFile]
    times: set[Moment]
    errors: list[OpsError] = field(default_factory=list)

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

    def entries_from(self, index: int) -> Iterator[LogEntry]:
        """The entries of all files that have ``index`` or later ones.

        Some may come twice, and a piece that cannot be read leaves a gap.
        """
        unread = deque(self.files)
        while unread:
            file = unread.popleft()
            if file.end.entry < max(index, file.first):
                continue
            try:
                yield from self._entries_in(file)
            except OpsError as error:
                if file in (files := self._listed_now(file.cluster_id)):
                    self.errors.append(error)
                else:  # it has gone into a bundle meanwhile
                    unread = deque(files)
                    index = file.first

    def _listed_now(self, id_: str) -> Sequence[StoredFile]:
        with suppress(OpsError):
            files = log_files(self.config, self.store)
            self.files = [file for file in files if file.cluster_id == id_]
        return self.files

    def _entries_in(self, file: StoredFile) -> Iterator[LogEntry]:
        keys = AgeKeys(self.config.backup.age, self.config.resolve)
        content = b"".join(self.store.read(file.path))
        is_bundle = file.kind == BUNDLE
        contents = pieces_in(file, content) if is_bundle else [(file.name, content)]
        for name, stored in contents:
            try:
                packed = keys.decrypt(name, stored) if name.endswith(".age") else stored
                times, entries = pieces.unpack(name, packed)
            except OpsError as error:
                self.errors.append(error)
                continue
            self.times.update(times)
            yield from entries
