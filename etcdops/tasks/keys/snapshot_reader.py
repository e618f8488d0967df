"""Read the keys of a snapshot as of a given revision, and load decryption keys."""

import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from ruamel.yaml.error import YAMLError

from etcdops import file_encoding
from etcdops.atomic_file import file_errors
from etcdops.config.yaml_reader import MAX_SIZE, RefusedYAML, new_reader
from etcdops.errors import DamagedData, OpsError, UsageError
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.bbolt import Database, NotADatabase
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase
from etcdops.formats.etcd_files.read_keys import read_changes, read_key
from etcdops.formats.kubernetes.encryption import EncryptionKey, parse_keys
from etcdops.recovery.execution.open_snapshot import open_snapshot
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import Tolerance
from etcdops.recovery.snapshots.snapshot_ref import LocalFile, parse_snapshot_ref
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.key_tasks import validate_revision


@dataclass(frozen=True)
class Source:
    """The flags that select what to read; ``revision`` 0 means the newest."""

    snapshot: str
    revision: int = 0
    encryption_config: str | None = None
    allows_damage: bool = False

    @property
    def flags(self) -> str:
        """The shell-quoted flags that make another command read the same source."""
        values = {
            "--snapshot": self.snapshot,
            "--revision": self.revision,
            "--encryption-config": self.encryption_config,
        }
        argv = [f"{flag}={value}" for flag, value in values.items() if value]
        return shlex.join([*argv, "--allow-damage"] if self.allows_damage else argv)


@dataclass(frozen=True)
class SnapshotReader:
    snapshot: Snapshot
    revision: int
    encryption_keys: list[EncryptionKey] | None
    database: type[Database] = Database

    @property
    def oldest_revision(self) -> int:
        return self.snapshot.info.compact_revision or 1

    @property
    def revision_range(self) -> str:
        """A description of the readable revisions, for messages."""
        return f"revisions {self.oldest_revision} to {self.snapshot.info.revision}"

    def last_changes(self, is_wanted: Callable[[bytes], bool]) -> list[KeyValue]:
        """Return the last change to each wanted key, sorted and including deletions."""
        last = {change.key: change for change in self.changes(is_wanted)}
        return sorted(last.values())

    def last_change_of(self, key: bytes) -> tuple[KeyValue | None, int]:
        """Return the last change to ``key``, and the revision that created the key."""
        return read_key(self.snapshot.path, key, self.revision, self.database)

    def changes(self, is_wanted: Callable[[bytes], bool]) -> Iterator[KeyValue]:
        for change in read_changes(self.snapshot.path, reader=self.database):
            if change.changed > self.revision:
                return
            if is_wanted(change.key):
                yield change

    def not_found_error(
        self, what: str, deletion: KeyValue | None, hint: str
    ) -> OpsError:
        """Return the error for a missing key or object."""
        message = f"{self.snapshot.name} has no {what} at revision {self.revision}"
        if deletion and deletion.changed > self.oldest_revision:
            hint = f"it was deleted; --revision={deletion.changed - 1} still has it"
        return OpsError(message, hint=hint)


@contextmanager
def open_reader(run: Run, source: Source) -> Iterator[SnapshotReader]:
    """Open the snapshot that ``source`` selects.

    Print results only after the block, because its exit verifies that the file has not
    changed.
    """
    validate_revision(source.revision)
    file = source.encryption_config
    keys = None if file is None else _read_encryption_keys(file)
    database = DamagedDatabase if source.allows_damage else Database
    with _open(run, source) as snapshot:
        newest = snapshot.info.revision
        reader = SnapshotReader(snapshot, source.revision or newest, keys, database)
        if not reader.oldest_revision <= reader.revision <= newest:
            other = "a newer" if reader.revision > newest else "an older"
            raise OpsError(
                f"{snapshot.name} has only {reader.revision_range}, not"
                f" {reader.revision}",
                hint=f"use {other} snapshot",
            )
        yield reader


@contextmanager
def _open(run: Run, source: Source) -> Iterator[Snapshot]:
    stored = parse_snapshot_ref(source.snapshot)
    is_file = isinstance(stored, LocalFile)
    tolerates = Tolerance.DAMAGE if source.allows_damage else Tolerance.NO_SHA256
    try:
        with open_snapshot(run, stored, tolerates) as snapshot:
            if not is_file:
                run.ui.line(f"from {snapshot.name}")
            yield snapshot
    except DamagedData as error:
        if is_file and not source.allows_damage and not isinstance(error, NotADatabase):
            advice = "to read the undamaged parts, add --allow-damage"
            error.hint = "; ".join(filter(None, [error.hint, advice]))
        raise


def _read_encryption_keys(file: str) -> list[EncryptionKey]:
    if not file:
        raise UsageError("--encryption-config is empty")
    path = Path(file).expanduser() if file.startswith("~/") else Path(file)
    with file_errors(path, "read"), path.open("rb") as stream:
        content = stream.read(MAX_SIZE)
    text = file_encoding.decode(content)
    # Leave other errors to parse_keys, which reports them without quoting the file.
    with suppress(YAMLError, ValueError, OverflowError):
        try:
            next(new_reader().compose_all(text.expandtabs()), None)
        except RefusedYAML as error:
            raise UsageError(f"{file}: {error.problem}") from None
    return parse_keys(text, file)
