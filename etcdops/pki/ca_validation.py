"""Detect CAs that etcd would reject, and names that a CA may not sign.

etcd uses Go's crypto/x509, which rejects some CAs that OpenSSL and `cryptography`
accept. Without these checks, the problem would surface only at the first connection,
after every host has been changed.
"""

import ipaddress
from collections.abc import Iterable

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from cryptography.x509.oid import PublicKeyAlgorithmOID

from etcdops.config.types import is_ip_address
from etcdops.pki.extensions import extensions_of
from etcdops.pki.read_certificate import (
    CURVES,
    PublicKey,
    extension,
    general_name,
    public_key_of,
)

USAGE_NAMES = {
    Usage.SERVER_AUTH: "server authentication",
    Usage.CLIENT_AUTH: "client authentication",
}
KNOWN_EXTENSIONS = {
    f"2.5.29.{number}" for number in (14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54)
}
KNOWN_EXTENSIONS.add("1.3.6.1.5.5.7.1.1")  # Authority Information Access
# The name types that Go supports in name constraints.
KNOWN_NAMES = (
    x509.DNSName,
    x509.IPAddress,
    x509.RFC822Name,
    x509.UniformResourceIdentifier,
)


def unsupported_curve(certificate: x509.Certificate) -> str:
    """Return the name of the key's elliptic curve if Go does not support it, or ''.

    etcd does not start if one of its files contains such a certificate.
    """
    if certificate.public_key_algorithm_oid != PublicKeyAlgorithmOID.EC_PUBLIC_KEY:
        return ""
    key = public_key_of(certificate)
    if not isinstance(key, ec.EllipticCurvePublicKey):
        return "an unknown one"
    return "" if isinstance(key.curve, CURVES) else key.curve.name


def missing_usages(
    certificate: x509.Certificate, needed: Iterable[x509.ObjectIdentifier]
) -> str:
    """Describe the ``needed`` extended key usages that the certificate is missing."""
    usages = extension(certificate, x509.ExtendedKeyUsage)
    if usages is None or Usage.ANY_EXTENDED_KEY_USAGE in usages:
        return ""
    return " and ".join(USAGE_NAMES[usage] for usage in needed if usage not in usages)


def why_invalid_issuer(ca: x509.Certificate) -> str:
    """Return why etcd would reject every certificate from this CA, or ''."""
    basic = extension(ca, x509.BasicConstraints)
    usage = extension(ca, x509.KeyUsage)
    # A version 1 certificate has no extensions with which to declare itself a CA.
    is_ca = ca.version is x509.Version.v1 or (basic and basic.ca)
    if not is_ca or (usage and not usage.key_cert_sign):
        return (
            "is not a CA certificate: it needs CA:TRUE and the key usage"
            " 'certificate sign'"
        )
    if ca.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        return "has a key type that etcd does not support: RSA-PSS"
    if not isinstance(public_key_of(ca), PublicKey):
        return "has a key type that etcd does not support"
    if missing := missing_usages(ca, USAGE_NAMES):
        return (
            f"is a CA whose extended key usage does not allow {missing}, but members"
            " need both server and client authentication"
        )
    unknown = ", ".join(
        extension.oid.dotted_string
        for extension in extensions_of(ca)
        if extension.critical and not _is_known(extension)
    )
    if unknown:
        return f"has a critical extension that etcd does not support: {unknown}"
    return ""


def _is_known(extension: x509.Extension[x509.ExtensionType]) -> bool:
    constraints = extension.value
    if not isinstance(constraints, x509.NameConstraints):
        return extension.oid.dotted_string in KNOWN_EXTENSIONS
    names = (
        *(constraints.permitted_subtrees or ()),
        *(constraints.excluded_subtrees or ()),
    )
    return all(isinstance(name, KNOWN_NAMES) for name in names)


def forbidden_names(ca: x509.Certificate, names: Iterable[str]) -> list[str]:
    """Return the ``names`` that the CA's name constraints forbid.

    A single forbidden name invalidates the entire certificate.
    """
    constraints = extension(ca, x509.NameConstraints)
    if constraints is None:
        return []
    permitted = constraints.permitted_subtrees or ()
    excluded = constraints.excluded_subtrees or ()
    return [
        name
        for name in sorted(names)
        if _is_in_subtrees(name, excluded) or _is_in_subtrees(name, permitted) is False
    ]


def _is_in_subtrees(name: str, subtrees: Iterable[x509.GeneralName]) -> bool | None:
    """Return whether ``name`` is in any subtree, or None if none is of its type."""
    kind = type(general_name(name))
    same_kind = [subtree for subtree in subtrees if isinstance(subtree, kind)]
    if not same_kind:
        return None
    return any(_contains(str(subtree.value), name) for subtree in same_kind)


def _contains(subtree: str, name: str) -> bool:
    """Return whether ``name`` is within the network or domain ``subtree``."""
    if is_ip_address(name):
        return ipaddress.ip_address(name) in ipaddress.ip_network(subtree)
    domain = subtree.lower()  # a leading dot matches only subdomains
    if not domain or name == domain:
        return True
    return name.endswith(f".{domain.removeprefix('.')}")
