"""Parse certificates and keys, and read their names, dates, usages and signers.

A run inspects the same certificates several times, so the slow functions are cached.
"""

import ipaddress
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from typing import Literal

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from etcdops.errors import UsageError
from etcdops.pki.extensions import extensions_of
from etcdops.pki.pem_file import CERTIFICATE, KEY, explain, normalize_pem

PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey | ed25519.Ed25519PublicKey

CURVES = (ec.SECP224R1, ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)  # supported by Go
PARSE_ERRORS = (
    ValueError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
)
EMPTY_SEQUENCE = b"\x30\x00"  # in DER


class PemError(UsageError):
    """An unusable certificate or key; ``part`` indicates which of the two it is."""

    def __init__(
        self, part: Literal["certificate", "key"], message: str, hint: str
    ) -> None:
        super().__init__(message, hint=hint)
        self.part = part

    def describe(self, subject: str) -> str:
        """Return a clause that states what is wrong with ``subject``."""
        return f"{subject} {self.message}"


@dataclass(frozen=True)
class CertInfo:
    """The parts of a certificate that are shown to the user or compared."""

    common_name: str
    serial: int
    not_before: datetime
    not_after: datetime
    sans: tuple[str, ...]

    def days_left(self, now: datetime) -> int:
        """Return the number of whole days until expiry; negative once expired."""
        return (self.not_after - now).days


@cache
def read_certificate(pem: bytes) -> x509.Certificate:
    """Return the first certificate in ``pem``, or raise one of ``PARSE_ERRORS``."""
    return x509.load_pem_x509_certificate(normalize_pem(pem))


@cache
def inspect(certificate_pem: bytes) -> CertInfo:
    try:
        certificate = read_certificate(certificate_pem)
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        return CertInfo(
            common_name=str(names[0].value) if names else "",
            serial=certificate.serial_number,
            not_before=certificate.not_valid_before_utc,
            not_after=certificate.not_valid_after_utc,
            sans=tuple(
                san_texts(extension(certificate, x509.SubjectAlternativeName) or ())
            ),
        )
    except PARSE_ERRORS:
        raise PemError("certificate", *explain(certificate_pem, CERTIFICATE)) from None


@cache
def load_key(pem: bytes) -> PrivateKey:
    """Load a private key in PKCS#1, SEC 1 or PKCS#8 format.

    Raise ``PemError`` if etcd cannot use the key.
    """
    hint = "put an unencrypted RSA, EC or Ed25519 key in PEM format here"
    try:
        # Skip RSA validation, which takes 36 ms. Callers compare the key with its
        # certificate anyway.
        key = serialization.load_pem_private_key(
            normalize_pem(pem), None, unsafe_skip_rsa_key_validation=True
        )
    except TypeError:
        raise PemError("key", "is encrypted", hint) from None
    except PARSE_ERRORS:
        raise PemError("key", *explain(pem, KEY)) from None
    if not isinstance(key, PrivateKey):
        raise PemError("key", "is of a type that etcd does not support", hint)
    return key


def chain_of(key: PublicKey, pem: bytes) -> bytes:
    """Return ``pem`` with the certificate for ``key`` first, as etcd requires.

    Return b'' if ``pem`` has no certificate for that key.
    """
    try:
        if read_certificate(pem).public_key() == key:
            return normalize_pem(pem)
        certificates = x509.load_pem_x509_certificates(normalize_pem(pem))
        matching = [
            certificate
            for certificate in certificates
            if certificate.public_key() == key
        ]
    except PARSE_ERRORS:
        return b""
    return to_pem(dict.fromkeys(matching + certificates)) if matching else b""


def to_pem(certificates: Iterable[x509.Certificate]) -> bytes:
    return b"".join(
        certificate.public_bytes(Encoding.PEM) for certificate in certificates
    )


def extension[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension]
) -> Extension | None:
    """Return the extension of this type or None; raise ``ValueError`` if corrupt."""
    for present in extensions_of(certificate):
        if isinstance(present.value, kind):
            return present.value
        if present.oid == kind.oid and present.value.public_bytes() != EMPTY_SEQUENCE:
            raise ValueError(f"invalid extension {present.oid.dotted_string}")
    return None


def public_key_of(certificate: x509.Certificate) -> CertificatePublicKeyTypes | None:
    """Return the key, or None if its type is unknown, as may happen in a CA bundle."""
    with suppress(UnsupportedAlgorithm):
        return certificate.public_key()
    return None


def validity_error(certificate: x509.Certificate, now: datetime) -> str:
    """Return why the certificate is not valid at ``now``, or ''."""
    start = certificate.not_valid_before_utc
    end = certificate.not_valid_after_utc
    if now >= end:
        return f"expired on {end:%Y-%m-%d}"
    return f"is not valid before {start:%Y-%m-%d %H:%M} UTC" if now < start else ""


@cache
def signed_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def general_name(text: str) -> x509.GeneralName:
    """Convert an IP address or host name to a subject alternative name (SAN)."""
    try:
        # The zone of an IPv6 address is not part of a certificate.
        return x509.IPAddress(ipaddress.ip_address(text.partition("%")[0]))
    except ValueError:
        return x509.DNSName(text.lower())


def san_texts(names: Iterable[x509.GeneralName]) -> Iterator[str]:
    """Return the IP and DNS names in lowercase; etcd ignores other SAN types."""
    return (
        str(name.value).lower()
        for name in names
        if isinstance(name, x509.DNSName | x509.IPAddress)
    )
