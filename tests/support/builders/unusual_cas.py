"""CAs that etcd accepts, but that `cryptography` cannot create."""

import ssl
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

SEQUENCE = 0x30


def der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    size = len(content)
    length = size.to_bytes(2 if size > 255 else 1)
    prefix = bytes([0x80 + len(length)]) if size > 127 else b""
    return bytes([tag]) + prefix + length + content


def extension(oid: str, value: bytes, *, critical: bool = False) -> bytes:
    """Encode an extension whose ``oid`` is given in hexadecimal."""
    flag = der(1, b"\xff") if critical else b""
    return der(SEQUENCE, der(6, bytes.fromhex(oid)), flag, der(4, value))


CA_TRUE = extension("551d13", der(SEQUENCE, der(1, b"\xff")), critical=True)
# OpenSSL writes these if `email:copy` and `issuer:copy` find nothing to copy.
EMPTY_NAMES = extension("551d11", der(SEQUENCE)) + extension("551d12", der(SEQUENCE))
SHA256_WITH_RSA = der(SEQUENCE, der(6, bytes.fromhex("2a864886f70d01010b")), der(5))


def unusual_ca(
    *extensions: bytes, version: int = 3, bits: int = 2048, country: str = "US"
) -> tuple[bytes, bytes]:
    """Return a self-signed certificate and its key, in PEM format."""
    key = rsa.generate_private_key(65537, bits)
    attribute = der(SEQUENCE, der(6, b"\x55\x04\x06"), der(0x13, country.encode()))
    unique = x509.Name.from_rfc4514_string(f"CN=ca-{x509.random_serial_number():x}")
    name = der(SEQUENCE, der(0x31, attribute), unique.public_bytes()[2:])
    dates = (datetime.now(UTC) + timedelta(days) for days in (-1, 1000))
    signed = der(
        SEQUENCE,
        der(0xA0, der(2, bytes([version - 1]))) if version > 1 else b"",
        der(2, b"\x01"),
        SHA256_WITH_RSA,
        name,
        der(SEQUENCE, *(der(0x17, f"{date:%y%m%d%H%M%SZ}".encode()) for date in dates)),
        name,
        key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),
        der(0xA3, der(SEQUENCE, *extensions)) if extensions else b"",
    )
    signature = key.sign(signed, padding.PKCS1v15(), hashes.SHA256())
    certificate = der(SEQUENCE, signed, SHA256_WITH_RSA, der(3, b"\0", signature))
    return (
        ssl.DER_cert_to_PEM_cert(certificate).encode(),
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )
