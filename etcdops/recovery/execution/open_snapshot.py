"""Open the snapshot that the user passed to a read-only task.

A local, unencrypted file can be opened without config.yaml. Anything else needs it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from etcdops.errors import OpsError, UsageError
from etcdops.output.markup import recommended_tasks
from etcdops.recovery.execution.latest import find_snapshot
from etcdops.recovery.repository.find import open_backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import (
    Tolerance,
    is_encrypted,
    open_file,
)
from etcdops.recovery.snapshots.snapshot_ref import Backup, LocalFile, SnapshotRef
from etcdops.remote.runs.run import Run


def plain_file(run: Run, stored: SnapshotRef) -> LocalFile | None:
    """Return ``stored`` as a local file if it can be read without config.yaml."""
    if isinstance(stored, Backup) and not run.has_config:  # there is no store
        stored = LocalFile(stored.word, Path(stored.word))
    if isinstance(stored, LocalFile) and not (run.has_config and is_encrypted(stored)):
        return stored
    return None


@contextmanager
def open_snapshot(
    run: Run,
    stored: SnapshotRef,
    tolerates: Tolerance = Tolerance.NO_SHA256,
    id_: str = "",
) -> Iterator[Snapshot]:
    """Yield the snapshot that ``stored`` refers to.

    ``id_`` is the ID of this cluster, if known.
    """
    with _adjust_hint_without_config(run):
        if file := plain_file(run, stored):
            with open_file(run.ui, file, tolerates) as snapshot:
                yield snapshot
            return
    if tolerates is Tolerance.DAMAGE:
        raise UsageError(
            "--allow-damage works only with an unencrypted file",
            hint="copy the backup from the store, and pass that file",
        )
    with open_backups(run, id_) as backups:
        yield find_snapshot(backups, stored)


@contextmanager
def _adjust_hint_without_config(run: Run) -> Iterator[None]:
    """Replace hints that suggest listing backups, which requires config.yaml."""
    try:
        yield
    except OpsError as error:
        if "snapshot.list" in recommended_tasks(error.hint) and not run.has_config:
            error.hint = "pass a different file"
        raise
