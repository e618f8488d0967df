"""A store in a directory on the control machine."""

import errno
import os
import shutil
import sys
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.errors import OpsError
from etcdops.output import Progress
from etcdops.recovery.store import hung_directory, protection
from etcdops.recovery.store.manifest import FILE_NAME, Manifest
from etcdops.recovery.store.store import (
    AccessDenied,
    DeletionRefused,
    NoAccess,
    Store,
    part_path,
    sha256,
    unique_part_name,
    verified_chunks,
)
from etcdops.recovery.store.workspace import LOCK_TIMEOUT
from etcdops.remote.ssh.timeouts import timeout_for_size
from etcdops.tolerated import tolerate

# The errors that indicate that a hard link is impossible, in order: vfat, CIFS, exFAT
# on macOS (where ENOTSUP differs from EOPNOTSUPP), sshfs, and a link across mounts.
NO_HARD_LINK_ERRNOS = (
    errno.EPERM,
    errno.EOPNOTSUPP,
    errno.ENOTSUP,
    errno.ENOSYS,
    errno.EXDEV,
)
PERMISSION_ERRNOS = (errno.EACCES, errno.EPERM)
# A network share has lost its server, or the control machine is short of resources.
TRANSIENT_ERRNOS = (
    errno.EAGAIN,
    errno.ECONNABORTED,
    errno.ECONNRESET,
    errno.EHOSTDOWN,
    errno.EHOSTUNREACH,
    errno.EMFILE,
    errno.ENFILE,
    errno.ENOMEM,
    errno.ENOTCONN,
    errno.ESTALE,
    errno.ETIMEDOUT,
)


def pin_in_workspace(path: Path, store: Path, work: Path) -> Path:
    """Return a path to the file that stays valid while the workspace ``work`` exists.

    `inv backup` may delete a backup that another run is using. A file in the directory
    ``store`` is therefore hard-linked into ``work``, or copied if that is not possible.
    Any other path is returned unchanged, since no run deletes it.
    """
    if path.parent.resolve() != hung_directory.resolve(store):
        return path
    pinned = work / path.name
    with file_errors(path, "read"):
        pinned.unlink(missing_ok=True)
        if not _try_hard_link(path.resolve(), pinned):
            shutil.copyfile(path, pinned)
    return pinned


class LocalStore(Store):
    """A store in a local directory, which is created readable only by its owner.

    A lock allows only one run at a time to add or remove a backup. Until a backup is
    complete, both of its files have temporary names that end in ``.part``. The snapshot
    is renamed first, and then the manifest.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(str(directory))
        self._directory = directory

    def files(self, directory: str = "") -> dict[str, int]:
        return self._unless_hung(partial(self._list, directory))

    def _unless_hung[T](self, work: Callable[[], T]) -> T:
        return hung_directory.unless_hung(self._directory, work, self.activity)

    def _list(self, directory: str) -> dict[str, int]:
        files: dict[str, int] = {}
        # A missing directory counts as empty.
        with (
            file_errors(self._directory / directory, "read"),
            suppress(FileNotFoundError),
            os.scandir(self._directory / directory) as entries,
        ):
            for entry in entries:
                self.activity.record()
                with suppress(FileNotFoundError):  # another run has just renamed it
                    if entry.name.endswith(protection.SUFFIX):
                        files[entry.name] = 0
                    elif entry.is_file():
                        files[entry.name] = entry.stat().st_size
        return files

    def exists(self) -> bool:
        return self._unless_hung(partial(local_files.is_dir, self._directory))

    def read(self, name: str) -> Iterator[bytes]:
        chunks = read_chunks(self._directory / name)
        with (
            _translate_errnos(NoAccess, TRANSIENT_ERRNOS),
            _translate_errnos(AccessDenied, PERMISSION_ERRNOS),
        ):
            while chunk := self._unless_hung(partial(next, chunks, b"")):
                self.activity.record()
                yield chunk

    def put(self, name: str, content: bytes) -> None:
        hung_directory.require_response(self._directory)
        path = self._directory / name
        part = self._directory / unique_part_name(name)
        with file_errors(path):
            if not local_files.is_dir(path.parent):
                self._require_backup()
                atomic_file.create_private_dir(path.parent, needs_chmod=False)
            try:
                with create_private(part) as stream:
                    stream.write(content)
                    atomic_file.sync_file(stream)
                atomic_file.move(part, path)
            finally:
                part.unlink(missing_ok=True)

    def try_delete(self, names: Sequence[str]) -> dict[str, OpsError]:
        hung_directory.require_response(self._directory)
        errors = {}
        for name in names:
            path = self._directory / name
            try:
                with (
                    _translate_errnos(DeletionRefused, PERMISSION_ERRNOS),
                    file_errors(path, "removed"),
                ):
                    path.unlink(missing_ok=True)
            except OpsError as error:
                errors[name] = error
        for directory in {(self._directory / name).parent for name in names}:
            with suppress(OSError):  # at worst, a deleted file reappears
                atomic_file.sync(directory)
        return errors

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        hung_directory.require_response(self._directory)
        with file_errors(self._directory):
            atomic_file.create_secret_dir(self._directory, needs_chmod=False)
        with self._locked(manifest):
            self._delete_unfinished()
            self._require_new(manifest, self.files())
            target = self._directory / manifest.file
            document = self._directory / manifest.document
            with file_errors(target):
                try:
                    self._copy(source, manifest, part_path(target), progress)
                    with create_private(part_path(document)) as stream:
                        stream.write(manifest.dump())
                        atomic_file.sync_file(stream)
                    part_path(target).replace(target)
                    part_path(document).replace(document)
                    atomic_file.sync(self._directory)
                except BaseException:  # leave no partial backup, even after Ctrl-C
                    self._delete_unfinished()
                    raise
        return manifest

    def _locked(self, manifest: Manifest) -> AbstractContextManager[None]:
        """Lock the directory, allowing another run time to copy a similar backup."""
        timeout = LOCK_TIMEOUT + timeout_for_size(manifest.stored_size)
        return atomic_file.locked(self._directory, timeout)

    def remove_each(self, manifests: Sequence[Manifest]) -> Iterator[Manifest]:
        hung_directory.require_response(self._directory)
        for manifest in manifests:
            document = self._directory / manifest.document
            with (
                file_errors(self._directory / manifest.file, "removed"),
                self._locked(manifest),
            ):
                self._delete_unfinished()
                if local_files.exists(document):
                    document.replace(part_path(document))
                    self._delete_unfinished()
                    atomic_file.sync(self._directory)
            yield manifest

    def _copy(
        self, source: Path, manifest: Manifest, part: Path, progress: Progress
    ) -> None:
        """Copy ``source`` to ``part``, and verify the copy.

        If ``source`` is in a workspace inside the store, try a hard link instead.
        """
        if self._directory in source.parents and _try_hard_link(source, part):
            if part.stat().st_size != manifest.stored_size:
                raise OpsError(
                    f"{source}: size is {part.stat().st_size} bytes, expected"
                    f" {manifest.stored_size}"
                )
            with part.open("rb") as stream:
                atomic_file.sync_file(stream)
            progress(manifest.name, manifest.stored_size, manifest.stored_size)
            return
        with create_private(part) as copy:
            copy.writelines(verified_chunks(read_chunks(source), manifest, progress))
            atomic_file.sync_file(copy)
            # Drop the cached pages, so that the verification reads from the disk. macOS
            # has no posix_fadvise().
            if sys.platform != "darwin":
                os.posix_fadvise(copy.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if sha256(read_chunks(part)) != manifest.stored_sha256:
            raise OpsError(
                f"{part.parent}: the backup read back differs from what was written",
                hint="the disk or memory may be faulty: check dmesg",
            )

    def _delete_unfinished(self) -> None:
        """Delete the files left behind by an interrupted ``add`` or ``remove``.

        A manifest that has its ``.part`` name marks the whole backup as unfinished,
        even if the snapshot has its final name.
        """
        for part in self._directory.glob(".*.part"):
            final = self._directory / part.name.removeprefix(".").removesuffix(".part")
            name = FILE_NAME.fullmatch(final.name)
            if not name:
                continue
            if name["kind"] == "json" and not local_files.exists(final):
                final.with_suffix(".db").unlink(missing_ok=True)
                final.with_suffix(".db.age").unlink(missing_ok=True)
                # NAME.db.gz may be a copy that an operator compressed, so delete it
                # only if the manifest is readable and refers to it.
                with tolerate(OpsError):
                    manifest = Manifest.read(part)
                    if manifest.document == final.name:
                        (self._directory / manifest.file).unlink(missing_ok=True)
            part.unlink(missing_ok=True)


@contextmanager
def _translate_errnos(
    error_type: type[OpsError], errnos: Container[int]
) -> Iterator[None]:
    """Convert errors from ``file_errors`` to ``error_type`` for the given errnos."""
    try:
        yield
    except OpsError as error:
        if getattr(error.__context__, "errno", 0) not in errnos:
            raise
        raise error_type(error.message, hint=error.hint) from None


def _try_hard_link(source: Path, target: Path) -> bool:
    """Hard-link ``source`` to ``target``, and return False if that is unsupported."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno in NO_HARD_LINK_ERRNOS:
            return False
        raise
    return True
