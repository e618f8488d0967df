"""Which CAs etcd can use, and which names a CA may sign."""

import ipaddress

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, x25519
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from etcdops.pki import ca_validation
from tests.support.builders.certificates import IS_CA, NOT_CA, certificate

DOMAIN = x509.DNSName("example.org")
DIRECTORY = x509.DirectoryName(x509.Name.from_rfc4514_string("O=example"))
UNKNOWN = [
    x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), b"\x05\x00")
    for oid in ("1.2.3", "1.2.4")
]
X25519 = x25519.X25519PrivateKey.generate().public_key()


def key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(True, *[False] * 4, signs_certificates, *[False] * 3)


def ca(*extensions: x509.ExtensionType, **options) -> x509.Certificate:
    return certificate("CN=ca", IS_CA, *extensions, **options)


ISSUERS = {
    "plain": (ca(), ""),
    "signing": (ca(key_usage(signs_certificates=True)), ""),
    "not signing": (ca(key_usage(signs_certificates=False)), "is not a CA"),
    "leaf": (certificate("CN=leaf", NOT_CA), "is not a CA"),
    "no constraints": (certificate("CN=leaf"), "is not a CA"),
    "x25519": (ca(public_key=X25519), "key type"),
    "any usage": (ca(x509.ExtendedKeyUsage([Usage.ANY_EXTENDED_KEY_USAGE])), ""),
    "both usages": (
        ca(x509.ExtendedKeyUsage([Usage.SERVER_AUTH, Usage.CLIENT_AUTH])),
        "",
    ),
    "servers only": (ca(x509.ExtendedKeyUsage([Usage.SERVER_AUTH])), "allow client"),
    "code signing": (
        ca(x509.ExtendedKeyUsage([Usage.CODE_SIGNING])),
        "server authentication and client authentication",
    ),
    "unknown, critical": (ca(*UNKNOWN), "1.2.3, 1.2.4"),
    "unknown, not critical": (ca(*UNKNOWN, critical=False), ""),
    "permits a domain": (ca(x509.NameConstraints([DOMAIN], None)), ""),
    "excludes a domain": (ca(x509.NameConstraints(None, [DOMAIN])), ""),
    "permits a DN": (ca(x509.NameConstraints([DOMAIN, DIRECTORY], None)), "2.5.29.30"),
    "excludes a DN": (ca(x509.NameConstraints(None, [DIRECTORY])), "2.5.29.30"),
}


@pytest.mark.parametrize(("issuer", "cause"), ISSUERS.values(), ids=ISSUERS)
def test_issuer_is_invalid_only_if_etcd_rejects_it(
    issuer: x509.Certificate, cause: str
) -> None:
    why = ca_validation.why_invalid_issuer(issuer)
    assert cause in why and bool(why) == bool(cause)


@pytest.mark.parametrize(
    ("public_key", "unsupported"),
    [
        (ec.generate_private_key(ec.SECP384R1()).public_key(), ""),
        (ec.generate_private_key(ec.SECP256K1()).public_key(), "secp256k1"),
        (X25519, ""),
    ],
)
def test_unsupported_curve_is_named(public_key: object, unsupported: str) -> None:
    assert ca_validation.unsupported_curve(ca(public_key=public_key)) == unsupported


NAMES = ["10.0.0.1", "10.1.0.1", "a.example.org", "example.org", "myexample.org"]


def subtrees(texts: list[str]) -> list[x509.GeneralName] | None:
    return [
        x509.IPAddress(ipaddress.ip_network(text))
        if "/" in text
        else x509.DNSName(text)
        for text in texts
    ] or None


@pytest.mark.parametrize(
    ("permitted", "excluded", "forbidden"),
    [
        ([], [], []),
        ([""], [], []),
        (["Example.org"], [], ["myexample.org"]),
        ([".example.org"], [], ["example.org", "myexample.org"]),
        (["example.org", "myexample.org"], [], []),
        (["10.0.0.0/16"], [], ["10.1.0.1"]),
        ([], ["10.0.0.0/16"], ["10.0.0.1"]),
        (["org"], ["a.example.org"], ["a.example.org"]),
    ],
)
def test_name_constraints_apply_to_names_of_their_own_type(
    permitted: list[str], excluded: list[str], forbidden: list[str]
) -> None:
    issuer = ca()
    if permitted or excluded:
        issuer = ca(x509.NameConstraints(subtrees(permitted), subtrees(excluded)))
    assert ca_validation.forbidden_names(issuer, reversed(NAMES)) == forbidden
