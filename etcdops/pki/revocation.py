"""The revocation list in pki.dir: the serial numbers that etcd lets in no more.

etcd reads the file at every handshake, and compares only serials. So one list is for
the certificates of several CAs, and anybody may have signed it. It must be DER: etcd
3.6 refuses every client if it is PEM.

Both ports of a member have the same list. Members from earlier releases have it on
their client port only, and need a restart to get it on the other one. So its
issuer says whether that port would let in anybody on the list.
"""

from __future__ import annotations

import functools
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki.layout import MEMBERS, REVOKED
from etcdops.pki.read_certificate import PemError, inspect

LIFETIME = timedelta(days=36500)  # etcd ignores the end
FOR_CLIENTS, FOR_ALL_PORTS = (
    x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    for name in (
        "etcdops revocation list",
        "etcdops revocation list for clients and members",
    )
)
# everybody knows this key, and nobody checks the signature
SIGNER = Ed25519PrivateKey.from_private_bytes(bytes(32))
SERIALS = "serials"
OTHER_SERIALS = "other-serials"  # that another copy of pki.dir has issued
LEAVES = ("server.pem", "peer.pem", "client.pem")  # the folder may have CAs, too


def parse(der: bytes, name: str) -> frozenset[int]:
    """The serial numbers in a list; ``name`` is its file, for errors."""
    return frozenset(revoked.serial_number for revoked in _load(der, name))


def _load(der: bytes, name: str) -> x509.CertificateRevocationList:
    try:
        return x509.load_der_x509_crl(der)
    except ValueError:
        raise UsageError(
            f"{name}: is not a revocation list in DER",
            hint="put back the file from a backup",
        ) from None


@functools.cache
def empty() -> bytes:
    """The list with nobody on it.

    It is always the same file, so a host that has it needs no change.
    """
    return build_crl((), datetime(2026, 1, 1, tzinfo=UTC))


def revoked_only_on_host(on_host: bytes, local: bytes | None) -> frozenset[int]:
    """The serial numbers on a host's list that are not on the one in pki.dir; a damaged
    list on the host has none."""
    try:
        listed = parse(on_host, "the host's list")
    except UsageError:
        return frozenset()
    return listed - parse(local, "revoked.crl") if local else listed


def read(directory: Path) -> frozenset[int]:
    """The serial numbers on the list in pki.dir."""
    path = directory / REVOKED
    return parse(path.read_bytes(), str(path)) if path.exists() else frozenset()


def is_revoked(directory: Path, certificate_pem: bytes) -> bool:
    """Whether a certificate is on the list in pki.dir."""
    return not read(directory).isdisjoint(serials_of(certificate_pem))


def is_for_members(der: bytes) -> bool:
    """Whether the peer port would let in somebody on this list."""
    return _load(der, REVOKED).issuer == FOR_ALL_PORTS


def add(
    directory: Path, serials: Collection[int], now: datetime, *, for_members: bool
) -> None:
    """Put serial numbers on the list in pki.dir.

    ``for_members``: as for ``is_for_members``.
    """
    path = directory / REVOKED
    # also while reading, so that no number of another run is lost
    with atomic_file.locked(directory):
        listed = read(directory)
        was_for_members = path.exists() and is_for_members(path.read_bytes())
        if listed.issuperset(serials) and was_for_members >= for_members:
            return
        new = build_crl(
            listed.union(serials), now, for_members=for_members or was_for_members
        )
        atomic_file.write([NewFile(path, new, 0o644)])


def union(first: bytes | None, second: bytes) -> bytes:
    """A list with everybody who is on one of the two."""
    if first is None:
        return second
    serials = parse(first, REVOKED) | parse(second, REVOKED)
    if serials == parse(first, REVOKED):
        return first
    for_members = is_for_members(first) or is_for_members(second)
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
    """The serial number of a certificate; none if this is not one."""
    try:
        return [inspect(certificate_pem).serial]
    except PemError:
        return []


def serials_in(directory: Path) -> frozenset[int]:
    """The serial numbers of all certificates that an application or a member has had;
    ``directory`` has its files."""
    return issued_in(directory) | _read_serials(directory / OTHER_SERIALS)


def _read_serials(path: Path) -> set[int]:
    recorded = path.read_text(encoding="ascii").split() if path.exists() else []
    return {int(serial, 16) for serial in recorded}


def issued_in(directory: Path) -> frozenset[int]:
    """The serial numbers of all certificates that have been in ``directory``.

    The old certificates work until they expire, so their numbers are kept in the file
    ``serials``.
    """
    serials = _read_serials(directory / SERIALS)
    for certificate in (directory / name for name in LEAVES):
        if certificate.exists():
            serials.update(serials_of(certificate.read_bytes()))
    return frozenset(serials)


def serials_text(numbers: Collection[int]) -> bytes:
    """The content of the file ``serials``."""
    lines = [f"{serial:X}\n" for serial in sorted(numbers)]
    return "".join(lines).encode()


def in_use(pki: Path, without: str = "") -> frozenset[int]:
    """The certificates of the members and of the operator, which must never be on the
    list.

    One may be for several members, as in an adopted cluster. etcd's JSON gateway uses
    that of its member.
    """
    members = (
        directory
        for directory in (pki / MEMBERS).glob("*")
        if directory.name != without
    )
    return frozenset(
        serial for directory in (pki, *members) for serial in serials_in(directory)
    )


def record_serials(directory: Path, extra: Collection[int] = ()) -> None:
    """Record ``extra`` and those in ``directory`` before another certificate takes the
    place of one. Lock pki.dir first."""
    if serials := issued_in(directory).union(extra):
        atomic_file.write([NewFile(directory / SERIALS, serials_text(serials), 0o644)])


def record_other_serials(directory: Path, extra: Collection[int]) -> None:
    """Record those of another copy of pki.dir. Lock pki.dir first."""
    path = directory / OTHER_SERIALS
    atomic_file.write(
        [NewFile(path, serials_text(_read_serials(path).union(extra)), 0o644)]
    )
