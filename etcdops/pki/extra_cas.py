"""Additional CAs that the members trust but that etcdops does not issue from.

A typical example is a company CA. Each is a file in pki.dir/trusted (for clients) or
pki.dir/trusted-peers (for peers).

They are kept out of ca.pem because `inv rotate-ca` replaces that entire file, and
because ca.pem also applies to peers if there is no peer-ca.pem.
"""

import re
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from etcdops.errors import UsageError
from etcdops.pki.ca import CA
from etcdops.pki.ca_validation import unsupported_curve
from etcdops.pki.layout import PkiDir
from etcdops.pki.pem_file import CERTIFICATE, explain, format_hint, normalize_pem
from etcdops.pki.read_certificate import PARSE_ERRORS, read_certificate, to_pem

FOR_CLIENTS = "trusted"
FOR_PEERS = "trusted-peers"
_BLOCK = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


def files_in(pki: PkiDir, directory: str) -> list[Path]:
    files = pki.glob(directory, "[!.]*")
    return [path for path in files if path.suffix in {".pem", ".crt"}]


def read_all(pki: PkiDir, directory: str) -> list[x509.Certificate]:
    return [
        ca
        for path in files_in(pki, directory)
        for ca in parse_file(pki.read(path) or b"", path)
    ]


def parse_file(content: bytes, path: Path) -> list[x509.Certificate]:
    """Return the CAs in a file; raise ``UsageError`` if etcd could not load them."""
    pem = normalize_pem(content)
    cas = certificates_in(pem)
    if not cas or len(cas) != pem.count(b"BEGIN CERTIFICATE"):
        message, hint = explain(content, CERTIFICATE)
        raise UsageError(f"{path}: {message}", hint=format_hint(hint, path))
    for curve in filter(None, map(unsupported_curve, cas)):
        raise UsageError(
            f"{path}: uses an elliptic curve that etcd does not support: {curve}",
            hint="use a different CA",
        )
    return cas


def certificates_in(pem: bytes | None) -> list[x509.Certificate]:
    """Return the readable certificates in ``pem``, skipping any other content."""
    certificates = []
    for block in _BLOCK.findall(pem or b""):
        with suppress(*PARSE_ERRORS):
            certificates.append(read_certificate(block))
    return certificates


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the digest that `openssl x509 -fingerprint -sha256` prints."""
    return certificate.fingerprint(hashes.SHA256()).hex(":").upper()


def fingerprints_in(pem: bytes | None) -> set[str]:
    return {fingerprint(ca) for ca in certificates_in(normalize_pem(pem or b""))}


def bundle(own: CA, others: list[x509.Certificate]) -> bytes:
    """Return the CA file for the hosts: ``own`` followed by ``others``.

    If ``others`` adds nothing, the result is ``own``'s file, byte for byte.
    """
    new = [ca for ca in dict.fromkeys(others) if ca not in own.bundle]
    pem = own.certificate_pem
    return pem.rstrip() + b"\n" + to_pem(new) if new else pem


def file_name(ca: x509.Certificate) -> str:
    """Return a file name for the CA, such as example-root-3fa1c2d4.pem.

    The fingerprint distinguishes CAs that have the same subject.
    """
    subject = " ".join(str(part.value) for part in ca.subject)[-60:]
    words = re.findall("[a-z0-9]+", subject.lower())
    return "-".join([*words, ca.fingerprint(hashes.SHA256()).hex()[:8]]) + ".pem"
