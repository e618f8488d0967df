"""Take a snapshot for a backup, and save it to the store, locally, or both.

A plain backup requires the store. A backup that is also written to a file, or that
precedes a repair, is saved on the control machine if the store fails.
"""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.recovery.repository.new_backup import add_backup, take_snapshot
from etcdops.recovery.repository.repository import RESCUE_DIR, Repository, add_locally
from etcdops.recovery.store import workspace
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import part_path
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate

WITHOUT_STORE_HINT = "to back up without the store: `inv backup FILE`"


@dataclass
class StoreAttempt:
    """Whether a backup requires the store, and the store's error if it failed."""

    is_required: bool
    error: OpsError | None = None

    @contextmanager
    def trying(self) -> Iterator[None]:
        """Record an error from the block; re-raise it only if the store is required."""
        try:
            yield
        except OpsError as error:
            self.error = error
            if self.is_required:
                error.hint = "; ".join(filter(None, [error.hint, WITHOUT_STORE_HINT]))
                raise


def save(
    repository: Repository, views: Views, attempt: StoreAttempt, copy: Path | None
) -> tuple[Manifest, Path | None]:
    """Take a snapshot, store it, and write it to ``copy`` if that is given.

    Returns:
        The manifest, and the snapshot's local path if it could not be stored.
    """
    run = repository.run
    rescues = run.config.resolve(RESCUE_DIR)
    where = str(copy or rescues) if attempt.error else repository.store.where
    with ExitStack() as stack:
        if attempt.is_required:
            with attempt.trying():
                work = stack.enter_context(workspace.workspace_for(run.config))
        else:
            work = stack.enter_context(_fallback_workspace(run.config, attempt))
        path = work / "snapshot.db"
        manifest = take_snapshot(run, views, path, where)
        if not attempt.error:
            with attempt.trying():
                stored = add_backup(repository, path, manifest, list(views))
        if attempt.error and copy:
            return _write_copy(run, path, manifest, copy), copy
        if attempt.error:
            manifest = add_locally(run, rescues, path, manifest)
            return manifest, rescues / manifest.file
        if copy and not _download_copy(repository, stored, copy):
            _write_copy(run, path, manifest, copy)
        return stored, None


def _fallback_workspace(
    config: Config, attempt: StoreAttempt
) -> AbstractContextManager[Path]:
    """Return a workspace that does not depend on the store's disk."""
    if attempt.error and not (config.backup.s3 or config.backup.sftp):
        # backup.dir may be an empty mount point, which must stay empty.
        return workspace.workspace(config.resolve(workspace.PROJECT_WORK_DIR))
    return workspace.workspace_with_fallback(config)


def _download_copy(repository: Repository, stored: Manifest, target: Path) -> bool:
    """Try to download an encrypted backup to ``target``; return whether that worked.

    age produces different bytes each time, so only a download matches the SHA-256 in
    the manifest. If it fails, the caller encrypts the snapshot again.
    """
    if stored.encrypted:
        with tolerate(OpsError):
            _write(repository.store.read(stored.file), target)
            return True
    return False


def _write_copy(run: Run, snapshot: Path, manifest: Manifest, target: Path) -> Manifest:
    """Write ``snapshot`` to ``target``, encrypted if ``backup.age`` is set."""
    if run.config.backup.age:
        directory = snapshot.parent / "encrypted"
        manifest = add_locally(run, directory, snapshot, manifest)
        snapshot = directory / manifest.file
    _write(read_chunks(snapshot), target)
    return manifest


def _write(content: Iterable[bytes], target: Path) -> None:
    """Write ``content`` to ``target`` atomically."""
    part = part_path(target)
    with file_errors(target):
        part.unlink(missing_ok=True)  # left by a killed run
        try:
            with create_private(part) as stream:
                stream.writelines(content)
                atomic_file.sync_file(stream)
            atomic_file.move(part, target)
        finally:
            part.unlink(missing_ok=True)
