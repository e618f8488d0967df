"""A store in a folder of the control machine."""

from __future__ import annotations

import errno
import os
import shutil
import sys
from collections.abc import Container, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.errors import OpsError
from etcdops.output import Progress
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

# vfat; CIFS; exFAT on macOS, where this is another number; sshfs; one mount in another
NO_HARD_LINK_ERRNOS = (
    errno.EPERM,
    errno.EOPNOTSUPP,
    errno.ENOTSUP,
    errno.ENOSYS,
    errno.EXDEV,
)
PERMISSION_ERRNOS = (errno.EACCES, errno.EPERM)
# A share has lost its server, or the control machine is short of something.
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
    """Where the file ``path`` stays as long as the workspace ``work``.

    `inv backup` may delete a backup while another run uses it. So the backup gets a
    second name in ``work``, or is copied there if that is another disk or has no hard
    links. No run deletes files outside the folder ``store``.
    """
    if path.parent.resolve() != store.resolve():
        return path
    pinned = work / path.name
    with file_errors(path, "read"):
        pinned.unlink(missing_ok=True)
        if not _try_hard_link(path.resolve(), pinned):
            shutil.copyfile(path, pinned)
    return pinned


class LocalStore(Store):
    """A folder of the control machine. If the store creates it, only its owner can read
    it. One run at a time writes there.

    Until a backup is complete, both of its files have names with ``.part``. The
    snapshot is renamed first.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(str(directory))
        self._directory = directory

    def files(self, directory: str = "") -> dict[str, int]:
        files: dict[str, int] = {}
        with (
            file_errors(self._directory / directory, "read"),
            suppress(FileNotFoundError),
            os.scandir(self._directory / directory) as entries,
        ):
            for entry in entries:
                with suppress(FileNotFoundError):  # another run has renamed it since
                    if entry.is_file():
                        files[entry.name] = entry.stat().st_size
        return files

    def exists(self) -> bool:
        return self._directory.is_dir()

    def read(self, name: str) -> Iterator[bytes]:
        path = self._directory / name
        with (
            _translate_errnos(NoAccess, TRANSIENT_ERRNOS),
            _translate_errnos(AccessDenied, PERMISSION_ERRNOS),
        ):
            yield from read_chunks(path)

    def put(self, name: str, content: bytes) -> None:
        path = self._directory / name
        part = self._directory / unique_part_name(name)
        with file_errors(path):
            if not path.parent.is_dir():
                self._require_backup()
            path.parent.mkdir(mode=0o700, exist_ok=True)
            try:
                with create_private(part) as stream:
                    stream.write(content)
                    atomic_file.sync_file(stream)
                atomic_file.move(part, path)
            finally:
                part.unlink(missing_ok=True)

    def delete(self, name: str) -> None:
        path = self._directory / name
        with (
            _translate_errnos(DeletionRefused, PERMISSION_ERRNOS),
            file_errors(path, "removed"),
        ):
            path.unlink(missing_ok=True)

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        with file_errors(self._directory):
            atomic_file.create_secret_dir(self._directory)
        with self._locked(manifest):
            self._delete_unfinished()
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
                except BaseException:  # also after Ctrl-C, no half backup may stay
                    self._delete_unfinished()
                    raise
        return manifest

    def _locked(self, manifest: Manifest) -> AbstractContextManager[None]:
        """Another run may be copying a backup of about this size."""
        timeout = LOCK_TIMEOUT + timeout_for_size(manifest.stored_size)
        return atomic_file.locked(self._directory, timeout)

    def remove(self, manifest: Manifest) -> None:
        document = self._directory / manifest.document
        with (
            file_errors(self._directory / manifest.file, "removed"),
            self._locked(manifest),
        ):
            self._delete_unfinished()
            if document.exists():
                document.replace(part_path(document))
                self._delete_unfinished()
                atomic_file.sync(self._directory)

    def _copy(
        self, source: Path, manifest: Manifest, part: Path, progress: Progress
    ) -> None:
        """Copy ``source`` to ``part``, or link it there if it is in a workspace of this
        folder."""
        if self._directory in source.parents and _try_hard_link(source, part):
            part.chmod(0o600)
            if part.stat().st_size != manifest.stored_size:
                raise OpsError(
                    f"{source}: has {part.stat().st_size} bytes instead of"
                    f" {manifest.stored_size}"
                )
            with part.open("rb") as stream:
                atomic_file.sync_file(stream)
            progress(manifest.name, manifest.stored_size, manifest.stored_size)
            return
        with create_private(part) as copy:
            copy.writelines(verified_chunks(read_chunks(source), manifest, progress))
            atomic_file.sync_file(copy)
            # so that the next read comes from the disk; macOS has no function for that
            if sys.platform != "darwin":
                os.posix_fadvise(copy.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if sha256(read_chunks(part)) != manifest.stored_sha256:
            raise OpsError(
                f"{part.parent}: the backup was written, but other bytes were read"
                " back",
                hint="the disk or the memory may be defective: see dmesg",
            )

    def _delete_unfinished(self) -> None:
        """Delete the files of a backup that was not completed or not removed
        completely, and no others.

        If the manifest still has its name with ``.part``, the snapshot may have been
        renamed already.
        """
        for part in self._directory.glob(".*.part"):
            final = self._directory / part.name.removeprefix(".").removesuffix(".part")
            name = FILE_NAME.fullmatch(final.name)
            if not name:
                continue
            if name["kind"] == "json" and not final.exists():
                final.with_suffix(".db").unlink(missing_ok=True)
                final.with_suffix(".db.age").unlink(missing_ok=True)
                # NAME.db.gz may be a copy that somebody has compressed: ask the
                # manifest
                with suppress(OpsError):
                    manifest = Manifest.read(part)
                    if manifest.document == final.name:
                        (self._directory / manifest.file).unlink(missing_ok=True)
            part.unlink(missing_ok=True)


@contextmanager
def _translate_errnos(
    error_type: type[OpsError], errnos: Container[int]
) -> Iterator[None]:
    """Give the errors of ``file_errors`` another class if they have these numbers."""
    try:
        yield
    except OpsError as error:
        if getattr(error.__context__, "errno", 0) not in errnos:
            raise
        raise error_type(error.message, hint=error.hint) from None


def _try_hard_link(source: Path, target: Path) -> bool:
    """Make ``target`` a hard link to ``source``; False if the file system has no hard
    links."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno in NO_HARD_LINK_ERRNOS:
            return False
        raise
    return True
