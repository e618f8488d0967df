"""Distinguish the certificates that etcdops created from those that it inherited.

An *inherited* certificate comes from another tool, usually through `inv adopt`. Many
installations give the same certificate to the members and to their applications, so its
holders are unknown, and it is never revoked together with a member.

pki.dir does not record where a certificate came from, and keeps only the serial number
of a replaced one. A certificate therefore counts as inherited unless there is evidence
that it is ours.
"""

from pathlib import Path

from cryptography import x509

from etcdops.pki import revocation, serial_numbers
from etcdops.pki.extra_cas import FOR_CLIENTS, FOR_PEERS, certificates_in, read_all
from etcdops.pki.keystore import COMMON_NAMES
from etcdops.pki.layout import PEER_CA, PkiDir
from etcdops.pki.read_certificate import PARSE_ERRORS

# The first extensions of a certificate from any release of etcdops, in order, and
# whether each is critical.
OUR_PROFILE = [
    (x509.SubjectKeyIdentifier.oid, False),
    (x509.BasicConstraints.oid, True),
    (x509.KeyUsage.oid, True),
]


def serials_in(pki: PkiDir, directory: Path) -> frozenset[int]:
    """Return the serial numbers of a member's inherited certificates."""
    serials = revocation.serials_in(directory)
    ours = set(filter(serial_numbers.has_mark, serials))
    # Our certificates have no mark if an external CA signed our requests, or if they
    # predate the mark.
    if _was_created_by_us(pki):
        ours |= revocation.issued_in(directory)
    # Without the CA's key, a matching profile would be a coincidence.
    elif all(ca and ca.key_pem for _, ca in pki.cas()):
        for name in revocation.LEAVES:
            chain = certificates_in(pki.read(directory / name))
            ours.update(leaf.serial_number for leaf in chain if _has_our_profile(leaf))
    return serials - ours


def may_be_trusted(pki: PkiDir) -> bool:
    """Return False if `inv rotate-ca` has replaced every inherited CA."""
    trusted = read_all(pki, FOR_CLIENTS) + read_all(pki, FOR_PEERS)
    for _, ca in pki.cas():
        trusted += ca.bundle if ca else ()
    return _was_created_by_us(pki) or not all(map(_has_our_profile, trusted))


def _was_created_by_us(pki: PkiDir) -> bool:
    """Return whether etcdops generated the cluster's first peer CA.

    The CAs that `inv rotate-ca` generates later have a date in their names.
    """
    name = f"CN={COMMON_NAMES[PEER_CA]}"
    return any(
        _has_our_profile(ca) and ca.subject.rfc4514_string() == name
        for ca in certificates_in(pki.all_ca_pems())
    )


def _has_our_profile(certificate: x509.Certificate) -> bool:
    try:
        first = certificate.extensions[: len(OUR_PROFILE)]
    except PARSE_ERRORS:
        return False
    return [(extension.oid, extension.critical) for extension in first] == OUR_PROFILE
