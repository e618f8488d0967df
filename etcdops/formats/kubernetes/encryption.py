"""Decrypt values that the API server has encrypted at rest.

An encrypted value consists of ``k8s:enc:PROVIDER:v1:KEY_NAME:``, a nonce and the
ciphertext (pkg/storage/value/encrypt in k8s.io/apiserver). The keys come from the API
server's EncryptionConfiguration, so error messages must never quote that file.
"""

import base64
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.padding import PKCS7
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox
from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import KeyValue, to_single_line
from etcdops.formats.kubernetes.encodings import PLAIN

# After a key rotation, k3s and RKE2 use key names that contain a time with colons.
HEADER = re.compile(rb"k8s:enc:(?P<provider>\w+):v\d+:(?P<name>[^:]*(:\d\d[-+Z\d]*)*):")
PROVIDERS = ("aescbc", "aesgcm", "secretbox")
CBC_NONCE = 16  # bytes
GCM_NONCE = 12
CONFIG_FILE_DESCRIPTION = (
    "the file passed to the API server as --encryption-provider-config"
)


@dataclass(frozen=True)
class EncryptionKey:
    provider: str
    name: str
    secret: bytes = field(repr=False)

    @property
    def header(self) -> bytes:
        """The prefix of every value that is encrypted with this key."""
        return f"k8s:enc:{self.provider}:v1:{self.name}:".encode()

    def decrypt(self, entry: KeyValue) -> bytes:
        """Decrypt a value. A wrong secret raises ``ValueError`` or a library error."""
        data = entry.value.removeprefix(self.header)
        if self.provider == "secretbox":
            return SecretBox(self.secret).decrypt(data)
        if self.provider == "aesgcm":
            nonce = data[:GCM_NONCE]
            return AESGCM(self.secret).decrypt(nonce, data[GCM_NONCE:], entry.key)
        return _decrypt_cbc(self.secret, data)


def _decrypt_cbc(secret: bytes, data: bytes) -> bytes:
    cipher = Cipher(algorithms.AES(secret), modes.CBC(data[:CBC_NONCE])).decryptor()
    padded = cipher.update(data[CBC_NONCE:]) + cipher.finalize()
    unpadder = PKCS7(algorithms.AES.block_size).unpadder()
    plain = unpadder.update(padded) + unpadder.finalize()
    # CBC is unauthenticated, and one in 256 wrong secrets produces valid padding.
    if not plain.startswith(PLAIN):
        raise ValueError("the plaintext is not a Kubernetes object")
    return plain


def parse_keys(text: str, file: str) -> list[EncryptionKey]:
    """Parse the keys from an EncryptionConfiguration in YAML or JSON."""
    try:
        # The "base" loader keeps every scalar a string, even a name such as 001.
        documents = YAML(typ="base").load_all(text.expandtabs())
        return list(_keys_in(next(documents, None)))
    except YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        where = f" at line {mark.line + 1}" if mark else ""
        problem = f"is neither YAML nor JSON{where}"
    except (
        LookupError,
        TypeError,
        AttributeError,
        RecursionError,
        UnicodeError,
        OverflowError,
    ):
        problem = "is not an EncryptionConfiguration"
    except ValueError:
        problem = "has a secret that is not base64"
    raise UsageError(f"{file}: {problem}", hint=f"use {CONFIG_FILE_DESCRIPTION}")


def _keys_in(configuration: Any) -> Iterator[EncryptionKey]:
    for resources in configuration["resources"]:
        for entry in resources["providers"]:
            for provider, settings in entry.items():
                if provider not in PROVIDERS or not isinstance(settings, dict):
                    continue  # generated files may list unused providers as null
                for key in settings["keys"]:
                    secret = base64.b64decode(key["secret"])
                    # JSON escapes an emoji as a surrogate pair, which the YAML parser
                    # does not combine.
                    name = (
                        key["name"].encode("utf-16", "surrogatepass").decode("utf-16")
                    )
                    yield EncryptionKey(provider, name, secret)


def decrypt(entry: KeyValue, keys: Sequence[EncryptionKey] | None) -> KeyValue:
    """Return ``entry`` with its value decrypted, if it is encrypted.

    ``keys`` is None if the user did not pass a configuration.
    """
    header = HEADER.match(entry.value)
    if not header:
        return entry
    # Different resources may have different keys with the same name, so try each one.
    named = [key for key in keys or () if entry.value.startswith(key.header)]
    for key in named:
        with suppress(ValueError, InvalidTag, CryptoError):
            return entry._replace(value=key.decrypt(entry))
    provider = header["provider"].decode()
    what = (
        f"{to_single_line(entry.key, False)} is encrypted with provider {provider} and"
        f" key {to_single_line(header['name'], False)}"
    )
    if provider not in PROVIDERS:
        raise OpsError(
            f"{what}, which only an API server with that provider can decrypt",
            hint="to write it back into its cluster unchanged: `inv restore-keys KEY`",
        )
    if keys is None:
        raise OpsError(
            what, hint=f"add --encryption-config=FILE, {CONFIG_FILE_DESCRIPTION}"
        )
    problem = "has a different secret under that name" if named else "has no such key"
    raise OpsError(
        f"{what}, but --encryption-config {problem}",
        hint="pass the file that the API server used when the snapshot was taken",
    )
