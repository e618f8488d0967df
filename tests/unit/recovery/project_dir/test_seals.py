"""Which seals are created, and which of them authenticate a record."""

import hmac

import pytest

from etcdops.recovery.project_dir import seals
from tests.support.builders.project_dirs import IDENTITIES, Keys, cases, public, seal

LINE = b"record"


def hkdf_mac(material: bytes, info: str) -> str:
    """Compute a seal as docs/store-format.md specifies it."""
    extracted = hmac.digest(bytes(32), material, "sha256")
    key = hmac.digest(extracted, info.encode() + b"\1", "sha256")
    return hmac.digest(key, LINE, "sha256").hex()


def test_seals_have_the_documented_format() -> None:
    (a,) = public("a")
    (b,) = public("b")
    secret = str(IDENTITIES["a"])
    private = seals.X25519PrivateKey.from_private_bytes(seals._key_bytes(secret))
    assert private.public_key().public_bytes_raw() == seals._key_bytes(a)
    shared = private.exchange(
        seals.X25519PublicKey.from_public_bytes(seals._key_bytes(b))
    )
    assert seals.create(LINE, Keys("a", "b")) == {
        a: hkdf_mac(secret.encode(), "etcdops folder record 1"),
        f"{a}>{b}": hkdf_mac(shared, f"etcdops folder record 1 {a}>{b}"),
    }


@cases(
    "writer, reader, verified",
    {
        "own key": ("a", "a", "aa"),
        "colleague": ("a", "b", "ab"),
        "several keys": ("ac", "ab", "aa ab ca cb"),
        "not addressed": ("a", "c", ""),
        "keyless writer": ("", "a", ""),
        "keyless reader": ("a", "", ""),
    },
)
def test_reader_verifies_the_seals_addressed_to_it(writer, reader, verified) -> None:
    created = seals.create(LINE, Keys(writer, "ab"))
    assert seals.verify(LINE, created, Keys(reader)) == {*map(seal, verified.split())}


@pytest.mark.parametrize("reader", "ab")
def test_seal_of_a_different_line_is_invalid(reader: str) -> None:
    assert seals.verify(b"x", seals.create(LINE, Keys("a", "b")), Keys(reader)) is None


@pytest.mark.parametrize("writer", [*public("c"), "no key"], ids=["key", "no key"])
def test_one_invalid_seal_invalidates_the_record(writer: str) -> None:
    created = seals.create(LINE, Keys("b", "a"))
    created[f"{writer}>{public('a')[0]}"] = created[seal("ba").name]
    assert seals.verify(LINE, created, Keys("a")) is None


@pytest.mark.parametrize(
    ("verified", "is_trusted"),
    [
        ("aa", True),
        ("ab", True),
        ("cc ba", True),
        ("ca", False),
        ("ac", False),
        ("cc", False),
        ("", False),
    ],
)
def test_both_keys_of_a_seal_must_be_trusted(verified: str, is_trusted: bool) -> None:
    present = [*map(seal, verified.split())]
    assert seals.has_trusted_seal(present, public("ab")) is is_trusted
