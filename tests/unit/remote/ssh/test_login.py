"""Tests for loading private keys in each format that ssh supports."""

import base64
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from etcdops.remote.ssh.login import EncryptedKeyError, InvalidKey, load_key

EC = ec.generate_private_key(ec.SECP256R1())
ED25519 = ed25519.Ed25519PrivateKey.generate()
RSA = rsa.generate_private_key(65537, 2048)
# `openssl ecparam -genkey` writes the name of the curve before the key.
PARAMETERS = (
    b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
)


@pytest.mark.parametrize(
    ("key", "form", "name"),
    [
        (EC, PrivateFormat.OpenSSH, "ecdsa-sha2-nistp256"),
        (EC, PrivateFormat.PKCS8, "ecdsa-sha2-nistp256"),
        (EC, PrivateFormat.TraditionalOpenSSL, "ecdsa-sha2-nistp256"),
        (RSA, PrivateFormat.OpenSSH, "ssh-rsa"),
        (RSA, PrivateFormat.PKCS8, "ssh-rsa"),
        (RSA, PrivateFormat.TraditionalOpenSSL, "ssh-rsa"),
        (ED25519, PrivateFormat.OpenSSH, "ssh-ed25519"),
        (ED25519, PrivateFormat.PKCS8, "ssh-ed25519"),
    ],
)
def test_every_key_format_is_loaded(
    tmp_path: Path, key: ec.EllipticCurvePrivateKey, form: PrivateFormat, name: str
) -> None:
    path = tmp_path / "key"
    path.write_bytes(
        key.private_bytes(Encoding.PEM, form, NoEncryption()).replace(b"\n", b"\r\n")
    )
    loaded = load_key(path)
    public = (
        key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    )
    assert (
        f"{loaded.get_name()} {base64.b64encode(loaded.asbytes()).decode()}" == public
    )
    assert loaded.get_name() == name
    with pytest.raises(EncryptedKeyError):
        path.write_bytes(
            key.private_bytes(Encoding.PEM, form, BestAvailableEncryption(b"secret"))
        )
        load_key(path)


def test_parameters_before_a_key_are_skipped(tmp_path: Path) -> None:
    (tmp_path / "key").write_bytes(
        PARAMETERS
        + EC.private_bytes(
            Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()
        )
    )
    assert load_key(tmp_path / "key").get_name() == "ecdsa-sha2-nistp256"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("junk", "is not a valid private key"),
        (
            "PuTTY-User-Key-File-3: ssh-ed25519\n",
            "puttygen .*/key -O private-openssh -o FILE",
        ),
    ],
)
def test_invalid_or_missing_key_is_reported_with_the_reason(
    tmp_path: Path, text: str, reason: str
) -> None:
    (tmp_path / "key").write_text(text)
    with pytest.raises(InvalidKey, match=reason):
        load_key(tmp_path / "key")
    with pytest.raises(InvalidKey, match="No such file"):
        load_key(tmp_path / "other")


def test_key_of_an_unsupported_type_is_not_reported_as_invalid(tmp_path: Path) -> None:
    text = ED25519.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    begin, *lines, end = text.splitlines()
    newer = base64.b64decode(b"".join(lines)).replace(b"ssh-ed25519", b"ssh-mldsa44")
    (tmp_path / "key").write_bytes(b"\n".join([begin, base64.b64encode(newer), end]))
    with pytest.raises(InvalidKey, match="is of a type that etcdops cannot read"):
        load_key(tmp_path / "key")


def test_rsa_key_is_parsed_once_until_its_file_changes(tmp_path: Path) -> None:
    path = tmp_path / "key"
    for key in (RSA, rsa.generate_private_key(65537, 2048)):
        text = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
        path.write_bytes(text)
        with ThreadPoolExecutor(2) as pool:
            first, second = pool.map(load_key, [path, path])
        assert first.key is second.key
        assert first is not second  # a login may attach a certificate to its copy
        assert first.public_numbers == key.public_key().public_numbers()
