"""Keeps the changes that snapshot.changes has got from a log, for the commands that it
prints: they need not repeat that log again.

The file has every value, so it is beside the backups, and there is none if those are
encrypted. backup/workspace.py deletes it after an hour.
"""

from __future__ import annotations

import marshal
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, sync_file
from etcdops.backup.find import Backups
from etcdops.backup.workspace import KEPT_CHANGES
from etcdops.errors import DamagedData
from etcdops.etcd.key_format import KeyValue
from etcdops.output import MIB

MAX_SIZE = 256 * MIB  # of a longer log nothing is kept
BATCH = 16  # changes, of up to 1.5 MiB each


def noting(changes: Iterable[KeyValue], backups: Backups) -> Iterator[KeyValue]:
    """Yield the ``changes``, and write them into the workspace as long as they fit."""
    path = _noted(backups)
    path.unlink(missing_ok=True)  # of a replay that has failed
    remaining = iter(changes)
    if not backups.run.config.backup.age:
        with file_errors(path), create_private(path) as file:
            while file.tell() < MAX_SIZE:
                batch = []
                for change in islice(remaining, BATCH):
                    batch.append(tuple(change))
                    yield change
                if not batch:
                    sync_file(file)  # a file that is cut off would look complete
                    return
                data = marshal.dumps(batch)
                file.write(len(data).to_bytes(8) + data)
        path.unlink()
    yield from remaining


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


def read(path: Path) -> Iterator[KeyValue]:
    """The changes in a file, the oldest first."""
    with file_errors(path, "read"), path.open("rb") as file:
        while size := int.from_bytes(file.read(8)):
            try:
                # Whoever can write this file can also write the backups beside it.
                batch = marshal.loads(file.read(size))  # noqa: S302
            except (EOFError, ValueError, MemoryError):
                raise DamagedData(f"{path}: is damaged", hint="delete it") from None
            yield from map(KeyValue._make, batch)


def _noted(backups: Backups) -> Path:
    return backups.work / "changes"
