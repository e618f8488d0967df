"""Authenticate records, since age encrypts a file but does not identify its author.

A *seal* is an HMAC of a record, addressed from a writer's key to a reader's key. For
each of its secret keys, a writer creates one seal addressed to that key itself and one
for every other recipient. The HMAC key is derived from the secret key in the first
case, and from an X25519 key agreement in the second. See docs/store-format.md for the
format.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from hmac import compare_digest
from typing import NamedTuple

from cryptography.hazmat.primitives import hashes, hmac
from cryptography.hazmat.primitives.asymmetric.x25519 import (
    X25519PrivateKey,
    X25519PublicKey,
)
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from etcdops.recovery.store.age_keys import AgeKeys

LABEL = "etcdops folder record 1"
BECH32 = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"


class Seal(NamedTuple):
    """The public keys of a seal's writer and reader."""

    writer: str
    reader: str

    @property
    def name(self) -> str:
        return self.writer if self.writer == self.reader else ">".join(self)


def create(line: bytes, keys: AgeKeys) -> dict[str, str]:
    """Return the seals of a record by name. Without a secret key there are none."""
    seals = {}
    for own, secret in _secret_keys(keys):
        for reader in sorted({own, *keys.public_keys}):
            seal = Seal(own, reader)
            seals[seal.name] = _mac(line, seal, secret, other=reader)
    return seals


def verify(
    line: bytes, seals: Mapping[str, str], keys: AgeKeys
) -> frozenset[Seal] | None:
    """Return the seals that this machine can verify, or None if any is invalid."""
    secrets = dict(_secret_keys(keys))
    verified = set()
    for name, claimed in seals.items():
        writer, _, reader = name.partition(">")
        seal = Seal(writer, reader or writer)
        if seal.reader not in secrets:
            continue
        with suppress(ValueError):  # the writer's name is not a usable public key
            expected = _mac(line, seal, secrets[seal.reader], other=writer)
            if compare_digest(claimed.encode(), expected.encode()):
                verified.add(seal)
                continue
        return None
    return frozenset(verified)


def has_trusted_seal(seals: Collection[Seal], trusted: Collection[str]) -> bool:
    """Return whether any seal must have been created with a trusted key.

    Both the writer and the reader can compute a seal, so both keys must be trusted.
    """
    return any(seal.writer in trusted and seal.reader in trusted for seal in seals)


def _secret_keys(keys: AgeKeys) -> Iterator[tuple[str, str]]:
    """Yield the public key and the secret key of each local age identity."""
    for identity in keys.identities("") if keys.identity_public_keys else ():
        yield str(identity.to_public()), str(identity)


def _mac(line: bytes, seal: Seal, secret: str, *, other: str) -> str:
    material = secret.encode()
    info = LABEL
    if seal.writer != seal.reader:
        private = X25519PrivateKey.from_private_bytes(_key_bytes(secret))
        public = X25519PublicKey.from_public_bytes(_key_bytes(other))
        material = private.exchange(public)
        info = f"{LABEL} {seal.name}"
    key = HKDF(hashes.SHA256(), 32, salt=None, info=info.encode()).derive(material)
    mac = hmac.HMAC(key, hashes.SHA256())
    mac.update(line)
    return mac.finalize().hex()


def _key_bytes(key: str) -> bytes:
    """Decode an age key: 52 Bech32 characters, of which the last 4 bits are padding."""
    number = 0
    for character in key.lower().rpartition("1")[2][:52]:
        number = number << 5 | BECH32.index(character)
    return (number >> 4).to_bytes(32)
