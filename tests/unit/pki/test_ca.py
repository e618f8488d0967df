"""CA and leaf certificates: their contents, and their behavior in TLS handshakes."""

import ipaddress
import ssl
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import dsa, ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdops.pki.ca import BACKDATE, CA, CertPair, KeyKind, LeafRequest
from etcdops.pki.read_certificate import PemError, PrivateKey, inspect, read_certificate
from etcdops.pki.renewal import renew_from

Address = ipaddress.IPv4Address | ipaddress.IPv6Address

NOW = datetime.now(UTC).replace(microsecond=0)
YEAR = timedelta(days=365)
SERVER = LeafRequest("server", "etcd01", ("198.18.40.11", "2001:db8::11"))
PEER = LeafRequest("peer", "etcd01", ("198.18.40.11", "2001:db8::11"))
OPERATOR = LeafRequest("client", "root")


def make_ca(
    name: str = "etcd client CA", lifetime: timedelta = 10 * YEAR, now: datetime = NOW
) -> CA:
    return CA.create(name, "ecdsa-p256", lifetime, now)


def issue(
    ca: CA,
    request: LeafRequest = SERVER,
    lifetime: timedelta = YEAR,
    now: datetime = NOW,
) -> CertPair:
    return ca.issue(request, "ecdsa-p256", lifetime, now)


SHARED_CA = make_ca()


def key_pem(key: PrivateKeyTypes, format: PrivateFormat = PrivateFormat.PKCS8) -> bytes:
    return key.private_bytes(Encoding.PEM, format, NoEncryption())


def sign(
    key: PrivateKey,
    subject: x509.Name,
    issuer: x509.Name,
    public_key: Any,
    *extensions: x509.ExtensionType,
    end: datetime = NOW + YEAR,
) -> bytes:
    """Return a certificate like one issued by a third-party tool."""
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
    )
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(NOW - 2 * YEAR).not_valid_after(end)
    for extension in extensions:
        builder = builder.add_extension(
            extension, critical=isinstance(extension, x509.BasicConstraints)
        )
    algorithm = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, algorithm).public_bytes(Encoding.PEM)


def guide_name(common_name: str) -> x509.Name:
    """Return the subject from the guide's CSR, in the string type that cfssl uses."""
    parts = [(NameOID.COUNTRY_NAME, "CN"), (NameOID.STATE_OR_PROVINCE_NAME, "Changsha")]
    parts += [(NameOID.LOCALITY_NAME, "Hunan"), (NameOID.COMMON_NAME, common_name)]
    return x509.Name(
        [
            x509.NameAttribute(oid, text, _ASN1Type.PrintableString)
            for oid, text in parts
        ]
    )


CA_TRUE = x509.BasicConstraints(ca=True, path_length=None)


def brought(
    key: PrivateKey, *extensions: x509.ExtensionType, name: x509.Name | None = None
) -> bytes:
    """Return a self-signed certificate like one that a user would supply."""
    subject = name or guide_name("etcd ca")
    return sign(
        key,
        subject,
        subject,
        key.public_key(),
        *(extensions or (CA_TRUE,)),
        end=NOW + 5 * YEAR,
    )


def context(
    side: int, trust: bytes, pair: CertPair | None, directory: Path
) -> ssl.SSLContext:
    result = ssl.SSLContext(side)
    result.verify_mode = ssl.CERT_REQUIRED
    result.load_verify_locations(cadata=trust.decode())
    if pair:
        file = directory / f"{side}.pem"
        file.write_bytes(pair.pem)  # certificate and key in one file, as on a host
        result.load_cert_chain(file, file)
    return result


def handshake(
    directory: Path,
    *,
    server: CertPair,
    trusts: bytes,
    client: CertPair | None,
    client_trusts: bytes,
    host: str,
) -> str:
    """Perform a mutual TLS handshake and return the client CN that the server sees."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    accept = context(ssl.PROTOCOL_TLS_SERVER, trusts, server, directory)
    dial = context(ssl.PROTOCOL_TLS_CLIENT, client_trusts, client, directory)
    callee = accept.wrap_bio(incoming, outgoing, server_side=True)
    caller = dial.wrap_bio(outgoing, incoming, server_hostname=host)
    waiting = [caller, callee]
    for _ in range(10):
        for side in list(waiting):
            try:
                side.do_handshake()
                waiting.remove(side)
            except ssl.SSLWantReadError:
                pass
        if not waiting:
            shown = callee.getpeercert(binary_form=True)
            assert shown is not None
            return inspect(ssl.DER_cert_to_PEM_cert(shown).encode()).common_name
    raise AssertionError("the handshake came to no end")


def extension[Kind: x509.ExtensionType](
    pem: bytes, kind: type[Kind]
) -> x509.Extension[Kind]:
    return x509.load_pem_x509_certificate(pem).extensions.get_extension_for_class(kind)


@pytest.mark.parametrize("kind", ["ecdsa-p256", "rsa-2048"])
def test_ca_cannot_sign_another_ca(kind: KeyKind) -> None:
    ca = CA.create("etcd client CA", kind, timedelta(hours=87600), NOW)
    certificate = x509.load_pem_x509_certificate(ca.certificate_pem)
    basic, usage = (
        extension(ca.certificate_pem, x509.BasicConstraints),
        extension(ca.certificate_pem, x509.KeyUsage),
    )
    assert basic.critical and basic.value == x509.BasicConstraints(
        ca=True, path_length=0
    )
    assert (
        usage.critical
        and usage.value.key_cert_sign
        and not usage.value.digital_signature
    )
    assert extension(ca.certificate_pem, x509.SubjectKeyIdentifier)
    assert certificate.not_valid_before_utc == NOW - timedelta(minutes=5)
    assert certificate.not_valid_after_utc == NOW + timedelta(hours=87600)
    public = certificate.public_key()
    assert isinstance(
        public, rsa.RSAPublicKey if kind == "rsa-2048" else ec.EllipticCurvePublicKey
    )
    assert public.key_size == (2048 if kind == "rsa-2048" else 256)
    assert ca.key_pem and ca.key_pem.startswith(b"-----BEGIN PRIVATE KEY-----")
    assert CA.load(ca.certificate_pem, ca.key_pem).issuer(NOW) == certificate


BOTH = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}
MEMBER_SANS = {
    "etcd01",
    "localhost",
    "198.18.40.11",
    "2001:db8::11",
    "127.0.0.1",
    "::1",
}


@pytest.mark.parametrize("kind", ["ecdsa-p256", "rsa-2048"])
@pytest.mark.parametrize(
    ("request_", "usages", "sans"),
    [
        (SERVER, BOTH, MEMBER_SANS),
        (PEER, BOTH, MEMBER_SANS),
        (OPERATOR, {ExtendedKeyUsageOID.CLIENT_AUTH}, set()),
    ],
    ids=["server", "peer", "client"],
)
def test_certificate_has_the_names_and_usages_of_its_role(
    request_: LeafRequest,
    usages: set[x509.ObjectIdentifier],
    sans: set[str],
    kind: KeyKind,
) -> None:
    ca = make_ca()
    pair = ca.issue(request_, kind, YEAR, NOW)
    certificate, info = (
        x509.load_pem_x509_certificate(pair.certificate_pem),
        inspect(pair.certificate_pem),
    )
    assert info.common_name == request_.name
    assert set(info.sans) == sans and len(info.sans) == len(sans)
    assert set(extension(pair.certificate_pem, x509.ExtendedKeyUsage).value) == usages
    basic, usage = (
        extension(pair.certificate_pem, x509.BasicConstraints),
        extension(pair.certificate_pem, x509.KeyUsage),
    )
    assert basic.critical and not basic.value.ca
    assert (
        usage.critical
        and usage.value.digital_signature
        and not usage.value.key_cert_sign
    )
    assert usage.value.key_encipherment == (kind == "rsa-2048")
    ski = extension(ca.certificate_pem, x509.SubjectKeyIdentifier).value
    assert (
        extension(
            pair.certificate_pem, x509.AuthorityKeyIdentifier
        ).value.key_identifier
        == ski.digest
    )
    assert extension(pair.certificate_pem, x509.SubjectKeyIdentifier)
    assert (info.not_before, info.not_after) == (NOW - BACKDATE, NOW + YEAR)
    certificate.verify_directly_issued_by(
        x509.load_pem_x509_certificate(ca.certificate_pem)
    )
    assert ca.why_unusable(pair, request_, NOW) == ""


def test_addresses_are_ip_sans_and_names_dns_sans() -> None:
    names = extension(
        issue(make_ca()).certificate_pem, x509.SubjectAlternativeName
    ).value
    assert set(names.get_values_for_type(x509.DNSName)) == {"etcd01", "localhost"}
    assert ipaddress.ip_address("2001:db8::11") in names.get_values_for_type(
        x509.IPAddress
    )


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("etcd01", {"etcd01"}),
        ("Etcd-01.Example.org", {"etcd-01.example.org"}),
        ("etcd_01", {"etcd_01"}),
        ("a..b", set()),  # Go rejects a certificate with an empty label
        ("10.0.0.9", set()),  # not the member's address
        ("1", set()),
    ],
)
def test_member_name_is_a_san_where_it_can_be_a_host_name(
    name: str, expected: set[str]
) -> None:
    request = LeafRequest("server", name)
    assert request.sans - {"localhost", "127.0.0.1", "::1"} == expected
    pair = issue(SHARED_CA, request)
    assert inspect(pair.certificate_pem).common_name == name
    assert SHARED_CA.why_unusable(pair, request, NOW) == ""


def test_certificate_is_not_valid_for_longer_than_its_ca() -> None:
    ca = make_ca(lifetime=timedelta(days=30))
    assert inspect(issue(ca).certificate_pem).not_after == NOW + timedelta(days=30)


def test_lifetime_is_capped_at_year_9999() -> None:
    ca = make_ca(lifetime=timedelta(hours=24 * 9_999_999))
    assert inspect(ca.certificate_pem).not_after.year == 9999
    assert (
        inspect(
            issue(ca, lifetime=timedelta(hours=24 * 9_999_999)).certificate_pem
        ).not_after.year
        == 9999
    )


def test_repr_omits_the_private_key() -> None:
    ca = make_ca()
    assert "PRIVATE" not in repr(ca) + repr(issue(ca))


# Handshakes


@pytest.mark.parametrize("kind", ["ecdsa-p256", "rsa-2048"])
@pytest.mark.parametrize(
    "host", ["127.0.0.1", "::1", "localhost", "etcd01", "198.18.40.11", "2001:db8::11"]
)
def test_client_accepts_each_name_of_the_member(
    host: str, kind: KeyKind, tmp_path: Path
) -> None:
    ca = CA.create("etcd client CA", kind, 10 * YEAR, NOW)
    server, client = (
        ca.issue(request, kind, YEAR, NOW) for request in (SERVER, OPERATOR)
    )
    trust = ca.certificate_pem
    seen = handshake(
        tmp_path,
        server=server,
        trusts=trust,
        client=client,
        client_trusts=trust,
        host=host,
    )
    assert seen == "root"


def test_members_can_authenticate_each_other(tmp_path: Path) -> None:
    ca = make_ca()
    for request in (SERVER, PEER):
        pair = issue(ca, request)
        trust = ca.certificate_pem
        seen = handshake(
            tmp_path,
            server=pair,
            trusts=trust,
            client=pair,
            client_trusts=trust,
            host="::1",
        )
        assert seen == "etcd01"


def refused(directory: Path, **sides: Any) -> str:
    with pytest.raises(ssl.SSLError) as caught:
        handshake(directory, **sides)
    return str(caught.value)


def test_client_certificate_is_rejected_as_a_peer(tmp_path: Path) -> None:
    clients, peers = make_ca(), make_ca("etcd peer CA")
    for pair in (issue(clients, OPERATOR), issue(clients, SERVER), None):
        reason = refused(
            tmp_path,
            server=issue(peers, PEER),
            trusts=peers.certificate_pem,
            client=pair,
            client_trusts=peers.certificate_pem,
            host="127.0.0.1",
        )
        assert ("verify failed" if pair else "did not return a certificate") in reason


def test_client_refuses_wrong_certificates(tmp_path: Path) -> None:
    ca, foreign = make_ca(), make_ca()
    client = issue(ca, OPERATOR)
    sides = {
        "trusts": ca.certificate_pem,
        "client": client,
        "client_trusts": ca.certificate_pem,
    }
    server = issue(ca)
    assert "mismatch" in refused(tmp_path, server=server, **sides, host="198.18.40.12")
    assert "verify failed" in refused(
        tmp_path, server=issue(foreign), **sides, host="127.0.0.1"
    )
    # The operator's certificate cannot pose as a member.
    assert "verify failed" in refused(
        tmp_path, server=client, **sides, host="127.0.0.1"
    )


# User-supplied CAs

KEYS: dict[str, tuple[PrivateKey, PrivateFormat, str]] = {
    "cfssl: RSA in PKCS#1": (
        rsa.generate_private_key(65537, 2048),
        PrivateFormat.TraditionalOpenSSL,
        "RSA ",
    ),
    "RSA in PKCS#8": (rsa.generate_private_key(65537, 2048), PrivateFormat.PKCS8, ""),
    "EC in SEC 1": (
        ec.generate_private_key(ec.SECP384R1()),
        PrivateFormat.TraditionalOpenSSL,
        "EC ",
    ),
    "EC in PKCS#8": (ec.generate_private_key(ec.SECP256R1()), PrivateFormat.PKCS8, ""),
    "Ed25519": (ed25519.Ed25519PrivateKey.generate(), PrivateFormat.PKCS8, ""),
}


@pytest.mark.parametrize("name", KEYS)
def test_user_supplied_ca_issues_working_certificates(
    name: str, tmp_path: Path
) -> None:
    key, format, label = KEYS[name]
    pem = key_pem(key, format)
    assert pem.startswith(f"-----BEGIN {label}PRIVATE KEY-----".encode())
    ca = CA.load(brought(key), pem)
    server, client = issue(ca), issue(ca, OPERATOR)
    assert (
        read_certificate(server.certificate_pem).issuer.rfc4514_string()
        == "CN=etcd ca,L=Hunan,ST=Changsha,C=CN"
    )
    assert ca.why_unusable(server, SERVER, NOW) == ""
    trust = ca.certificate_pem
    seen = handshake(
        tmp_path,
        server=server,
        trusts=trust,
        client=client,
        client_trusts=trust,
        host="::1",
    )
    assert seen == "root"


def test_custom_ca_key_identifier_is_preserved(tmp_path: Path) -> None:
    key = KEYS["EC in PKCS#8"][0]
    ca = CA.load(
        brought(key, CA_TRUE, x509.SubjectKeyIdentifier(b"own way")), key_pem(key)
    )
    pair = issue(ca)
    assert (
        extension(
            pair.certificate_pem, x509.AuthorityKeyIdentifier
        ).value.key_identifier
        == b"own way"
    )
    trust = ca.certificate_pem
    handshake(
        tmp_path,
        server=pair,
        trusts=trust,
        client=pair,
        client_trusts=trust,
        host="::1",
    )


def test_intermediate_ca_sends_its_chain(tmp_path: Path) -> None:
    root_key, key = KEYS["RSA in PKCS#8"][0], KEYS["EC in PKCS#8"][0]
    root = brought(root_key, name=guide_name("root"))
    middle = sign(
        root_key, guide_name("etcd"), guide_name("root"), key.public_key(), CA_TRUE
    )
    ca = CA.load(middle + root, key_pem(key))
    assert ca.certificate_pem == middle + root
    pair, client = issue(ca), issue(ca, OPERATOR)
    assert ca.why_unusable(pair, SERVER, NOW) == ""
    # The chain contains the leaf and the intermediate, but not the root.
    assert len(x509.load_pem_x509_certificates(pair.certificate_pem)) == 2
    handshake(
        tmp_path,
        server=pair,
        trusts=root,
        client=client,
        client_trusts=root,
        host="::1",
    )


def test_ca_with_the_key_issues_during_a_rotation() -> None:
    old, new = make_ca(), make_ca()
    bundle = old.certificate_pem + new.certificate_pem
    leaf = issue(old)
    assert CA.load(bundle, old.key_pem).why_unusable(leaf, SERVER, NOW) == ""
    assert (
        CA.load(bundle, new.key_pem).why_unusable(leaf, SERVER, NOW)
        == "this CA did not sign it"
    )
    assert new.why_unusable(issue(CA.load(bundle, new.key_pem)), SERVER, NOW) == ""
    # Without a CA key, leaves signed by either CA are accepted.
    assert [
        CA.load(bundle, None).why_unusable(issue(ca), SERVER, NOW) for ca in (old, new)
    ] == ["", ""]


def test_renewed_ca_is_preferred_over_its_expired_certificate() -> None:
    key = KEYS["EC in PKCS#8"][0]
    name = guide_name("etcd ca")
    expired = sign(key, name, name, key.public_key(), CA_TRUE, end=NOW - YEAR)
    valid = sign(
        key, name, name, key.public_key(), CA_TRUE, end=NOW + timedelta(days=9)
    )
    ca = CA.load(expired + valid, key_pem(key))
    pair = issue(ca)
    assert inspect(pair.certificate_pem).not_after == NOW + timedelta(days=9)
    assert ca.why_unusable(pair, SERVER, NOW) == ""


RSA, EC = KEYS["RSA in PKCS#8"][0], KEYS["EC in PKCS#8"][0]
ENCRYPTED = EC.private_bytes(
    Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"secret")
)
NOT_FOR_SIGNING = x509.KeyUsage(
    True, False, False, False, False, False, False, False, False
)


@pytest.mark.parametrize(
    ("certificate", "key", "part", "message"),
    [
        (b"", None, "certificate", "is not a PEM certificate"),
        (brought(EC)[:200], None, "certificate", "is not a PEM certificate"),
        (b"\xff\xfe\x00", key_pem(EC), "certificate", "is not a PEM certificate"),
        (brought(EC), b"", "key", "is not a PEM private key"),
        (brought(EC), key_pem(EC)[:80], "key", "is not a PEM private key"),
        (brought(EC), ENCRYPTED, "key", "is encrypted"),
        (
            brought(EC),
            key_pem(dsa.generate_private_key(1024)),
            "key",
            "is of a type that etcd does not support",
        ),
        (brought(EC), key_pem(RSA), "key", "does not match the certificate"),
        (
            brought(EC) + key_pem(EC),
            key_pem(EC),
            "certificate",
            "contains a private key",
        ),
        (
            brought(EC, x509.BasicConstraints(False, None)),
            key_pem(EC),
            "certificate",
            "is not a CA certificate",
        ),
        (
            brought(EC, x509.SubjectKeyIdentifier(b"x")),
            None,
            "certificate",
            "is not a CA certificate",
        ),
        (
            brought(EC, CA_TRUE, NOT_FOR_SIGNING),
            key_pem(EC),
            "certificate",
            "is not a CA certificate",
        ),
    ],
)
def test_invalid_ca_files_are_refused(
    certificate: bytes, key: bytes | None, part: str, message: str
) -> None:
    with pytest.raises(PemError) as caught:
        CA.load(certificate, key)
    assert (caught.value.part, caught.value.exit_code) == (part, 2)
    assert message in caught.value.message and caught.value.hint
    assert "\n" not in caught.value.message


# CAs that Go's TLS library, and therefore etcd, rejects


def limited_to(*usages: x509.ObjectIdentifier) -> x509.ExtendedKeyUsage:
    return x509.ExtendedKeyUsage(usages)


def constrained(
    *permitted: str, excluded: tuple[str, ...] = ()
) -> x509.NameConstraints:
    """Return name constraints for the given networks and domains."""

    def subtrees(texts: tuple[str, ...]) -> list[x509.GeneralName] | None:
        networks = [
            x509.IPAddress(ipaddress.ip_network(text)) for text in texts if "/" in text
        ]
        return [
            *networks,
            *(x509.DNSName(text) for text in texts if "/" not in text),
        ] or None

    return x509.NameConstraints(subtrees(permitted), subtrees(excluded))


DIRECTORY = x509.NameConstraints([x509.DirectoryName(guide_name("x"))], None)
BRAINPOOL = ec.generate_private_key(ec.BrainpoolP256R1())


def critical(key: PrivateKey, extension: x509.ExtensionType) -> bytes:
    builder = (
        x509.CertificateBuilder()
        .subject_name(guide_name("ca"))
        .issuer_name(guide_name("ca"))
    )
    builder = (
        builder.public_key(key.public_key())
        .serial_number(9)
        .not_valid_before(NOW)
        .not_valid_after(NOW + YEAR)
    )
    builder = builder.add_extension(CA_TRUE, critical=True).add_extension(
        extension, critical=True
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


@pytest.mark.parametrize(
    ("certificate", "key", "message"),
    [
        (
            brought(EC, CA_TRUE, limited_to(ExtendedKeyUsageOID.SERVER_AUTH)),
            EC,
            "does not allow client authentication",
        ),
        (
            brought(EC, CA_TRUE, limited_to(ExtendedKeyUsageOID.CLIENT_AUTH)),
            EC,
            "does not allow server authentication",
        ),
        (
            brought(EC, CA_TRUE, limited_to(ExtendedKeyUsageOID.CODE_SIGNING)),
            EC,
            "does not allow server authentication and client authentication",
        ),
        (
            brought(BRAINPOOL),
            BRAINPOOL,
            "an elliptic curve that etcd does not support: brainpoolP256r1",
        ),
        (
            brought(EC) + brought(BRAINPOOL),
            EC,
            "an elliptic curve that etcd does not support: brainpoolP256r1",
        ),
        (
            critical(EC, DIRECTORY),
            EC,
            "a critical extension that etcd does not support: 2.5.29.30",
        ),
        (
            critical(
                EC,
                x509.UnrecognizedExtension(
                    x509.ObjectIdentifier("1.2.3.4"), b"\x05\x00"
                ),
            ),
            EC,
            "a critical extension that etcd does not support: 1.2.3.4",
        ),
    ],
)
def test_ca_that_etcd_does_not_support_is_refused(
    certificate: bytes, key: PrivateKey, message: str
) -> None:
    for key_file in (key_pem(key), None):
        with pytest.raises(PemError) as caught:
            CA.load(certificate, key_file)
        assert message in caught.value.message and "gen-ca" in caught.value.hint


def test_ca_with_an_rsa_pss_key_is_refused(tmp_path: Path) -> None:
    key, certificate = tmp_path / "ca-key.pem", tmp_path / "ca.pem"
    argv = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa-pss",
        "-pkeyopt",
        "rsa_keygen_bits:2048",
        "-nodes",
    ]
    subprocess.run(
        [*argv, "-subj", "/CN=ca", "-keyout", key, "-out", certificate],
        check=True,
        capture_output=True,
    )
    with pytest.raises(
        PemError, match="a key type that etcd does not support: RSA-PSS"
    ):
        CA.load(certificate.read_bytes(), key.read_bytes())


@pytest.mark.parametrize(
    "extension",
    [
        limited_to(ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH),
        limited_to(ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE),
        DIRECTORY,  # not critical, so Go ignores it
        constrained("198.18.0.0/15", "127.0.0.0/8", "::/0"),
        constrained("etcd01", "localhost"),
        constrained(excluded=(".localhost", "etcd02", "10.0.0.0/8")),
    ],
)
def test_ca_with_compatible_constraints_is_accepted(
    extension: x509.ExtensionType,
) -> None:
    ca = CA.load(brought(EC, CA_TRUE, extension), key_pem(EC))
    assert ca.why_unusable(issue(ca), SERVER, NOW) == ""


@pytest.mark.parametrize(
    ("limits", "forbidden"),
    [
        (constrained(".example.org"), "etcd01, localhost"),
        (constrained("198.18.0.0/15"), "127.0.0.1, 2001:db8::11, ::1"),
        (
            constrained(excluded=("198.18.40.0/24", "localhost")),
            "198.18.40.11, localhost",
        ),
    ],
)
def test_ca_name_constraints_are_enforced(
    limits: x509.NameConstraints, forbidden: str
) -> None:
    ca = CA.load(brought(EC, CA_TRUE, limits), key_pem(EC))
    with pytest.raises(PemError, match=f"name constraints forbid {forbidden}, which"):
        issue(ca)
    # The same CA without its constraints, like a tool that ignores them.
    free = CA.load(brought(EC), key_pem(EC))
    assert (
        ca.why_unusable(issue(free), SERVER, NOW)
        == f"its CA's name constraints forbid {forbidden}"
    )
    assert issue(ca, OPERATOR)  # a client certificate has no SANs


CERT, OTHER_CERT = brought(EC), brought(RSA)


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"\xef\xbb\xbf" + CERT, CERT),
        (CERT.rstrip() + b" the old one\n" + OTHER_CERT, CERT + OTHER_CERT),
        (CERT + b"-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n", CERT),
        # etcd accepts these and a running cluster may use them, so they must not
        # change.
        (b"# the old one\n" + CERT + b"\n# the new one\n" + OTHER_CERT, None),
        (CERT.replace(b"\n", b"\r\n"), None),
        (CERT.rstrip(), None),
        (CERT.replace(b"-----\n", b"-----\n\n", 1), None),
    ],
)
def test_ca_file_is_normalized_only_if_etcd_cannot_read_it(
    content: bytes, expected: bytes | None
) -> None:
    assert CA.load(content, key_pem(EC)).certificate_pem == (
        content if expected is None else expected
    )


def test_hosts_get_certificates_without_byte_order_marks() -> None:
    pair, mark = issue(SHARED_CA), b"\xef\xbb\xbf"
    saved = CertPair(mark + pair.certificate_pem, mark + pair.key_pem)
    assert SHARED_CA.why_unusable(saved, SERVER, NOW) == ""
    assert saved.pem == pair.pem


@pytest.mark.parametrize(
    ("now", "message"),
    [
        (NOW + 11 * YEAR, "the CA expired on"),
        (NOW - YEAR, "the CA is not valid before"),
    ],
)
def test_expired_ca_does_not_issue(now: datetime, message: str) -> None:
    ca = make_ca()
    with pytest.raises(PemError, match=message):
        issue(ca, now=now)


def test_ca_without_key_does_not_issue() -> None:
    with pytest.raises(PemError, match="is missing"):
        issue(CA.load(make_ca().certificate_pem, None))


# Unusable leaf certificates


def test_unusable_leaf_is_explained() -> None:
    ca, other = make_ca(), make_ca()
    leaf, client = issue(ca), issue(ca, OPERATOR)
    moved = LeafRequest("server", "etcd01", ("198.18.40.12", "2001:db8::12"))
    cases = [
        (leaf, NOW, SERVER, ""),
        (
            CertPair(b"", leaf.key_pem),
            NOW,
            SERVER,
            "it cannot be read as a certificate",
        ),
        (
            CertPair(leaf.certificate_pem, b"x"),
            NOW,
            SERVER,
            "its key is not a PEM private key",
        ),
        (
            CertPair(leaf.certificate_pem, client.key_pem),
            NOW,
            SERVER,
            "its key does not match the certificate",
        ),
        (issue(other), NOW, SERVER, "this CA did not sign it"),
        (leaf, NOW + YEAR, SERVER, f"it expired on {NOW + YEAR:%Y-%m-%d}"),
        (
            issue(ca, now=NOW + timedelta(days=3)),
            NOW,
            SERVER,
            "it is not valid before ",
        ),
        (leaf, NOW + 11 * YEAR, SERVER, "its CA has expired"),
        (leaf, NOW, moved, "it is not valid for 198.18.40.12, 2001:db8::12"),
        (
            client,
            NOW,
            LeafRequest("peer", "root"),
            "it is not valid for 127.0.0.1, ::1, localhost, root",
        ),
    ]
    for pair, now, request, fault in cases:
        assert ca.why_unusable(pair, request, now).startswith(fault), fault
        assert bool(ca.why_unusable(pair, request, now)) == bool(fault)


def test_member_leaf_must_allow_server_and_client_auth() -> None:
    ca = CA.load(brought(EC), key_pem(EC))
    names = x509.SubjectAlternativeName(
        [x509.DNSName("etcd01"), x509.DNSName("localhost")]
        + [x509.IPAddress(ipaddress.ip_address(text)) for text in ("127.0.0.1", "::1")]
    )
    request, key = (
        LeafRequest("server", "etcd01"),
        ec.generate_private_key(ec.SECP256R1()),
    )

    def fault(*usages: x509.ObjectIdentifier) -> str:
        extensions = [x509.ExtendedKeyUsage(usages)] if usages else []
        issuer = guide_name("etcd ca")
        certificate = sign(
            EC, guide_name("etcd01"), issuer, key.public_key(), names, *extensions
        )
        return ca.why_unusable(CertPair(certificate, key_pem(key)), request, NOW)

    assert (
        fault()
        == fault(*BOTH)
        == fault(ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE)
        == ""
    )
    assert (
        fault(ExtendedKeyUsageOID.SERVER_AUTH)
        == "it does not allow client authentication"
    )
    assert (
        fault(ExtendedKeyUsageOID.CLIENT_AUTH)
        == "it does not allow server authentication"
    )


@settings(max_examples=60)
@given(
    st.lists(st.ip_addresses(), min_size=1, max_size=4, unique=True), st.ip_addresses()
)
def test_certificate_is_valid_only_for_its_addresses(
    addresses: list[Address], other: Address
) -> None:
    texts = [text.upper() for text in map(str, addresses)]  # non-canonical spelling
    request = LeafRequest("peer", "m", tuple(texts))
    pair = issue(SHARED_CA, request)
    assert SHARED_CA.why_unusable(pair, request, NOW) == ""
    fault = SHARED_CA.why_unusable(pair, LeafRequest("peer", "m", (str(other),)), NOW)
    covered = other in addresses or str(other) in {"127.0.0.1", "::1"}
    assert fault == ("" if covered else f"it is not valid for {other}")


def test_zone_of_an_ipv6_address_is_removed() -> None:
    assert "2001:db8::1" in LeafRequest("peer", "m", ("2001:db8::1%eth0",)).sans


# Inspecting certificates


def test_inspect_agrees_with_openssl(tmp_path: Path) -> None:
    file = tmp_path / "leaf.pem"
    for _ in range(4):  # serials vary in length
        pair = issue(SHARED_CA)
        file.write_bytes(pair.certificate_pem)
        said = subprocess.run(
            ["openssl", "x509", "-noout", "-serial", "-in", file],
            capture_output=True,
            text=True,
            check=True,
        )
        serial = int(said.stdout.strip().removeprefix("serial="), 16)
        assert serial == inspect(pair.certificate_pem).serial
    info = inspect(pair.certificate_pem)
    certificate = read_certificate(pair.certificate_pem)
    names = (certificate.subject, certificate.issuer)
    assert info.common_name == "etcd01"
    assert [name.rfc4514_string() for name in names] == [
        "CN=etcd01",
        "CN=etcd client CA",
    ]
    assert (info.days_left(NOW), info.days_left(NOW + YEAR + timedelta(hours=1))) == (
        365,
        -1,
    )


def test_inspect_refuses_an_invalid_certificate() -> None:
    with pytest.raises(PemError, match="is not a PEM certificate"):
        inspect(key_pem(EC))


@pytest.mark.parametrize(
    ("lifetime", "left"),
    [
        (timedelta(days=3650), timedelta(days=90)),
        (timedelta(days=365), timedelta(days=36.5)),
        (timedelta(days=7), timedelta(days=1)),
        (timedelta(hours=1), timedelta(minutes=30)),
    ],
)
def test_renewal_window_scales_with_the_lifetime(
    lifetime: timedelta, left: timedelta
) -> None:
    info = inspect(issue(SHARED_CA, lifetime=lifetime).certificate_pem)
    assert abs(info.not_after - renew_from(info) - left) <= BACKDATE
    assert renew_from(info) > NOW


def test_application_subject_has_a_cn_except_for_the_gateway() -> None:
    """The CN is the application's etcd user; a JSON gateway client must have no CN."""
    user, gateway = (
        LeafRequest("client", "app", exact_names=True, for_gateway=is_gateway)
        for is_gateway in (False, True)
    )
    pairs = [
        SHARED_CA.issue(request, "ecdsa-p256", timedelta(days=30), NOW)
        for request in (user, gateway)
    ]
    subjects = [
        x509.load_pem_x509_certificate(pair.certificate_pem).subject.rfc4514_string()
        for pair in pairs
    ]
    assert subjects == ["CN=app", "O=app"]
    assert [SHARED_CA.why_unusable(pair, user, NOW) for pair in pairs] == [
        "",
        "its CN is missing, but must be app",
    ]
    assert (
        SHARED_CA.why_unusable(pairs[0], gateway, NOW)
        == "its CN is app, but must be missing"
    )
