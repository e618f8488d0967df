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
    checked,
    own_part,
    part_of,
    sha256,
)
from etcdops.recovery.store.workspace import LOCK_TIMEOUT
from etcdops.remote.ssh.timeouts import seconds_for

# vfat; CIFS; exFAT on macOS, where this is another number; sshfs; one mount in another
NO_HARD_LINKS = (
    errno.EPERM,
    errno.EOPNOTSUPP,
    errno.ENOTSUP,
    errno.ENOSYS,
    errno.EXDEV,
)
NO_PERMISSION = (errno.EACCES, errno.EPERM)
# A share has lost its server, or the control machine is short of something.
PASSING = (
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


def keep(path: Path, store: Path, work: Path) -> Path:
    """Where the file ``path`` stays as long as the workspace ``work``.

    `inv backup` may delete a backup while another run uses it. So the backup gets a
    second name in ``work``, or is copied there if that is another disk or has no hard
    links. No run deletes files outside the folder ``store``.
    """
    if path.parent.resolve() != store.resolve():
        return path
    own = work / path.name
    with file_errors(path, "read"):
        own.unlink(missing_ok=True)
        if not _link(path.resolve(), own):
            shutil.copyfile(path, own)
    return own


class FolderStore(Store):
    """A folder of the control machine. If the store creates it, only its owner can read
    it. One run at a time writes there.

    Until a backup is complete, both of its files have names with ``.part``. The
    snapshot is renamed first.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(str(folder))
        self._folder = folder

    def files(self, folder: str = "") -> dict[str, int]:
        files: dict[str, int] = {}
        with (
            file_errors(self._folder / folder, "read"),
            suppress(FileNotFoundError),
            os.scandir(self._folder / folder) as entries,
        ):
            for entry in entries:
                with suppress(FileNotFoundError):  # another run has renamed it since
                    if entry.is_file():
                        files[entry.name] = entry.stat().st_size
        return files

    def exists(self) -> bool:
        return self._folder.is_dir()

    def read(self, name: str) -> Iterator[bytes]:
        path = self._folder / name
        with _errors_as(NoAccess, PASSING), _errors_as(AccessDenied, NO_PERMISSION):
            yield from read_chunks(path)

    def put(self, name: str, content: bytes) -> None:
        path = self._folder / name
        part = self._folder / own_part(name)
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
        path = self._folder / name
        with _errors_as(DeletionRefused, NO_PERMISSION), file_errors(path, "removed"):
            path.unlink(missing_ok=True)

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        with file_errors(self._folder):
            atomic_file.secret_folder(self._folder)
        with self._locked(manifest):
            self._delete_unfinished()
            target = self._folder / manifest.file
            document = self._folder / manifest.document
            with file_errors(target):
                try:
                    self._copy(source, manifest, part_of(target), progress)
                    with create_private(part_of(document)) as stream:
                        stream.write(manifest.dump())
                        atomic_file.sync_file(stream)
                    part_of(target).replace(target)
                    part_of(document).replace(document)
                    atomic_file.sync(self._folder)
                except BaseException:  # also after Ctrl-C, no half backup may stay
                    self._delete_unfinished()
                    raise
        return manifest

    def _locked(self, manifest: Manifest) -> AbstractContextManager[None]:
        """Another run may be copying a backup of about this size."""
        seconds = LOCK_TIMEOUT + seconds_for(manifest.stored_size)
        return atomic_file.locked(self._folder, seconds)

    def remove(self, manifest: Manifest) -> None:
        document = self._folder / manifest.document
        with (
            file_errors(self._folder / manifest.file, "removed"),
            self._locked(manifest),
        ):
            self._delete_unfinished()
            if document.exists():
                document.replace(part_of(document))
                self._delete_unfinished()
                atomic_file.sync(self._folder)

    def _copy(
        self, source: Path, manifest: Manifest, part: Path, progress: Progress
    ) -> None:
        """Copy ``source`` to ``part``, or link it there if it is in a workspace of this
        folder."""
        if self._folder in source.parents and _link(source, part):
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
            copy.writelines(checked(read_chunks(source), manifest, progress))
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
        for part in self._folder.glob(".*.part"):
            whole = self._folder / part.name.removeprefix(".").removesuffix(".part")
            name = FILE_NAME.fullmatch(whole.name)
            if not name:
                continue
            if name["kind"] == "json" and not whole.exists():
                whole.with_suffix(".db").unlink(missing_ok=True)
                whole.with_suffix(".db.age").unlink(missing_ok=True)
                # NAME.db.gz may be a copy that somebody has compressed: ask the
                # manifest
                with suppress(OpsError):
                    manifest = Manifest.read(part)
                    if manifest.document == whole.name:
                        (self._folder / manifest.file).unlink(missing_ok=True)
            part.unlink(missing_ok=True)


@contextmanager
def _errors_as(kind: type[OpsError], numbers: Container[int]) -> Iterator[None]:
    """Give the errors of ``file_errors`` another class if they have these numbers."""
    try:
        yield
    except OpsError as error:
        if getattr(error.__context__, "errno", 0) not in numbers:
            raise
        raise kind(error.message, hint=error.hint) from None


def _link(source: Path, target: Path) -> bool:
    """Make ``target`` a hard link to ``source``; False if the file system has no hard
    links."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno in NO_HARD_LINKS:
            return False
        raise
    return True
