"""What all stores of backups have in common.

A backup is two files: NAME.db (with .gz if it is compressed, then .age if it is
encrypted) and NAME.json, its manifest. A store writes the manifest last and removes it
first, so a file without a manifest is no backup. The WAL archive and the timeline
records are plain files in folders of the store.
"""

from __future__ import annotations

import hashlib
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.errors import DamagedData, HostError, OpsError, UsageError
from etcdops.output import Progress
from etcdops.recovery.store.manifest import FILE_NAME, MAX_SIZE, Manifest, by_age

MAX_LISTING_ATTEMPTS = 3  # how often a store is read that changes all the time
NO_MANIFEST = "has no manifest, so it is not a complete backup"
PREFETCH_BATCH_SIZE = (
    32  # manifests that are read together, because each takes a round trip
)


class NoAccess(HostError):
    """The store does not let this machine in, which says nothing about its files."""

    exit_code = 1


class AccessDenied(OpsError):
    """The store refuses one request, for example because of the permissions of a file.
    That file may be whole, and others may be readable."""


class InColdStorage(OpsError):
    """A file is in cold storage, such as Glacier, and has to be ordered first."""


class DeletionRefused(OpsError):
    """The store works, but keeps a file: it is locked, or the login may not delete."""


class Store(ABC):
    """Keeps backups.

    Errors are an ``OpsError`` that names ``where``. A ``HostError`` may pass, and never
    means that a file is damaged or missing. An unfinished backup is never listed.
    """

    def __init__(self, where: str) -> None:
        self.where = where  # for people: a folder, s3://bucket/prefix, sftp://host/path
        # what the last call of ``manifests`` left out, each with the reason
        self.damaged: list[str] = []
        # the manifests among these that it may not read
        self.denied: dict[str, AccessDenied] = {}
        # the paths that ``files`` has found in cold storage, each with the command that
        # makes it readable
        self.archived: dict[str, str] = {}
        # A manifest never changes, so a run that lists twice downloads it once.
        self._downloaded: dict[str, bytes] = {}

    @abstractmethod
    def files(self, directory: str = "") -> dict[str, int]:
        """The files in the store or in one of its folders, with their size in bytes."""

    def exists(self) -> bool:
        """False if its folder is not there. ``files`` then shows an empty store."""
        return True

    @abstractmethod
    def read(self, name: str) -> Iterator[bytes]:
        """The content of a file, such as 'NAME.db' or 'log/NAME.gz', in chunks."""

    def prefetch(self, files: Mapping[str, int]) -> dict[str, bytes]:
        """The content of small ``files``, whose sizes are given, if this store reads
        them faster together. Those that fail are left out: ``read`` says why."""
        return {}

    @abstractmethod
    def put(self, name: str, content: bytes) -> None:
        """Write a small file into a folder of the store, whole or not at all.

        Where the store refuses to overwrite, a file of this name and size counts as
        written: the answer to an earlier try may have been lost.
        """

    def _require_backup(self) -> None:
        """Call it before a folder is made in the store: a disk that is mounted later
        would hide that."""
        if not any(name.endswith(".json") for name in self.files()):
            raise OpsError(f"{self.where}: has no backup", hint="mount its disk")

    @abstractmethod
    def delete(self, name: str) -> None:
        """Delete a file that ``put`` has written, if it exists."""

    @abstractmethod
    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        """Store the verified file ``source`` and check that it arrived complete.

        ``manifest.stored_size`` and ``stored_sha256`` describe that file. Returns the
        manifest as it was stored.
        """

    @abstractmethod
    def remove(self, manifest: Manifest) -> None:
        """Delete a backup. It is no error if it does not exist any more."""

    def manifests(self) -> list[Manifest]:
        """Every backup in the store, of any cluster, newest first. Files that no store
        wrote are ignored.

        Another run may add or delete a backup meanwhile, and then it looks damaged. So
        the store is read again if there are other files now.
        """
        for _ in range(MAX_LISTING_ATTEMPTS):
            files = self.files()
            manifests = self._read_manifests(files)
            if not self.damaged or self.files().keys() == files.keys():
                break
        return manifests

    def _read_manifests(self, files: Mapping[str, int]) -> list[Manifest]:
        manifests: list[Manifest] = []
        self.damaged = []
        self.denied = {}
        manifest_names = []
        for name in sorted(files):
            parts = FILE_NAME.fullmatch(name)
            if parts and parts["kind"] == "json":
                manifest_names.append(name)
            elif parts and f"{parts['name']}.json" not in files:
                problem = (
                    f"{NO_MANIFEST}: its run goes on or was killed, or it was lost"
                )
                self.damaged.append(f"{name}: {problem}")
        for name, content in self._prefetched(manifest_names, files):
            try:
                manifests.append(self._read_manifest(name, content, files))
            except (HostError, UsageError):
                raise  # the server failed, which says nothing about the file
            except AccessDenied as error:
                self.denied[name] = error
                self.damaged.append(error.message)
            except OpsError as error:
                self.damaged.append(error.message)
        self.damaged.sort()
        return sorted(manifests, key=by_age, reverse=True)

    def _prefetched(
        self, names: Sequence[str], sizes: Mapping[str, int]
    ) -> Iterator[tuple[str, bytes]]:
        """Each of ``names`` with its content; with b'' if that is still to be read."""
        for start in range(0, len(names), PREFETCH_BATCH_SIZE):
            batch = names[start : start + PREFETCH_BATCH_SIZE]
            new = [name for name in batch if name not in self._downloaded]
            small = {name: sizes[name] for name in new if sizes[name] <= MAX_SIZE}
            contents = self.prefetch(small)
            for name in batch:
                yield name, contents.get(name) or self._downloaded.get(name, b"")

    def _read_manifest(
        self, name: str, content: bytes, files: Mapping[str, int]
    ) -> Manifest:
        if files[name] > MAX_SIZE:
            raise OpsError(f"{name}: is too large for a manifest")
        if len(content) != files[name]:
            content = b"".join(self.read(name))
        manifest = Manifest.load(content, name)
        if manifest.document != name or manifest.file not in files:
            raise OpsError(f"{name}: is not beside its snapshot, {manifest.file}")
        if files[manifest.file] != manifest.stored_size:
            raise OpsError(
                f"{manifest.file}: has {files[manifest.file]} bytes instead of"
                f" {manifest.stored_size}"
            )
        self._downloaded[name] = content
        return manifest

    def fetch(self, manifest: Manifest, target: Path, progress: Progress) -> None:
        """Write the snapshot to the new file ``target`` (mode 0600).

        It is deleted if it is incomplete or damaged.
        """
        with file_errors(target):
            try:
                with create_private(target) as stream:
                    stream.writelines(
                        verified_chunks(self.read(manifest.file), manifest, progress)
                    )
            except BaseException:  # also after Ctrl-C, no half file may stay
                target.unlink(missing_ok=True)
                raise

    def close(self) -> None:  # noqa: B027  # a folder has nothing to close
        """Close the connections, if there are any."""


def verified_chunks(
    chunks: Iterable[bytes], manifest: Manifest, progress: Progress
) -> Iterator[bytes]:
    """Pass ``chunks`` on; ``OpsError`` after the last one if size or SHA-256 are not
    those in ``manifest``."""
    digest = hashlib.sha256()
    transferred = 0
    for chunk in chunks:
        digest.update(chunk)
        yield chunk
        transferred += len(chunk)
        progress(manifest.name, transferred, manifest.stored_size)
    if transferred != manifest.stored_size:
        raise OpsError(
            f"{manifest.file}: has {transferred} bytes instead of {manifest.stored_size}",
            hint=DamagedData.HINT,
        )
    if digest.hexdigest() != manifest.stored_sha256:
        problem = f"its SHA-256 is {digest.hexdigest()}, not {manifest.stored_sha256}"
        raise OpsError(f"{manifest.file}: is damaged: {problem}", hint=DamagedData.HINT)


def sha256(chunks: Iterable[bytes]) -> str:
    digest = hashlib.sha256()
    for chunk in chunks:
        digest.update(chunk)
    return digest.hexdigest()


def part_path(path: Path) -> Path:
    """The name that the local file ``path`` has until it is complete."""
    return path.with_name(f".{path.name}.part")


def unique_part_name(name: str) -> str:
    """The name of a file until ``put`` has written it. Two runs may write the same."""
    return f"{name}.{secrets.token_hex(4)}.part"


def describe_stored_file(path: Path, manifest: Manifest, **fields: object) -> Manifest:
    """``manifest`` for the file ``path``, which was made of its snapshot. ``fields`` is
    such as ``compressed=True``."""
    size = path.stat().st_size
    digest = sha256(read_chunks(path))
    return manifest.model_copy(
        update={"stored_size": size, "stored_sha256": digest, **fields}
    )
