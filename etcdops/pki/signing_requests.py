"""Read and write certificate signing requests (CSRs).

They have two uses. An application can submit a request so that its private key never
leaves its host, and etcdops writes requests when the CA's key is kept elsewhere.

The operator saves the signed certificate next to its request, as STEM.pem. Until then,
the old certificate and key stay in use.
"""

from collections.abc import Mapping
from contextlib import nullcontext
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki import revocation
from etcdops.pki.ca import LeafRequest, new_key_pem
from etcdops.pki.keystore import FileAction, Keystore
from etcdops.pki.pem_file import REQUEST, explain, format_hint, normalize_pem
from etcdops.pki.read_certificate import (
    CURVES,
    PARSE_ERRORS,
    PublicKey,
    inspect,
    load_key,
)
from etcdops.pki.renewal import renew_from

MIN_RSA_BITS = 2048  # Go itself rejects fewer than 1024


def create(request: LeafRequest, key_pem: bytes) -> bytes:
    """Return a CSR with the subject and extensions that the certificate needs."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(request.subject)
    for extension in request.extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(load_key(key_pem), hashes.SHA256()).public_bytes(Encoding.PEM)


def matches_request(csr_pem: bytes, request: LeafRequest) -> bool:
    """Return whether an existing CSR has the right subject and extensions."""
    try:
        csr = x509.load_pem_x509_csr(csr_pem)
        extensions = [extension.value for extension in csr.extensions]
    except PARSE_ERRORS:
        return False
    return csr.subject == request.subject and extensions == request.extensions


def read_key(csr_pem: bytes, name: str) -> PublicKey:
    """Return the public key of a user-supplied CSR; ``name`` is used in errors."""
    try:
        csr = x509.load_pem_x509_csr(normalize_pem(csr_pem))
        key = csr.public_key()
        signed = csr.is_signature_valid
    except PARSE_ERRORS:
        message, hint = explain(csr_pem, REQUEST)
        raise UsageError(
            f"{name}: {message}", hint=format_hint(hint, Path(name))
        ) from None
    if not signed:
        raise UsageError(
            f"{name}: its signature is invalid, so it may have been modified",
            hint="create a new request",
        )
    if isinstance(key, PublicKey) and _is_supported_key(key):
        return key
    raise UsageError(
        f"{name}: has an unsupported key type or size",
        hint=(
            f"create a request with an RSA key of at least {MIN_RSA_BITS} bits, a"
            " P-256 key, or an Ed25519 key"
        ),
    )


def _is_supported_key(key: PublicKey) -> bool:
    if isinstance(key, rsa.RSAPublicKey):
        return key.key_size >= MIN_RSA_BITS
    return isinstance(key, ed25519.Ed25519PublicKey) or isinstance(key.curve, CURVES)


def update(
    keystore: Keystore,
    requests: Mapping[str, LeafRequest],
    now: datetime,
    *,
    dry_run: bool = False,
) -> list[FileAction]:
    """Write a CSR for each certificate that is missing, unusable or expiring soon.

    A pending CSR is kept if it still matches.
    """
    with nullcontext() if dry_run else atomic_file.locked(keystore.directory):
        due = {
            stem: item
            for stem, request in requests.items()
            if (item := _action(keystore, stem, request, now))
        }
        for stem, item in due.items():
            if item.action == "make" and not dry_run:
                _write(keystore, stem, requests[stem])
    return [*due.values()]


def _action(
    keystore: Keystore, stem: str, request: LeafRequest, now: datetime
) -> FileAction | None:
    """Return the action for one certificate's CSR, or None if it needs no CSR."""
    pair, why = keystore.check(stem, request, now)
    if pair and not why:
        info = inspect(pair.certificate_pem)
        if now < renew_from(info):
            return None
        why = f"the certificate expires on {info.not_after:%Y-%m-%d}"
    written = keystore.read(keystore.request(stem)) or b""
    is_pending = local_files.exists(keystore.requested_key(stem)) and matches_request(
        written, request
    )
    return FileAction(f"{stem}.csr", "keep" if is_pending else "make", why)


def _write(keystore: Keystore, stem: str, request: LeafRequest) -> None:
    """Write a CSR with a newly generated key."""
    # Record the old serial now, because the signed certificate will overwrite the file.
    revocation.record_serials(keystore.certificate(stem).parent)
    key = new_key_pem(keystore.settings.key)
    atomic_file.write(
        [
            NewFile(keystore.requested_key(stem), key, 0o600),
            NewFile(keystore.request(stem), create(request, key), 0o644),
        ]
    )
