"""Open a snapshot file that the user has specified. This works without config.yaml."""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from enum import Enum
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import file_errors, read_chunks
from etcdops.errors import DamagedData, OpsError, UsageError
from etcdops.formats.etcd_files.bbolt import PAGE_SIZES, NotADatabase
from etcdops.formats.etcd_files.damaged_database import find_readable, is_database
from etcdops.formats.etcd_files.file_damage import report_damage_as
from etcdops.formats.etcd_files.verify import AGE, SnapshotInfo, verify_snapshot
from etcdops.output import Reporter
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import LocalFile
from etcdops.recovery.store import unpack
from etcdops.recovery.store.manifest import (
    FILE_NAME,
    InvalidManifest,
    Manifest,
    manifest_path,
)

AGE_ARMOR = b"-----BEGIN AGE ENCRYPTED FILE-----"  # from `age --armor`
# A URL, or scp's HOST:/PATH or USER@HOST:PATH.
ADDRESS = re.compile(r"[^/]+:/|[^/]+@[^/]+:")


class Tolerance(Enum):
    """The defects to accept in a file. Accepted defects produce a warning."""

    NOTHING = 0
    NO_SHA256 = 1
    DAMAGE = 2


@contextmanager
def open_file(
    ui: Reporter, file: LocalFile, tolerates: Tolerance
) -> Iterator[Snapshot]:
    """Open a snapshot for a read-only task that has no work directory.

    This wraps ``read_file``. On exit, check that the file has not changed.
    """
    require_file(file)
    with ExitStack() as stack:
        stack.enter_context(require_unchanged(file.path))
        work = file.path.parent  # nothing is written there
        if unpack.is_compressed(file.path):
            work = stack.enter_context(temporary_dir())
        snapshot = read_file(ui, file, work, tolerates)
        with report_damage_as(file.path, snapshot.path):
            yield snapshot


def read_file(
    ui: Reporter, file: LocalFile, work: Path, tolerates: Tolerance = Tolerance.NOTHING
) -> Snapshot:
    """Verify a snapshot file, first decompressing it into ``work`` if necessary."""
    path = file.path
    database = work / "unpacked.db" if unpack.is_compressed(path) else path
    manifest = None
    try:
        if database != path:
            unpack.unpack(path, database)
        with report_damage_as(path, database):
            info = _verify(ui, file, database, tolerates)
    except DamagedData as damage:
        if not local_files.exists(database):
            raise NotADatabase(damage.message, hint=damage.hint) from None
        if tolerates is not Tolerance.DAMAGE or not is_database(database):
            raise
        problem = damage.message
        if isinstance(damage, NotADatabase):
            problem = f"{path}: both of its meta pages are damaged"
        ui.warn(f"{problem}; any printed value may be wrong")
    if tolerates is Tolerance.DAMAGE:
        with report_damage_as(path, database):
            info = _inspect_damaged(ui, file, database)
    elif manifest := find_manifest(ui, path):
        manifest.check_file(info, path)
    return Snapshot(path.name, database, info, manifest)


def _verify(
    ui: Reporter, file: LocalFile, database: Path, tolerates: Tolerance
) -> SnapshotInfo:
    is_page_aligned = database.stat().st_size % min(PAGE_SIZES) == 0
    if file.raw or tolerates is Tolerance.NOTHING or not is_page_aligned:
        return verify_snapshot(database, raw=file.raw)
    info = verify_snapshot(database, raw=True)
    ui.warn(
        f"{file.word} has no SHA-256 at its end, so a damaged value would go undetected"
    )
    return info


def _inspect_damaged(ui: Reporter, file: LocalFile, database: Path) -> SnapshotInfo:
    readable = find_readable(database)
    if readable.is_empty and readable.gaps:
        raise NotADatabase(
            f"{file.word}: is damaged: none of its keys can be read",
            hint=DamagedData.HINT,
        )
    if readable.is_scanned:
        ui.warn(
            f"{file.word}: a page needed to locate its keys is damaged, so all pages"
            " were scanned, including free ones: keys deleted before the last"
            " compaction may reappear, and lost changes may go unnoticed"
        )
    if readable.gaps:
        ui.warn(
            f"{file.word}: is only partly readable: it is missing"
            f" {readable.unreadable}; keys changed in those revisions are missing or"
            " show an older value"
        )
    return readable.info


def find_manifest(ui: Reporter, path: Path) -> Manifest | None:
    """Return the manifest next to the file ``path``, if there is one.

    Other tools also leave JSON files next to snapshots, such as the output of
    `etcdutl snapshot status -w json`. An invalid manifest is therefore an error only if
    the file is named like an etcdops backup.
    """
    # The manifest of NAME.db.zip is the same as the manifest of NAME.db.
    manifest_file = manifest_path(
        path.with_suffix("") if unpack.is_compressed(path) else path
    )
    if manifest_file == path or not local_files.is_file(manifest_file):
        return None
    try:
        return Manifest.read(manifest_file)
    except InvalidManifest as error:
        if FILE_NAME.fullmatch(manifest_file.name):
            raise
        ui.warn(f"{error.message}; ignored")
        return None


def is_encrypted(file: LocalFile) -> bool:
    """Return whether the file is encrypted with age.

    A manifest cannot tell, because the file may have been decrypted manually.
    """
    require_file(file)
    start = next(read_chunks(file.path, len(AGE_ARMOR)), b"")
    return start.startswith((AGE, AGE_ARMOR))


def require_file(file: LocalFile) -> None:
    reject_address(file.word)
    if not local_files.exists(file.path):
        raise OpsError(
            f"{file.word}: No such file or directory",
            hint=(
                "to list the backups: `inv snapshot.list`; to restore deleted keys:"
                " `inv restore-keys PREFIX`"
            ),
        )
    if local_files.is_dir(file.path):
        raise is_directory_error(file.word, file.path)
    if not local_files.is_file(file.path):
        raise UsageError(
            f"{file.word} is a pipe or a device",
            hint="save the snapshot to a regular file",
        )


def reject_address(word: str) -> None:
    """Raise ``OpsError`` if ``word`` is an address and no local file has that name.

    Reporting it as a missing file would suggest that the backup is lost.
    """
    if not ADDRESS.match(word) or local_files.exists(Path(word)):
        return
    if word.lower().startswith(("sftp://", "s3://")):
        raise OpsError(
            f"{word} is a store's address, not a local file",
            hint=(
                "pass latest, or a backup's name from snapshot.list; if this directory"
                " does not use that store, first run this in an empty one:"
                " `inv init --from=STORE`"
            ),
        )
    raise OpsError(
        f"{word} is an address, not a local file",
        hint="pass a backup's name, or the path of a copy on this machine",
    )


def is_directory_error(word: str, directory: Path) -> OpsError:
    """Return the error for a directory that was passed instead of a file.

    The hint suggests a snapshot in the directory, if there is one.
    """
    if not os.access(directory, os.R_OK | os.X_OK):
        return OpsError(f"{word}: cannot be read: Permission denied")
    snapshots = [
        path
        for path in (*directory.glob("[!.]*"), directory / "member/snap/db")
        if os.access(path, os.R_OK) and local_files.is_file(path)
        if path.name.endswith((".db.age", ".db.gz.age")) or unpack.may_be_snapshot(path)
    ]
    # Prefer uncompressed files, because OpenShift writes
    # static_kuberesources_TIME.tar.gz next to snapshot_TIME.db.
    plain = [path for path in snapshots if not unpack.is_compressed(path)]
    example = f", such as {max(plain or snapshots)}" if snapshots else ""
    return UsageError(f"{word} is a directory", hint=f"pass a file in it{example}")


@contextmanager
def temporary_dir(parent: Path | None = None) -> Iterator[Path]:
    """Provide a private temporary directory in ``parent`` or $TMPDIR."""
    with file_errors(parent or Path("$TMPDIR")):
        directory = tempfile.TemporaryDirectory(prefix="etcdops-", dir=parent)
    with directory as name:
        yield Path(name).absolute()


@contextmanager
def require_unchanged(path: Path) -> Iterator[None]:
    """Raise ``OpsError`` if the file is modified while the block runs.

    A running member reuses the pages of its database, so the data that was read could
    be wrong or appear to be damaged.
    """
    before = path.stat().st_mtime_ns
    try:
        yield
    finally:
        if local_files.exists(path) and path.stat().st_mtime_ns != before:
            raise OpsError(
                f"{path}: changed while it was being read",
                hint="if etcd is using this file, read a copy or a snapshot instead",
            )
