"""Keeps the changes that snapshot.changes has got from the WAL, so that get --at and a
dry run of restore-keys need not replay it again.

The file has every value, so it is beside the backups, and there is none if those are
encrypted. snapshots/workspace.py deletes it after an hour.
"""

from __future__ import annotations

import marshal
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, sync_file
from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.output import MIB
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.store.workspace import KEPT_CHANGES

MAX_SIZE = 256 * MIB  # of a longer WAL nothing is kept
# A batch ends after so many changes, or bytes.
BATCH = 500
BATCH_SIZE = MIB
MARSHAL_VERSION = 2  # later ones look for repeated objects, and take twice as long


def noting(changes: Iterable[KeyValue], backups: Backups) -> Iterator[KeyValue]:
    """Yield the ``changes``, and write them into the workspace as long as they fit.

    It reads up to ``BATCH`` changes ahead.
    """
    path = _noted(backups)
    path.unlink(missing_ok=True)  # of a replay that has failed
    batches = _in_batches(changes)
    if not backups.run.config.backup.age:
        with file_errors(path), create_private(path) as file:
            for batch in batches:
                data = marshal.dumps(list(map(tuple, batch)), MARSHAL_VERSION)
                file.write(len(data).to_bytes(8) + data)
                yield from batch
                if file.tell() > MAX_SIZE:
                    break
            else:
                sync_file(file)  # a file that is cut off would look complete
                return
        path.unlink()
    for batch in batches:
        yield from batch


def _in_batches(changes: Iterable[KeyValue]) -> Iterator[list[KeyValue]]:
    batch = []
    size = 0
    for change in changes:
        batch.append(change)
        size += len(change.key) + len(change.value)
        if len(batch) == BATCH or size > BATCH_SIZE:
            yield batch
            batch = []
            size = 0
    yield batch


def keep(backups: Backups, cluster_id: str, oldest: int, newest: int) -> None:
    """Keep what was noted in the place of earlier changes. It has the keys of all
    revisions from ``oldest`` to ``newest``, and a snapshot has confirmed them."""
    folder = backups.work.parent
    with suppress(OSError):
        for earlier in folder.glob(f"{KEPT_CHANGES}*"):
            earlier.unlink()
        _noted(backups).rename(folder / f"{KEPT_CHANGES}{cluster_id}-{oldest}-{newest}")


def find(backups: Backups, cluster_id: str, revision: int) -> Path | None:
    """The file that has the keys of this revision, if there is one."""
    for path in backups.work.parent.glob(f"{KEPT_CHANGES}{cluster_id}-*-*"):
        oldest, newest = map(int, path.name.split("-")[-2:])
        if oldest <= revision <= newest:
            return path
    return None


def read(path: Path, prefix: bytes = b"") -> Iterator[KeyValue]:
    """The changes in a file whose keys begin with ``prefix``, the oldest first."""
    with file_errors(path, "read"), path.open("rb") as file:
        while size := int.from_bytes(file.read(8)):
            try:
                data = file.read(size)
                if len(data) == size and prefix not in data:
                    continue
                # Whoever can write this file can also write the backups beside it.
                batch = marshal.loads(data)  # noqa: S302
            except (EOFError, ValueError, MemoryError):
                raise DamagedData(f"{path}: is damaged", hint="delete it") from None
            for change in batch:
                if change[0].startswith(prefix):
                    yield KeyValue._make(change)


def _noted(backups: Backups) -> Path:
    return backups.work / "changes"
