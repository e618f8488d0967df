"""Verify an OpenSSH host certificate, for ``@cert-authority`` in known_hosts."""

import base64
from fnmatch import fnmatchcase

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization as ssh

CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"


def authority_for(certificate: bytes, host: str, now: float) -> bytes | None:
    """Return the key of the CA that certifies ``host``, in wire format.

    Return None unless ``certificate``, a line as in a ``-cert.pub`` file, is a current
    host certificate with that name and a valid signature.
    """
    try:
        parsed = ssh.load_ssh_public_identity(certificate)
        if not isinstance(parsed, ssh.SSHCertificate):
            return None
        parsed.verify_cert_signature()
    except ValueError, InvalidSignature, UnsupportedAlgorithm:
        return None
    is_valid = (
        parsed.type is ssh.SSHCertificateType.HOST
        and parsed.valid_after <= now < parsed.valid_before
        and not parsed.critical_options
        and any(fnmatchcase(host.encode(), name) for name in parsed.valid_principals)
    )
    if not is_valid:
        return None
    key = parsed.signature_key()
    line = key.public_bytes(ssh.Encoding.OpenSSH, ssh.PublicFormat.OpenSSH)
    return base64.b64decode(line.split()[1])
