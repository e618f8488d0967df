"""The certificate revocation list (CRL), and the serial numbers issued so far.

etcd reads the CRL at every handshake and compares only serial numbers. A single list
can therefore cover several CAs, and its signature is irrelevant. It must be in DER
format: given a PEM file, etcd 3.6 rejects every client.

Both ports of a member use the same list. Members deployed by earlier etcdops releases
have it only on the client port and need a restart to enable it on the peer port. The
list's issuer name records whether that is necessary, that is, whether the peer port
would otherwise accept a listed certificate.

A replaced certificate stays valid until it expires, so revoking an application or a
member must cover every certificate it ever had. The ``serials`` and ``other-serials``
files in its directory keep track of them.
"""

import functools
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki.layout import MEMBERS, REVOKED
from etcdops.pki.read_certificate import PemError, inspect
from etcdops.tolerated import report_tolerated

LIFETIME = timedelta(days=36500)  # etcd ignores the CRL's expiry
FOR_CLIENTS, FOR_ALL_PORTS = (
    x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    for name in (
        "etcdops revocation list",
        "etcdops revocation list for clients and members",
    )
)
# A well-known key is fine, because the signature is never verified.
SIGNER = Ed25519PrivateKey.from_private_bytes(bytes(32))
SERIALS = "serials"
OTHER_SERIALS = "other-serials"  # issued from other copies of pki.dir
LEAVES = ("server.pem", "peer.pem", "client.pem")  # excludes any CA files


def parse(der: bytes, name: str) -> frozenset[int]:
    """Return the serial numbers in a CRL; ``name`` identifies it in errors."""
    return frozenset(revoked.serial_number for revoked in _load(der, name))


def _load(der: bytes, name: str) -> x509.CertificateRevocationList:
    try:
        return x509.load_der_x509_crl(der)
    except ValueError:
        raise UsageError(
            f"{name}: is not a revocation list in DER format",
            hint="restore the file from a backup",
        ) from None


@functools.cache
def empty() -> bytes:
    """Return an empty CRL.

    The bytes are always the same, so a host that has it needs no change.
    """
    return build_crl((), datetime(2026, 1, 1, tzinfo=UTC))


def revoked_only_on_host(on_host: bytes, local: bytes | None) -> frozenset[int]:
    """Return the serial numbers on a host's CRL that are not on the local one.

    A corrupt CRL on the host counts as empty.
    """
    try:
        listed = parse(on_host, "the host's list")
    except UsageError as error:
        report_tolerated(error)
        return frozenset()
    return listed - parse(local, "revoked.crl") if local else listed


def read(directory: Path) -> frozenset[int]:
    """Return the serial numbers on the CRL in pki.dir."""
    path = directory / REVOKED
    return (
        parse(path.read_bytes(), str(path)) if local_files.exists(path) else frozenset()
    )


def is_revoked(directory: Path, certificate_pem: bytes) -> bool:
    """Return whether the certificate is on the CRL in pki.dir."""
    return not read(directory).isdisjoint(serials_of(certificate_pem))


def is_for_members(der: bytes) -> bool:
    """Return whether the CRL must also be enforced on the peer port."""
    return _load(der, REVOKED).issuer == FOR_ALL_PORTS


def add(
    directory: Path, serials: Collection[int], now: datetime, *, for_members: bool
) -> None:
    """Add serial numbers to the CRL in pki.dir.

    Pass ``for_members`` if the peer port would otherwise accept these certificates.
    """
    path = directory / REVOKED
    # Hold the lock while reading too, so that a concurrent run's additions are kept.
    with atomic_file.locked(directory):
        listed = read(directory)
        was_for_members = local_files.exists(path) and is_for_members(path.read_bytes())
        if listed.issuperset(serials) and was_for_members >= for_members:
            return
        new = build_crl(
            listed.union(serials), now, for_members=for_members or was_for_members
        )
        atomic_file.write([NewFile(path, new, 0o644)])


def union(first: bytes | None, second: bytes) -> bytes:
    """Return a CRL with the serial numbers of both lists, for the ports of both."""
    if first is None:
        return second
    serials = parse(first, REVOKED) | parse(second, REVOKED)
    for_members = is_for_members(first) or is_for_members(second)
    for crl in (first, second):  # a rebuilt list has new dates, so it looks changed
        if serials == parse(crl, REVOKED) and for_members == is_for_members(crl):
            return crl
    return build_crl(serials, datetime.now(UTC), for_members=for_members)


def build_crl(
    serials: Collection[int], now: datetime, *, for_members: bool = False
) -> bytes:
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(FOR_ALL_PORTS if for_members else FOR_CLIENTS)
        .last_update(now - timedelta(minutes=5))
        .next_update(now + LIFETIME)
    )
    for serial in sorted(serials):
        revoked = (
            x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now)
        )
        builder = builder.add_revoked_certificate(revoked.build())
    return builder.sign(SIGNER, None).public_bytes(Encoding.DER)


def serials_of(certificate_pem: bytes) -> list[int]:
    """Return the certificate's serial number in a list, or [] if it is unreadable."""
    try:
        return [inspect(certificate_pem).serial]
    except PemError as error:
        report_tolerated(error)
        return []


def serials_in(directory: Path) -> frozenset[int]:
    """Return the serial numbers that an application or member has ever had.

    ``directory`` holds its files. The result includes recorded serial numbers that were
    issued from other copies of pki.dir.
    """
    return issued_in(directory) | _read_serials(directory / OTHER_SERIALS)


def _read_serials(path: Path) -> set[int]:
    recorded = path.read_bytes().split() if local_files.exists(path) else []
    return {int(serial, 16) for serial in recorded}


def issued_in(directory: Path) -> frozenset[int]:
    """Return the serial numbers of the current and former leaves in ``directory``.

    Replaced certificates stay valid until they expire, so their serial numbers are kept
    in the ``serials`` file.
    """
    serials = _read_serials(directory / SERIALS)
    for certificate in (directory / name for name in LEAVES):
        if local_files.exists(certificate):
            serials.update(serials_of(certificate.read_bytes()))
    return frozenset(serials)


def serials_text(numbers: Collection[int]) -> bytes:
    """Format serial numbers for the ``serials`` file."""
    lines = [f"{serial:X}\n" for serial in sorted(numbers)]
    return "".join(lines).encode()


def in_use(pki: Path, without: str = "") -> frozenset[int]:
    """Return the members' and the operator's serial numbers, never to be revoked.

    The directory of the member ``without`` is skipped. Several members may share a
    certificate, as in an adopted cluster, and etcd's JSON gateway connects with its
    member's certificate.
    """
    members = (
        directory
        for directory in local_files.glob(pki / MEMBERS, "*")
        if directory.name != without
    )
    return frozenset(
        serial for directory in (pki, *members) for serial in serials_in(directory)
    )


def serials_file(directory: Path, extra: Collection[int]) -> NewFile:
    """Return a ``serials`` file with the numbers in ``directory``, plus ``extra``."""
    serials = issued_in(directory).union(extra)
    return NewFile(directory / SERIALS, serials_text(serials), 0o644)


def record_serials(directory: Path, extra: Collection[int] = ()) -> None:
    """Record the serial numbers in ``directory``, plus ``extra``.

    Call this before replacing a certificate. The caller must hold the lock on pki.dir.
    """
    file = serials_file(directory, extra)
    if file.data:
        atomic_file.write([file])


def record_other_serials(directory: Path, extra: Collection[int]) -> None:
    """Record serial numbers that were issued from a different copy of pki.dir.

    The caller must hold the lock on pki.dir.
    """
    path = directory / OTHER_SERIALS
    atomic_file.write(
        [NewFile(path, serials_text(_read_serials(path).union(extra)), 0o644)]
    )
