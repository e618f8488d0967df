"""Reads the keys of a snapshot as they were at a revision, and decrypts values."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from etcdops import file_encoding
from etcdops.atomic_file import file_errors
from etcdops.config.yaml_reader import MAX_SIZE
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.kubernetes.encryption import EncryptionKey, decrypt, parse_keys
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.key_tasks import refuse_negative
from etcdops.tasks.keys.snapshot_file import open_snapshot


@dataclass(frozen=True)
class Source:
    """The flags that say what to read. ``revision`` 0 is the newest."""

    snapshot: str
    revision: int = 0
    encryption_config: str | None = None


@dataclass(frozen=True)
class SnapshotReader:
    snapshot: Snapshot
    revision: int
    encryption_keys: list[EncryptionKey] | None

    @property
    def oldest_revision(self) -> int:
        return self.snapshot.info.compact_revision or 1

    @property
    def history(self) -> str:
        """In words, which revisions can be read."""
        return f"the revisions {self.oldest_revision} to {self.snapshot.info.revision}"

    def names(self, is_wanted: Callable[[bytes], bool]) -> list[bytes]:
        """The wanted keys that exist, in order. No value stays in memory."""
        names = set()
        for change in self._changes(is_wanted):
            if change.version:
                names.add(change.key)
            else:
                names.discard(change.key)
        return sorted(names)

    def last_changes(self, is_wanted: Callable[[bytes], bool]) -> list[KeyValue]:
        """The last change of each wanted key, in order. It may be a deletion."""
        last = {change.key: change for change in self._changes(is_wanted)}
        return sorted(last.values())

    def _changes(self, is_wanted: Callable[[bytes], bool]) -> Iterator[KeyValue]:
        for change in read_changes(self.snapshot.path):
            if change.changed > self.revision:
                return
            if is_wanted(change.key):
                yield change

    def decrypt_if_asked(self, entry: KeyValue) -> KeyValue:
        keys = self.encryption_keys
        return entry if keys is None else decrypt(entry, keys)

    def missing(self, what: str, deletion: KeyValue | None, hint: str) -> OpsError:
        """The error for a key or an object that is not there."""
        message = f"{self.snapshot.name} has no {what} at revision {self.revision}"
        if deletion and deletion.changed > self.oldest_revision:
            hint = f"it was deleted; --revision={deletion.changed - 1} still has it"
        return OpsError(message, hint=hint)


@contextmanager
def open_reader(run: Run, source: Source) -> Iterator[SnapshotReader]:
    """Print results after the block: its end checks that the file has not changed."""
    refuse_negative(source.revision)
    file = source.encryption_config
    keys = None if file is None else _read_encryption_keys(file)
    with open_snapshot(run, source.snapshot) as snapshot:
        newest = snapshot.info.revision
        reader = SnapshotReader(snapshot, source.revision or newest, keys)
        if not reader.oldest_revision <= reader.revision <= newest:
            other = "a newer" if reader.revision > newest else "an older"
            raise OpsError(
                f"{snapshot.name} has only {reader.history}, not {reader.revision}",
                hint=f"use {other} snapshot",
            )
        yield reader


def _read_encryption_keys(file: str) -> list[EncryptionKey]:
    if not file:
        raise UsageError("--encryption-config names no file")
    path = Path(file).expanduser() if file.startswith("~/") else Path(file)
    with file_errors(path, "read"), path.open("rb") as stream:
        content = stream.read(MAX_SIZE)
    return parse_keys(file_encoding.decode(content), file)
