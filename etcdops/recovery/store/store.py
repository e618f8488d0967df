"""The interface and shared logic of all stores.

A backup consists of two files: the snapshot, NAME.db, and its manifest, NAME.json. The
snapshot's name gains .gz if it is compressed, and then .age if it is encrypted. A store
writes the manifest last and removes it first, so a snapshot without a manifest is not a
backup. The WAL archive and the timeline records are ordinary files in subdirectories of
the store.
"""

import hashlib
import secrets
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import dropwhile, islice
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.errors import DamagedData, HostError, OpsError, UsageError
from etcdops.output import MIB, Progress
from etcdops.recovery.store.manifest import (
    FILE_NAME,
    MAX_SIZE,
    Manifest,
    backup_name,
    by_age,
)
from etcdops.recovery.store.protection import protected_backups
from etcdops.remote.ssh.background import Activity
from etcdops.tolerated import report_tolerated

MAX_LISTING_ATTEMPTS = 3  # for a store that changes while it is being listed
BATCH_BYTES = 16 * MIB  # the most that is read ahead


class NoAccess(HostError):
    """The store is inaccessible, which does not mean that its files are damaged."""

    exit_code = 1


class AccessDenied(OpsError):
    """The store denied one request, for example because of a file's permissions.

    That file may be intact, and other files may be readable.
    """


class InColdStorage(OpsError):
    """A file is in cold storage, such as Glacier, and must be restored to be read."""


class DeletionRefused(OpsError):
    """A file is locked against deletion, or the account may not delete it."""


class Store(ABC):
    """A location that holds backups.

    Methods raise ``OpsError`` on failure. A ``HostError`` may be transient, and never
    means that a file is damaged or missing. Unfinished backups are never listed.

    Attributes:
        where: The location for display: a directory, s3://bucket/prefix or
            sftp://host/path.
        skipped: A message for each damaged, incomplete or unreadable backup that the
            last ``manifests`` call skipped. The key is the file name of its manifest,
            or of its snapshot if it has no manifest.
        denied: The errors for the manifests among those that could not be read because
            access was denied, by file name.
        protected: The names of the backups that were protected at that call.
        archived: For each path that ``files`` found in cold storage, the command that
            makes it readable.
        cache: The contents of the manifests and records that have been read, by path.
            These files are never modified, so they stay valid across listings.
        activity: When the store last responded.
        batch_size: How many files to read or delete in one round trip.
    """

    batch_size = 128

    def __init__(self, where: str) -> None:
        self.where = where
        self.skipped: dict[str, str] = {}
        self.denied: dict[str, AccessDenied] = {}
        self.protected: set[str] = set()
        self.archived: dict[str, str] = {}
        self.cache: dict[str, bytes] = {}
        self.activity = Activity()

    @property
    def damaged(self) -> list[str]:
        """The messages in ``skipped``, for display."""
        return sorted(self.skipped.values())

    def raise_if_skipped(self, name: str) -> None:
        """Raise the reason, if any, why ``manifests`` skipped the backup ``name``."""
        for file, problem in self.skipped.items():
            if backup_name(file) == name:
                raise self.denied.get(file) or OpsError(
                    f"{self.where}: {problem}", hint="`inv snapshot.list`"
                )

    @abstractmethod
    def files(self, directory: str = "") -> dict[str, int]:
        """Return the size in bytes of each file in the store or a subdirectory."""

    def exists(self) -> bool:
        """Return whether the store's directory exists.

        ``files`` does not distinguish a missing directory from an empty one.
        """
        return True

    @abstractmethod
    def read(self, name: str) -> Iterator[bytes]:
        """Read a file, such as 'NAME.db' or 'log/NAME.gz', in chunks."""

    def prefetch(self, files: Mapping[str, int]) -> dict[str, bytes]:
        """Read several small files at once, if that is faster for this store.

        ``files`` maps names to sizes. Return the contents by name, omitting any file
        that was not read; the caller falls back to ``read``, which reports the error.
        """
        return {}

    @abstractmethod
    def put(self, name: str, content: bytes) -> None:
        """Write a small file atomically to the store or a subdirectory.

        If the store forbids overwriting, an existing file with the same name and size
        counts as success, since the response to an earlier attempt may have been lost.
        """

    def _require_backup(self) -> None:
        """Raise ``OpsError`` if the store has no backups.

        Call this before creating a subdirectory. An empty store may be a mount point,
        and mounting the disk later would hide the new files.
        """
        if not any(name.endswith(".json") for name in self.files()):
            raise OpsError(f"{self.where}: contains no backups", hint="mount its disk")

    @abstractmethod
    def try_delete(self, names: Sequence[str]) -> dict[str, OpsError]:
        """Delete one batch of files, and return the error for each one that remains.

        A missing file counts as deleted.
        """

    def delete(self, *names: str) -> None:
        """Delete files written by ``put``, stopping after a batch with an error."""
        for batch in batches(names, self.batch_size):
            for error in self.try_delete(batch).values():
                raise error

    @abstractmethod
    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        """Store the verified file ``source`` as a backup, and check that it is intact.

        The manifest's ``stored_size`` and ``stored_sha256`` must describe ``source``.
        Return the manifest as it was stored.
        """

    def _require_new(self, manifest: Manifest, files: Mapping[str, int]) -> None:
        """Raise ``OpsError`` if adding this backup could destroy an existing copy.

        An upload can fail halfway, so it may only replace a backup that is known to be
        damaged. One that merely cannot be read may be intact.
        """
        if manifest.document not in files:
            return
        content = b"".join(self.read(manifest.document))
        try:
            stored = Manifest.load(content, manifest.document)
        except OpsError as error:
            report_tolerated(error)
            return
        if files.get(stored.file) == stored.stored_size:
            raise OpsError(
                f"{self.where}: already contains {manifest.name}",
                hint="`inv snapshot.list`",
            )

    def remove(self, manifest: Manifest) -> None:
        """Delete a backup, if it exists."""
        deque(self.remove_each([manifest]), maxlen=0)

    def remove_each(self, manifests: Sequence[Manifest]) -> Iterator[Manifest]:
        """Delete backups like ``delete``, and yield each one that is gone."""
        for batch in batches(manifests, self.batch_size):
            errors = self.try_delete([backup.document for backup in batch])
            unlisted = [backup for backup in batch if backup.document not in errors]
            errors |= self.try_delete([backup.file for backup in unlisted])
            yield from (backup for backup in unlisted if backup.file not in errors)
            for error in errors.values():
                raise error

    def size_of(self, directory: str) -> int:
        """Return the total size of the files directly in ``directory``, in bytes.

        The result may come from the most recent call to ``files``.
        """
        return sum(self.files(directory).values())

    def manifests(self) -> list[Manifest]:
        """Return the backups of all clusters in the store, newest first.

        Unrelated files are ignored. A backup that another run is adding or deleting
        looks damaged, so list the store again if anything looks damaged and the set of
        files has changed.
        """
        for _ in range(MAX_LISTING_ATTEMPTS):
            files = self.files()
            manifests = self._read_manifests(files)
            if not self.skipped or self.files().keys() == files.keys():
                break
        return manifests

    def _read_manifests(self, files: Mapping[str, int]) -> list[Manifest]:
        manifests: list[Manifest] = []
        self.skipped = {}
        self.denied = {}
        self.protected = protected_backups(files)
        manifest_names = []
        for name in sorted(files):
            parts = FILE_NAME.fullmatch(name)
            if parts and parts["kind"] == "json":
                manifest_names.append(name)
            elif parts and f"{parts['name']}.json" not in files:
                self.skipped[name] = (
                    f"{name}: has no manifest, so it is not a complete backup: the"
                    " backup is in progress or was interrupted, or its manifest was"
                    " lost"
                )
        sizes = {
            name: files[name] for name in manifest_names if files[name] <= MAX_SIZE
        }
        reader = ReadAhead(self, sizes)
        for name in manifest_names:
            try:
                manifests.append(self._read_manifest(name, reader, files))
            except HostError, UsageError:
                raise  # a server failure does not mean that the file is damaged
            except AccessDenied as error:
                self.denied[name] = error
                self.skipped[name] = error.message
            except OpsError as error:
                self.skipped[name] = error.message
        return sorted(manifests, key=by_age, reverse=True)

    def _read_manifest(
        self, name: str, reader: ReadAhead, files: Mapping[str, int]
    ) -> Manifest:
        if files[name] > MAX_SIZE:
            raise OpsError(f"{name}: too large to be a manifest")
        content = reader.read(name)
        manifest = Manifest.load(content, name)
        if manifest.document != name or manifest.file not in files:
            raise OpsError(
                f"{name}: does not match a snapshot in the store, expected"
                f" {manifest.file}"
            )
        if files[manifest.file] != manifest.stored_size:
            raise OpsError(
                f"{manifest.file}: size is {files[manifest.file]} bytes, expected"
                f" {manifest.stored_size}"
            )
        self.cache[name] = content
        return manifest

    def fetch(self, manifest: Manifest, target: Path, progress: Progress) -> None:
        """Write the snapshot to the new file ``target``, with mode 0600.

        The file is deleted if the snapshot turns out to be incomplete or damaged.
        """
        with file_errors(target):
            try:
                with create_private(target) as stream:
                    stream.writelines(
                        verified_chunks(self.read(manifest.file), manifest, progress)
                    )
            except BaseException:  # leave no partial file, even after Ctrl-C
                target.unlink(missing_ok=True)
                raise

    def close(self) -> None:  # noqa: B027  # a local store has nothing to close
        """Close any open connections."""


class ReadAhead:
    """A reader that fetches the following files along with the requested one.

    It holds at most one batch in memory.
    """

    def __init__(
        self, store: Store, sizes: Mapping[str, int], first_batch: int = 0
    ) -> None:
        """Prepare to read the files in ``sizes``, in that order.

        Pass a small ``first_batch`` if the caller usually stops after a few files.
        """
        self._store = store
        self._sizes = sizes
        self._unfetched = {
            name: size for name, size in sizes.items() if not self._is_cached(name)
        }
        self._batch_size = first_batch or store.batch_size
        self._fetched: dict[str, bytes] = {}

    def read(self, name: str) -> bytes:
        """Return a file's content, or raise the error that ``Store.read`` reports."""
        if self._is_cached(name):
            return self._store.cache[name]
        if name in self._unfetched:
            self._fetched = {}  # free the memory first
            self._fetched = self._store.prefetch(self._next_batch(name))
        if name in self._fetched:
            return self._fetched.pop(name)
        return b"".join(self._store.read(name))

    def read_record(self, name: str) -> bytes:
        """Read a file that is never modified, and cache it for the rest of the run."""
        content = self._store.cache[name] = self.read(name)
        return content

    def _is_cached(self, name: str) -> bool:
        content = self._store.cache.get(name)
        return content is not None and len(content) == self._sizes.get(name)

    def _next_batch(self, first: str) -> dict[str, int]:
        following = dropwhile(lambda name: name != first, self._unfetched)
        batch = {}
        total = 0
        for name in list(islice(following, self._batch_size)):
            total += self._sizes[name]
            if total > BATCH_BYTES:
                break
            batch[name] = self._unfetched.pop(name)
        self._batch_size = self._store.batch_size
        return batch


def batches[T](items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    for start in range(0, len(items), size):
        yield items[start : start + size]


def verified_chunks(
    chunks: Iterable[bytes], manifest: Manifest, progress: Progress
) -> Iterator[bytes]:
    """Yield ``chunks``, then raise ``OpsError`` if they do not match ``manifest``.

    Their total size and SHA-256 are compared with the ``stored_*`` fields.
    """
    digest = hashlib.sha256()
    transferred = 0
    for chunk in chunks:
        digest.update(chunk)
        yield chunk
        transferred += len(chunk)
        progress(manifest.name, transferred, manifest.stored_size)
    if transferred != manifest.stored_size:
        raise OpsError(
            f"{manifest.file}: size is {transferred} bytes, expected"
            f" {manifest.stored_size}",
            hint=DamagedData.HINT,
        )
    if digest.hexdigest() != manifest.stored_sha256:
        problem = f"SHA-256 is {digest.hexdigest()}, expected {manifest.stored_sha256}"
        raise OpsError(f"{manifest.file}: damaged: {problem}", hint=DamagedData.HINT)


def sha256(chunks: Iterable[bytes]) -> str:
    digest = hashlib.sha256()
    for chunk in chunks:
        digest.update(chunk)
    return digest.hexdigest()


def part_path(path: Path) -> Path:
    """Return the temporary path of a local file that is still being written."""
    return path.with_name(f".{path.name}.part")


def unique_part_name(name: str) -> str:
    """Return a temporary name for ``put`` that concurrent runs will not share."""
    return f"{name}.{secrets.token_hex(4)}.part"


def describe_stored_file(path: Path, manifest: Manifest, **fields: object) -> Manifest:
    """Return ``manifest`` with its ``stored_*`` fields describing the file ``path``.

    ``fields`` are additional updates, such as ``compressed=True``.
    """
    size = path.stat().st_size
    digest = sha256(read_chunks(path))
    return manifest.model_copy(
        update={"stored_size": size, "stored_sha256": digest, **fields}
    )
