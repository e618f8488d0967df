"""Encrypt the snapshots in any store with age (https://age-encryption.org).

Manifests are not encrypted, so listing and pruning need no key.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors
from etcdops.config.settings import AgeSection
from etcdops.errors import OpsError
from etcdops.output import Progress
from etcdops.recovery.store.age_keys import AgeKeys, decryption_error, load_pyrage
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store, describe_stored_file


class EncryptedStore(Store):
    """A wrapper that encrypts backups when adding and decrypts them when fetching.

    If ``section`` is None, new backups are not encrypted. A store can contain both
    kinds, because encryption can be enabled or disabled at any time.
    """

    def __init__(
        self, store: Store, section: AgeSection | None, resolve: Callable[[str], Path]
    ) -> None:
        """Raise ``UsageError`` if encryption is configured but pyrage is missing."""
        super().__init__(store.where)
        self.archived = store.archived
        self.batch_size = store.batch_size
        self.cache = store.cache
        self.activity = store.activity
        self._store = store
        self._keys = AgeKeys(section, resolve)
        self._listed_sizes: dict[str, int] = {}  # bytes, by directory

    def files(self, directory: str = "") -> dict[str, int]:
        files = self._store.files(directory)
        self._listed_sizes[directory] = sum(files.values())
        return files

    def size_of(self, directory: str) -> int:
        if directory not in self._listed_sizes:  # listing a remote store is slow
            self.files(directory)
        return self._listed_sizes[directory]

    def exists(self) -> bool:
        return self._store.exists()

    def read(self, name: str) -> Iterator[bytes]:
        return self._store.read(name)

    def prefetch(self, files: Mapping[str, int]) -> dict[str, bytes]:
        return self._store.prefetch(files)

    def put(self, name: str, content: bytes) -> None:
        """Write a file unchanged; the WAL archive encrypts its own segments."""
        self._store.put(name, content)

    def try_delete(self, names: Sequence[str]) -> dict[str, OpsError]:
        return self._store.try_delete(names)

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        """Encrypt ``source`` to a temporary file next to it, and store that file.

        The ``stored_*`` fields of the returned manifest describe the encrypted file.
        """
        if not self._keys.recipients:
            return self._store.add(source, manifest, progress)
        pyrage = load_pyrage()
        target = source.with_name(f".{source.name}.age")
        try:
            with file_errors(target):
                create_private(target).close()
                try:
                    pyrage.encrypt_file(str(source), str(target), self._keys.recipients)
                except pyrage.EncryptError as error:  # also raised if the disk is full
                    raise OSError(str(error)) from None
            manifest = describe_stored_file(
                target, manifest, encrypted=True, recipients=self._keys.public_keys
            )
            return self._store.add(target, manifest, progress)
        finally:
            target.unlink(missing_ok=True)

    def fetch(self, manifest: Manifest, target: Path, progress: Progress) -> None:
        if not manifest.encrypted:
            super().fetch(manifest, target, progress)
            return
        # Load the key first, so that a missing one fails before a long download.
        identities = self._keys.identities(manifest.name)
        pyrage = load_pyrage()
        encrypted = target.with_name(f".{target.name}.age")
        try:
            super().fetch(manifest, encrypted, progress)
            with file_errors(target):
                create_private(target).close()
                pyrage.decrypt_file(str(encrypted), str(target), identities)
        except BaseException as error:
            target.unlink(missing_ok=True)
            if not isinstance(error, pyrage.DecryptError):
                raise
            raise decryption_error(manifest.file, error) from None
        finally:
            encrypted.unlink(missing_ok=True)

    def remove_each(self, manifests: Sequence[Manifest]) -> Iterator[Manifest]:
        return self._store.remove_each(manifests)

    def close(self) -> None:
        self._store.close()
