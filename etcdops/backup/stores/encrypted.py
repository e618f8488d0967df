"""Encrypts the snapshots in any store with age (https://age-encryption.org).

Manifests are not encrypted, so listing and pruning need no key.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from etcdops import file_encoding
from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.backup.manifest import Manifest
from etcdops.backup.stores.store import Store, sha256
from etcdops.config.settings import AgeSection
from etcdops.errors import OpsError, UsageError
from etcdops.extras import extra_missing
from etcdops.output import Progress

IDENTITY = (
    "set backup.age.identity in config.yaml to the file with the secret key, as"
    " age-keygen writes it"
)


class EncryptedStore(Store):
    """Encrypts what is added to ``store``, unless ``section`` is None, and decrypts
    what is fetched from it.

    A store may contain both kinds of backups: encryption may have been set up later, or
    removed.
    """

    def __init__(
        self, store: Store, section: AgeSection | None, resolve: Callable[[str], Path]
    ) -> None:
        """``UsageError`` if pyrage is not installed."""
        super().__init__(store.where)
        self._store = store
        # config.yaml has been checked: each is a valid one
        self._recipients = [
            _pyrage().x25519.Recipient.from_str(key)
            for key in (section.recipients if section else ())
        ]
        self._identity = (
            resolve(section.identity) if section and section.identity else None
        )

    def files(self) -> dict[str, int]:
        return self._store.files()

    def read(self, name: str) -> Iterator[bytes]:
        return self._store.read(name)

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        """Encrypt ``source`` to a file beside it, and store that.

        The stored manifest describes the encrypted file.
        """
        if not self._recipients:
            return self._store.add(source, manifest, progress)
        pyrage = _pyrage()
        target = source.with_name(f".{source.name}.age")
        try:
            with file_errors(target):
                create_private(target).close()
                try:
                    pyrage.encrypt_file(str(source), str(target), self._recipients)
                except pyrage.EncryptError as error:  # also for a full disk
                    raise OSError(str(error)) from None
            update = {
                "encrypted": True,
                "stored_size": target.stat().st_size,
                "stored_sha256": sha256(read_chunks(target)),
            }
            return self._store.add(target, manifest.model_copy(update=update), progress)
        finally:
            target.unlink(missing_ok=True)

    def fetch(self, manifest: Manifest, target: Path, progress: Progress) -> None:
        if not manifest.encrypted:
            super().fetch(manifest, target, progress)
            return
        # before the download, which may take long
        identities = self._identities(manifest)
        pyrage = _pyrage()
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
            raise OpsError(
                f"{manifest.file}: cannot be decrypted with backup.age.identity:"
                f" {error}",
                hint=(
                    "if it was encrypted for another key, set backup.age.identity to"
                    " the file with that key"
                ),
            ) from None
        finally:
            encrypted.unlink(missing_ok=True)

    def remove(self, manifest: Manifest) -> None:
        self._store.remove(manifest)

    def close(self) -> None:
        self._store.close()

    def _identities(self, manifest: Manifest) -> list[Any]:
        """All secret keys in the file that backup.age.identity names."""
        path = self._identity
        if path is None:
            raise UsageError(
                f"{manifest.name} is encrypted, and no secret key is configured",
                hint=IDENTITY,
            )
        pyrage = _pyrage()
        try:
            text = file_encoding.decode(path.read_bytes())
        except OSError as error:
            raise UsageError(
                f"{path}: the secret key of age cannot be read: {error.strerror}",
                hint=IDENTITY,
            ) from None
        if text.startswith(("age-encryption.org/", "-----BEGIN AGE ENCRYPTED FILE")):
            raise UsageError(
                f"{path}: the secret key is protected by a passphrase, which etcdops"
                " cannot ask for",
                hint=(
                    f"age -d {path} > FILE; set backup.age.identity to FILE, and delete"
                    " FILE afterwards"
                ),
            )
        identities = []
        for number, line in enumerate(text.splitlines(), 1):
            # other lines may say whose key it is
            if key := re.match(r"[^#]*?(AGE-SECRET-KEY-[\w-]+)", line):
                if key[1].startswith("AGE-SECRET-KEY-PQ-"):
                    raise UsageError(
                        f"{path}: line {number} is a post-quantum key of age, which"
                        " etcdops cannot use",
                        hint=(
                            "make a pair of the other kind: age-keygen -pq=false -o"
                            " FILE"
                        ),
                    )
                try:
                    identities.append(pyrage.x25519.Identity.from_str(key[1]))
                except pyrage.IdentityError:
                    message = f"{path}: line {number} is not a whole secret key of age"
                    raise UsageError(
                        message, hint="copy that key again, or delete the line"
                    ) from None
        if identities:
            return identities
        raise UsageError(
            f"{path}: has no secret key of age (AGE-SECRET-KEY-1...)", hint=IDENTITY
        )


def _pyrage() -> Any:
    try:
        import pyrage
    except ImportError:
        raise extra_missing(
            "age", "backup.age needs the Python package pyrage, which is not installed"
        ) from None
    return pyrage
