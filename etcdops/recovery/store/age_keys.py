"""Load and use the age (https://age-encryption.org) keys that config.yaml names.

In age's terms, a *recipient* is a public key to encrypt for, and an *identity* is a
secret key to decrypt with.
"""

import re
from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import Any

from etcdops import file_encoding
from etcdops.config.settings import EXAMPLE_RECIPIENT, AgeSection, Config
from etcdops.errors import OpsError, Reason, UsageError
from etcdops.extras import MissingExtra, missing_extra_error
from etcdops.tolerated import tolerate

ANY_KEY = r"(AGE-SECRET-KEY-[\w-]+)"
# Any other text in an identity file may be a note on whose key it is.
KEY_LINE = rf"^[^#]*?{ANY_KEY}"
# The output of age-keygen after it was pasted into a field that has only one line.
JOINED_KEY = rf"# public key: age1[a-z0-9]+(?:\s|\\[rn])*{ANY_KEY}"


class NoMatchingKey(OpsError):
    """A file that none of the secret keys can decrypt, or whose header is damaged."""


class AgeKeys:
    """The recipients and identities of a store. No recipients means no encryption."""

    def __init__(
        self,
        section: AgeSection | None,
        resolve: Callable[[str], Path],
        *,
        identity_setting: str = "backup.age.identity in config.yaml",
    ) -> None:
        """Parse the recipients; raise ``UsageError`` if that needs a missing pyrage.

        ``identity_setting`` is what error hints tell the user to set to the identity
        file.
        """
        # The recipients were already validated when config.yaml was loaded.
        self.recipients = [
            load_pyrage().x25519.Recipient.from_str(key)
            for key in (section.recipients if section else ())
        ]
        self.public_keys = tuple(sorted({str(key) for key in self.recipients}))
        self._identity_setting = identity_setting
        self._loaded: list[Any] = []  # a day of WAL has thousands of segments
        self._identity = (
            resolve(section.identity) if section and section.identity else None
        )

    @cached_property
    def identity_public_keys(self) -> set[str]:
        """The public keys of the identity file; empty if it is unset or unreadable."""
        with tolerate(UsageError):
            return {str(identity.to_public()) for identity in self.identities("")}
        return set()

    def mismatch(self) -> Reason | None:
        """Return why the identity file, if there is one, cannot decrypt new backups."""
        if not self._identity or self.identity_public_keys.intersection(
            self.public_keys
        ):
            return None
        try:
            own = self.identities("")[0].to_public()
        except UsageError as error:
            return Reason(error.message, error.hint)
        command = "`inv config backup.age.recipients '[{}]'`"
        hint = f"to encrypt only for the key in it: {command.format(own)}"
        if others := [key for key in self.public_keys if key != EXAMPLE_RECIPIENT]:
            both = command.format(", ".join([str(own), *others]))
            hint = (
                "add their secret key to this file; or to encrypt for them and for the"
                f" key in it: {both}; if their keys are lost or leaked:"
                f" {command.format(own)}"
            )
        return Reason(
            f"{self._identity} has no secret key for any of backup.age.recipients, so"
            " it cannot decrypt new backups",
            hint,
        )

    def encrypt(self, content: bytes) -> bytes:
        return bytes(load_pyrage().encrypt(content, self.recipients))

    def decrypt(self, name: str, content: bytes) -> bytes:
        """Decrypt ``content``. ``name`` identifies the file in error messages."""
        self._loaded = self._loaded or self.identities(name)
        pyrage = load_pyrage()
        try:
            return bytes(pyrage.decrypt(content, self._loaded))
        except (pyrage.DecryptError, OSError) as error:  # OSError: damaged bytes
            raise decryption_error(name, error) from None

    def identities(self, name: str) -> list[Any]:
        """Return all usable secret keys in the identity file, or raise ``UsageError``.

        ``name`` identifies the encrypted file in the error message.
        """
        path = self._identity
        hint = f"set {self._identity_setting} to the secret key file from age-keygen"
        if path is None:
            raise UsageError(
                f"{name} is encrypted, and no secret key is configured",
                hint=hint,
            )
        pyrage = load_pyrage()
        try:
            text = file_encoding.decode(path.read_bytes())
        except OSError as error:
            raise UsageError(
                f"{path}: the age secret key cannot be read: {error.strerror}",
                hint=hint,
            ) from None
        if text.startswith(("age-encryption.org/", "-----BEGIN AGE ENCRYPTED FILE")):
            raise UsageError(
                f"{path}: the secret key is protected by a passphrase, which etcdops"
                " cannot ask for",
                hint=(
                    f"age -d {path} > FILE; set {self._identity_setting} to FILE, and"
                    " delete FILE afterward"
                ),
            )
        identities = []
        post_quantum_line = 0  # a line number; 0 if there is no such key
        # A comment counts only as a last resort, because it may hold a retired key.
        for number, key in _find_keys(KEY_LINE, text) or _find_keys(JOINED_KEY, text):
            if key.startswith("AGE-SECRET-KEY-PQ-"):
                post_quantum_line = number
                continue
            try:
                identities.append(pyrage.x25519.Identity.from_str(key))
            except pyrage.IdentityError:
                message = f"{path}: line {number} is not a valid age secret key"
                raise UsageError(
                    message, hint="copy that key again, or comment out the line"
                ) from None
        if identities:
            return identities
        if post_quantum_line:
            raise UsageError(
                f"{path}: line {post_quantum_line} is a post-quantum age key, which"
                " etcdops cannot use",
                hint="generate an X25519 key pair: age-keygen -pq=false -o FILE",
            )
        if commented := _find_keys(ANY_KEY, text):
            raise UsageError(
                f"{path}: the secret key in line {commented[0][0]} is commented out",
                hint="put it on a line of its own, without a #",
            )
        raise UsageError(
            f"{path}: contains no age secret key (AGE-SECRET-KEY-1...)",
            hint=hint,
        )


def _find_keys(pattern: str, text: str) -> list[tuple[int, str]]:
    """Return the line number and the secret key for each match of ``pattern``."""
    return [
        (number, key)
        for number, line in enumerate(text.splitlines(), 1)
        for key in re.findall(pattern, line)
    ]


def key_mismatch(config: Config) -> Reason | None:
    """Return ``AgeKeys.mismatch()``, or a reason that reports a missing pyrage."""
    try:
        return AgeKeys(config.backup.age, config.resolve).mismatch()
    except UsageError as error:
        return Reason(error.message, error.hint)


def new_key_mismatch(old: Config, new: Config) -> Reason | None:
    """Return the mismatch if ``new`` stops encrypting for a key on this machine.

    Replacing the whole section may also unset the identity, so the old one counts then.
    """
    before = old.backup.age
    after = new.backup.age
    if not after or key_mismatch(old):
        return None
    if before and not after.identity:
        after = after.model_copy(update={"identity": before.identity})
    with tolerate(MissingExtra):
        keys = AgeKeys(after, new.resolve)
        if keys.identity_public_keys:
            return keys.mismatch()
    return None


def decryption_error(name: str, error: Exception) -> OpsError:
    error_type = NoMatchingKey if "No matching keys" in str(error) else OpsError
    return error_type(
        f"{name}: cannot be decrypted with backup.age.identity: {error}",
        hint=(
            "if it was encrypted for another key, set backup.age.identity to the file"
            " with that key"
        ),
    )


def load_pyrage() -> Any:
    try:
        import pyrage
    except ImportError:
        raise missing_extra_error(
            "age", "backup.age needs the Python package pyrage, which is not installed"
        ) from None
    return pyrage
