"""Build certificates with arbitrary contents, like those of third-party tools."""

from datetime import datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from tests.support.builders.keystore import NOW, YEAR

KEY = ec.generate_private_key(ec.SECP256R1())
IS_CA = x509.BasicConstraints(ca=True, path_length=None)
NOT_CA = x509.BasicConstraints(ca=False, path_length=None)


def certificate(
    subject: str,
    *extensions: x509.ExtensionType,
    issuer: str = "",
    public_key: Any = None,
    critical: bool = True,
    start: datetime = NOW,
    lifetime: timedelta = YEAR,
) -> x509.Certificate:
    """Return a certificate; ``subject`` and ``issuer`` are names like "CN=root"."""
    builder = x509.CertificateBuilder(
        x509.Name.from_rfc4514_string(issuer or subject),
        x509.Name.from_rfc4514_string(subject),
        public_key or KEY.public_key(),
        x509.random_serial_number(),
        start,
        start + lifetime,
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical)
    return builder.sign(KEY, hashes.SHA256())
