"""Certificate authorities and the certificates that they issue. ``pki.keystore`` reads
and writes the files.

They differ in three ways from what people usually make by hand with cfssl: each member
has a key pair for each role, all certificates also name 127.0.0.1, and none is valid
for longer than its CA.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cache, cached_property
from typing import Literal

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from cryptography.x509.oid import NameOID

from etcdops.config.types import is_ip_address
from etcdops.pki import serial_numbers
from etcdops.pki.ca_validation import (
    forbidden_names,
    missing_usages,
    unsupported_curve,
    why_invalid_issuer,
)
from etcdops.pki.pem_file import CERTIFICATE, explain, normalize_pem
from etcdops.pki.read_certificate import (
    PARSE_ERRORS,
    PemError,
    PrivateKey,
    PublicKey,
    extension,
    general_name,
    inspect,
    load_key,
    read_certificate,
    san_texts,
    signed_by,
    to_pem,
    validity_error,
)

Role = Literal["server", "peer", "client"]

# A member uses its peer certificate on both ends of a connection. etcd's JSON gateway
# connects to the client port with the server certificate.
USAGES = {
    "server": (Usage.SERVER_AUTH, Usage.CLIENT_AUTH),
    "peer": (Usage.SERVER_AUTH, Usage.CLIENT_AUTH),
    "client": (Usage.CLIENT_AUTH,),
}

# Go refuses a certificate with an empty label in a DNS name; a name that ends in a
# number is an IP address.
_HOST_NAME = re.compile(
    r"(?!(?:.*\.)?\d+$)\w(?:[\w-]*\w)?(?:\.\w(?:[\w-]*\w)?)*", re.ASCII
)

# As Go finds a block. Unlike `cryptography`, and so unlike pem_file.py, it allows empty
# lines in it.
_BLOCK = re.compile(
    rb"^-----BEGIN ([A-Z0-9 ]+)-----[ \t\r]*$.*?^-----END \1-----[ \t\r]*$",
    re.MULTILINE | re.DOTALL,
)
KeyKind = Literal["ecdsa-p256", "rsa-2048"]

# The clocks of the hosts differ, and a new certificate must be valid on all of them at
# once.
BACKDATE = timedelta(minutes=5)

# The arguments are in the order of RFC 5280, 4.2.1.3.
_SIGN = x509.KeyUsage(True, False, False, False, False, False, False, False, False)
# of an RSA key
_SIGN_AND_ENCIPHER = x509.KeyUsage(
    True, False, True, False, False, False, False, False, False
)
_CA_USAGE = x509.KeyUsage(False, False, False, False, False, True, True, False, False)

UNUSABLE_CA_HINT = (
    "use another CA; or move this one and its key to another folder, then create a new"
    " one: `inv gen-ca`"
)


@dataclass(frozen=True)
class LeafRequest:
    """What a certificate is for: ``name`` becomes its common name, ``addresses`` are
    IPs or host names.

    ``exact_names``: an existing certificate must not have other names, and that of a
    client must have this subject. ``for_gateway``: its subject has no common name,
    because etcd's JSON gateway refuses clients with one once authentication is on.
    ``key``: of a signing request; without one, the certificate gets a new key.
    """

    role: Role
    name: str
    addresses: tuple[str, ...] = ()
    exact_names: bool = False
    for_gateway: bool = False
    key: PublicKey | None = field(default=None, compare=False)

    @property
    def subject(self) -> x509.Name:
        """The name as the CN, or as the O for the JSON gateway."""
        kind = NameOID.ORGANIZATION_NAME if self.for_gateway else NameOID.COMMON_NAME
        return x509.Name([x509.NameAttribute(kind, self.name)])

    def common_name_mismatch(self, common_name: str) -> str:
        """Why etcd would take a client with this name for another user, or ''."""
        wanted = "" if self.for_gateway else self.name
        if self.role != "client" or not self.exact_names or common_name == wanted:
            return ""
        return (
            f"its CN is {common_name or 'missing'}, but must be {wanted or 'missing'}"
        )

    @cached_property
    def sans(self) -> frozenset[str]:
        """All names and addresses of the member. A client certificate has none, and
        works from anywhere.

        etcd also rejects a peer that connects from an address that its certificate does
        not name.
        """
        if self.role == "client":
            return frozenset()
        names = [self.name] if _HOST_NAME.fullmatch(self.name) else []
        names += ["localhost", *self.addresses, "127.0.0.1", "::1"]
        return frozenset(san_texts(general_name(name) for name in names))

    @property
    def extensions(self) -> list[x509.ExtensionType]:
        """The usages and names, for the certificate or for a signing request."""
        usages = x509.ExtendedKeyUsage(USAGES[self.role])
        names = [general_name(text) for text in sorted(self.sans)]
        return [usages, x509.SubjectAlternativeName(names)] if names else [usages]

    def with_names_of(self, certificate_pem: bytes) -> LeafRequest:
        """The request for a new certificate that has also the names of an old one, so
        that no client is refused.

        If the member has moved, the old certificate's addresses are left out: other
        hosts may get them.
        """
        if self.exact_names or not self.sans:
            return self
        try:
            names = inspect(certificate_pem).sans
        except PemError:
            return self
        addresses = san_texts(map(general_name, self.addresses))
        own = {address for address in addresses if is_ip_address(address)}
        if own and own.isdisjoint(names):
            names = tuple(name for name in names if not is_ip_address(name))
        return replace(self, addresses=(*self.addresses, *names))


@dataclass(frozen=True)
class CertPair:
    """A certificate (the issuing intermediates may follow it) and its private key, both
    PEM.

    The key is empty if it is elsewhere, and only a signing request came here.
    """

    certificate_pem: bytes
    key_pem: bytes = field(repr=False)

    @property
    def pem(self) -> bytes:
        """Both in one file, so that one rename replaces them together.

        etcd reads certificate and key from it.
        """
        return (
            normalize_pem(self.certificate_pem).rstrip()
            + b"\n"
            + normalize_pem(self.key_pem)
        )


@dataclass(frozen=True)
class CA:
    """A certificate authority, with its key if that is here.

    ``certificate_pem`` may hold several certificates: a chain, or the old and the new
    CA during a rotation. All are trusted. ``issuers`` are those that belong to the key;
    without a key, every CA among them.
    """

    certificate_pem: bytes
    key_pem: bytes | None = field(repr=False)
    bundle: tuple[x509.Certificate, ...] = field(repr=False)
    issuers: tuple[x509.Certificate, ...] = field(repr=False)

    @classmethod
    def create(
        cls, common_name: str, kind: KeyKind, lifetime: timedelta, now: datetime
    ) -> CA:
        """A new self-signed CA, which cannot sign other CAs."""
        key = _new_key(kind)
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        latest = datetime.max.replace(tzinfo=UTC)  # in X.509, too
        builder = _builder(
            subject,
            subject,
            key.public_key(),
            now,
            now + min(lifetime, latest - now),
            [x509.BasicConstraints(ca=True, path_length=0), _CA_USAGE],
        )
        builder = builder.serial_number(x509.random_serial_number())
        certificate = builder.sign(key, hashes.SHA256())
        return cls.load(to_pem([certificate]), _key_pem(key))

    @classmethod
    @cache
    def load(cls, certificate_pem: bytes, key_pem: bytes | None) -> CA:
        pem = normalize_pem(certificate_pem)
        if b"PRIVATE KEY-----" in pem:  # it would be copied to every host
            raise PemError(
                "certificate",
                "holds a private key, and this file is copied to every host",
                "move the key to the file that ends in -key.pem",
            )
        try:
            bundle = tuple(x509.load_pem_x509_certificates(pem))
            public = load_key(key_pem).public_key() if key_pem is not None else None
            matching = [
                certificate
                for certificate in bundle
                if public is None or certificate.public_key() == public
            ]
            issuers = tuple(ca for ca in matching if not why_invalid_issuer(ca))
            curve = next(filter(None, map(unsupported_curve, bundle)), "")
        except PARSE_ERRORS:
            raise PemError(
                "certificate", *explain(certificate_pem, CERTIFICATE)
            ) from None
        if not matching:
            raise PemError(
                "key",
                "does not belong to the certificate",
                "put the private key of this CA here",
            )
        if curve:
            raise PemError(
                "certificate",
                f"has a key with an elliptic curve that etcd cannot use: {curve}",
                UNUSABLE_CA_HINT,
            )
        if not issuers:
            raise PemError(
                "certificate", why_invalid_issuer(matching[0]), UNUSABLE_CA_HINT
            )
        # A running cluster has the file as it is, with any text between the
        # certificates. So it changes only if etcd would find something else in it.
        if _BLOCK.findall(certificate_pem) != [b"CERTIFICATE"] * len(bundle):
            certificate_pem = to_pem(bundle)
        return cls(certificate_pem, key_pem, bundle, issuers)

    def issuer(self, now: datetime) -> x509.Certificate:
        """The certificate that issues now; ``PemError`` if none is valid."""
        for issuer in self.issuers:
            if not validity_error(issuer, now):
                return issuer
        last = max(self.issuers, key=lambda issuer: issuer.not_valid_after_utc)
        raise PemError(
            "certificate",
            f"the CA {validity_error(last, now)}",
            "if the clocks of the hosts and of the control machine are right, replace"
            " the CA, after which every client needs new files: `inv rotate-ca`; if"
            " there is no cluster yet, move its files away, then run `inv gen-ca`",
        )

    def issuer_for(self, request: LeafRequest, now: datetime) -> x509.Certificate:
        """The certificate that issues now; ``PemError`` if the key is here, and its
        name constraints forbid a name of ``request``."""
        issuer = self.issuer(now)
        if self.key_pem and (forbidden := forbidden_names(issuer, request.sans)):
            raise PemError(
                "certificate",
                f"the CA's name constraints forbid {', '.join(forbidden)}, which a"
                " member's certificate needs",
                UNUSABLE_CA_HINT,
            )
        return issuer

    def issue(
        self,
        request: LeafRequest,
        kind: KeyKind,
        lifetime: timedelta,
        now: datetime,
        replaces: Iterable[int] = (),
    ) -> CertPair:
        """A certificate for the key of the request, or for a new one, with the
        intermediate CAs after it. It is not valid for longer than the CA.

        ``replaces``: the serial numbers of older certificates.
        """
        if self.key_pem is None:
            raise PemError("key", "is missing", "put the private key of this CA here")
        issuer = self.issuer_for(request, now)
        ca_key = load_key(self.key_pem)
        key = request.key
        key_pem = b""
        if key is None:
            new_key = _new_key(kind)
            key = new_key.public_key()
            key_pem = _key_pem(new_key)
        is_rsa = isinstance(key, rsa.RSAPublicKey)
        builder = _builder(
            request.subject,
            issuer.subject,
            key,
            now,
            now + min(lifetime, issuer.not_valid_after_utc - now),
            [
                x509.BasicConstraints(ca=False, path_length=None),
                _SIGN_AND_ENCIPHER if is_rsa else _SIGN,
                _authority_key_id(issuer),
                *request.extensions,
            ],
        )
        builder = builder.serial_number(serial_numbers.next_serial(replaces))
        is_ed25519 = isinstance(ca_key, ed25519.Ed25519PrivateKey)
        certificate = builder.sign(ca_key, None if is_ed25519 else hashes.SHA256())
        return CertPair(to_pem([certificate, *self._intermediates(issuer)]), key_pem)

    def _intermediates(self, issuer: x509.Certificate) -> list[x509.Certificate]:
        """The intermediate CAs, which clients need that trust only the root."""
        chain: list[x509.Certificate] = []
        while issuer.subject != issuer.issuer and issuer not in chain:
            chain.append(issuer)
            parents = (ca for ca in self.bundle if ca.subject == issuer.issuer)
            issuer = next(parents, issuer)
        return chain

    def _required_sans(self, request: LeafRequest) -> frozenset[str]:
        """The names that a certificate must have.

        If none can be issued here, the member's addresses are enough.
        """
        if self.key_pem is not None:
            return request.sans
        return request.sans & frozenset(san_texts(map(general_name, request.addresses)))

    def has_signed(self, certificate_pem: bytes) -> bool:
        try:
            certificate = read_certificate(certificate_pem)
            return any(signed_by(certificate, issuer) for issuer in self.issuers)
        except PARSE_ERRORS:
            return False

    def why_unusable(self, pair: CertPair, request: LeafRequest, now: datetime) -> str:
        """Why ``pair`` cannot be used for ``request`` now, or ''.

        Type of key, common name and lifetime may differ from the configuration: a valid
        certificate is kept.
        """
        try:
            certificate = read_certificate(pair.certificate_pem)
            key = request.key or load_key(pair.key_pem).public_key()
            if certificate.public_key() != key:
                return "its key belongs to another certificate"
            info = inspect(pair.certificate_pem)
        except PemError as error:
            return f"its {error.part} {error.message}"
        except PARSE_ERRORS:
            return "it cannot be read as a certificate"
        signers = [issuer for issuer in self.issuers if signed_by(certificate, issuer)]
        if not signers:
            return "this CA did not sign it"
        valid = [signer for signer in signers if not validity_error(signer, now)]
        if not valid:
            return "its CA has expired"
        if reason := validity_error(certificate, now):
            return f"it {reason}"
        if all(forbidden := [forbidden_names(signer, info.sans) for signer in valid]):
            return f"its CA's name constraints forbid {', '.join(forbidden[0])}"
        if reason := request.common_name_mismatch(info.common_name):
            return reason
        if missing := self._required_sans(request).difference(info.sans):
            return f"it is not valid for {', '.join(sorted(missing))}"
        extra_names = set(info.sans) - request.sans
        if extra_names and request.exact_names and self.key_pem:
            return (
                f"it is also valid for {', '.join(sorted(extra_names))}, which config.yaml"
                " does not name"
            )
        missing_usage_names = missing_usages(certificate, USAGES[request.role])
        return f"it is not for {missing_usage_names}" if missing_usage_names else ""


def new_key_pem(kind: KeyKind) -> bytes:
    return _key_pem(_new_key(kind))


def _new_key(kind: KeyKind) -> PrivateKey:
    if kind == "rsa-2048":
        return rsa.generate_private_key(public_exponent=65537, key_size=2048)
    return ec.generate_private_key(ec.SECP256R1())


def _key_pem(key: PrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: PublicKey,
    now: datetime,
    end: datetime,
    extensions: Sequence[x509.ExtensionType],
) -> x509.CertificateBuilder:
    """A certificate that only lacks the serial number and the signature."""
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .not_valid_before(now - BACKDATE)
        .not_valid_after(end)
    )
    for value in (x509.SubjectKeyIdentifier.from_public_key(key), *extensions):
        is_critical = isinstance(value, x509.BasicConstraints | x509.KeyUsage)
        builder = builder.add_extension(value, critical=is_critical)
    return builder


def _authority_key_id(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """The key identifier in the CA, which other tools may have computed in another
    way."""
    identifier = extension(
        issuer, x509.SubjectKeyIdentifier
    ) or x509.SubjectKeyIdentifier.from_public_key(issuer.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
