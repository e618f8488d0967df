"""Create certificate authorities, and issue and check certificates in memory.

``pki.keystore`` reads and writes the files.

The certificates differ from a typical manual cfssl setup in three ways: each member has
a separate key pair for each role, server and peer certificates are also valid for
127.0.0.1, and no certificate outlives its CA.
"""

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
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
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
    public_key_of,
    read_certificate,
    san_texts,
    signed_by,
    to_pem,
    validity_error,
)
from etcdops.tolerated import report_tolerated

Role = Literal["server", "peer", "client"]

# A member uses its peer certificate on both ends of a connection. etcd's JSON gateway
# connects to the client port with the server certificate.
USAGES = {
    "server": (Usage.SERVER_AUTH, Usage.CLIENT_AUTH),
    "peer": (Usage.SERVER_AUTH, Usage.CLIENT_AUTH),
    "client": (Usage.CLIENT_AUTH,),
}

# Go rejects a certificate whose DNS name has an empty label. A name whose last label is
# a number counts as an IP address.
_HOST_NAME = re.compile(
    r"(?!(?:.*\.)?\d+$)\w(?:[\w-]*\w)?(?:\.\w(?:[\w-]*\w)?)*", re.ASCII
)

# Matches a PEM block the way Go does. Unlike `cryptography` and pem_file.py, Go allows
# empty lines inside a block.
_BLOCK = re.compile(
    rb"^-----BEGIN ([A-Z0-9 ]+)-----[ \t\r]*$.*?^-----END \1-----[ \t\r]*$",
    re.MULTILINE | re.DOTALL,
)
KeyKind = Literal["ecdsa-p256", "rsa-2048"]

# A new certificate must be valid immediately on every host, despite clock skew.
BACKDATE = timedelta(minutes=5)

# The arguments are in the order of RFC 5280, 4.2.1.3.
_SIGN = x509.KeyUsage(True, False, False, False, False, False, False, False, False)
# For RSA keys.
_SIGN_AND_ENCIPHER = x509.KeyUsage(
    True, False, True, False, False, False, False, False, False
)
_CA_USAGE = x509.KeyUsage(False, False, False, False, False, True, True, False, False)

UNUSABLE_CA_HINT = (
    "use a different CA; or move this CA and its key to another directory, then"
    " create a new one: `inv gen-ca`"
)


@dataclass(frozen=True)
class LeafRequest:
    """The specification of a leaf certificate.

    Attributes:
        name: The common name (CN).
        addresses: The IP addresses and host names that the certificate must cover.
        exact_names: Reject an existing certificate that has additional names or, for a
            client, a different CN.
        for_gateway: Put ``name`` in the organization (O) and omit the CN. With
            authentication on, etcd's JSON gateway rejects client certificates with a
            CN.
        key: The public key from a signing request, or None to generate a new key.
    """

    role: Role
    name: str
    addresses: tuple[str, ...] = ()
    exact_names: bool = False
    for_gateway: bool = False
    key: PublicKey | None = field(default=None, compare=False)

    @property
    def subject(self) -> x509.Name:
        """The subject, with the name as its CN, or as its O for the JSON gateway."""
        kind = NameOID.ORGANIZATION_NAME if self.for_gateway else NameOID.COMMON_NAME
        return x509.Name([x509.NameAttribute(kind, self.name)])

    def common_name_mismatch(self, common_name: str) -> str:
        """Return why this CN would log the client in as the wrong user, or ''."""
        wanted = "" if self.for_gateway else self.name
        if self.role != "client" or not self.exact_names or common_name == wanted:
            return ""
        return (
            f"its CN is {common_name or 'missing'}, but must be {wanted or 'missing'}"
        )

    @cached_property
    def sans(self) -> frozenset[str]:
        """The subject alternative names: all of the member's names and addresses.

        etcd also checks them against the source address of a connecting peer. A client
        certificate has none and works from any address.
        """
        if self.role == "client":
            return frozenset()
        names = [self.name] if _HOST_NAME.fullmatch(self.name) else []
        names += ["localhost", *self.addresses, "127.0.0.1", "::1"]
        return frozenset(san_texts(general_name(name) for name in names))

    @property
    def extensions(self) -> list[x509.ExtensionType]:
        """The extended key usages and SANs, for a certificate or signing request."""
        usages = x509.ExtendedKeyUsage(USAGES[self.role])
        names = [general_name(text) for text in sorted(self.sans)]
        return [usages, x509.SubjectAlternativeName(names)] if names else [usages]

    def with_names_of(self, certificate_pem: bytes) -> LeafRequest:
        """Return a request that also covers the names in an existing certificate.

        Clients may still be using those names. If the member has moved, the old IP
        addresses are dropped, because they may be reassigned to other hosts. A request
        with ``exact_names`` is returned unchanged.
        """
        if self.exact_names or not self.sans:
            return self
        try:
            names = inspect(certificate_pem).sans
        except PemError as error:
            report_tolerated(error)
            return self
        addresses = san_texts(map(general_name, self.addresses))
        own = {address for address in addresses if is_ip_address(address)}
        if own and own.isdisjoint(names):
            names = tuple(name for name in names if not is_ip_address(name))
        return replace(self, addresses=(*self.addresses, *names))


@dataclass(frozen=True)
class CertPair:
    """A certificate and its private key, both in PEM format.

    Intermediate CAs may follow the certificate. The key is empty if the certificate was
    issued for a signing request whose key is kept elsewhere.
    """

    certificate_pem: bytes
    key_pem: bytes = field(repr=False)

    @property
    def pem(self) -> bytes:
        """The certificate and key as a single file, from which etcd reads both.

        This allows one rename to replace them atomically.
        """
        return (
            normalize_pem(self.certificate_pem).rstrip()
            + b"\n"
            + normalize_pem(self.key_pem)
        )


@dataclass(frozen=True)
class CA:
    """A certificate authority and, if available, its private key.

    Attributes:
        certificate_pem: One or more certificates, such as a chain, or the old and new
            CAs during a rotation. All of them are trusted.
        bundle: The parsed certificates.
        issuers: The usable CA certificates that match the key, or all usable ones if
            there is no key.
    """

    certificate_pem: bytes
    key_pem: bytes | None = field(repr=False)
    bundle: tuple[x509.Certificate, ...] = field(repr=False)
    issuers: tuple[x509.Certificate, ...] = field(repr=False)

    @classmethod
    def create(
        cls, common_name: str, kind: KeyKind, lifetime: timedelta, now: datetime
    ) -> CA:
        """Create a self-signed CA that cannot sign intermediate CAs."""
        key = _new_key(kind)
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        latest = datetime.max.replace(tzinfo=UTC)  # also the latest date in X.509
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
        if b"PRIVATE KEY-----" in pem:
            raise PemError(
                "certificate",
                "contains a private key, but this file is copied to every host",
                "move the key to the file that ends in -key.pem",
            )
        try:
            bundle = tuple(x509.load_pem_x509_certificates(pem))
            public = load_key(key_pem).public_key() if key_pem is not None else None
            matching = [
                certificate
                for certificate in bundle
                if public is None or public_key_of(certificate) == public
            ]
            issuers = tuple(ca for ca in matching if not why_invalid_issuer(ca))
            curve = next(filter(None, map(unsupported_curve, bundle)), "")
            for issuer in issuers if public else ():
                _require_readable(issuer)
        except PARSE_ERRORS:
            raise PemError(
                "certificate", *explain(certificate_pem, CERTIFICATE)
            ) from None
        if not matching:
            raise PemError(
                "key",
                "does not match the certificate",
                "put the private key of this CA here",
            )
        if curve:
            raise PemError(
                "certificate",
                f"uses an elliptic curve that etcd does not support: {curve}",
                UNUSABLE_CA_HINT,
            )
        if not issuers:
            raise PemError(
                "certificate", why_invalid_issuer(matching[0]), UNUSABLE_CA_HINT
            )
        # Keep the file byte for byte, including any text between the certificates,
        # since a running cluster has it in that form. Rewrite it only if etcd would
        # parse it differently.
        if _BLOCK.findall(certificate_pem) != [b"CERTIFICATE"] * len(bundle):
            certificate_pem = to_pem(bundle)
        return cls(certificate_pem, key_pem, bundle, issuers)

    def issuer(self, now: datetime) -> x509.Certificate:
        """Return the first currently valid issuer, or raise ``PemError``."""
        for issuer in self.issuers:
            if not validity_error(issuer, now):
                return issuer
        last = max(self.issuers, key=lambda issuer: issuer.not_valid_after_utc)
        raise PemError(
            "certificate",
            f"the CA {validity_error(last, now)}",
            "if the clocks on the hosts and the control machine are correct, replace"
            f" the CA, after which {CLIENTS_NEED_NEW_CA}: `inv rotate-ca`; for a"
            " restore or a new cluster, instead move *ca.pem and *ca-key.pem into a"
            " subdirectory of pki.dir named expired, then run the same command again",
        )

    def issuer_for(self, request: LeafRequest, now: datetime) -> x509.Certificate:
        """Return the current issuer after checking that it may sign ``request``.

        Raise ``PemError`` if its name constraints forbid one of the requested names.
        The constraints are checked only if the CA's key is available.
        """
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
        """Issue a certificate, followed by any intermediate CAs.

        A new key is generated unless the request has one. The certificate expires no
        later than the CA. Its serial number marks it as newer than the serial numbers
        in ``replaces``.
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
        """Return the intermediate CAs, for clients that trust only the root."""
        chain: list[x509.Certificate] = []
        while issuer.subject != issuer.issuer and issuer not in chain:
            chain.append(issuer)
            parents = (ca for ca in self.bundle if ca.subject == issuer.issuer)
            issuer = next(parents, issuer)
        return chain

    def _required_sans(self, request: LeafRequest) -> frozenset[str]:
        """Return the names that an existing certificate must cover.

        Without the CA's key it cannot be reissued, so the member's addresses suffice.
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
        """Return why ``pair`` does not currently satisfy ``request``, or ''.

        A valid certificate is accepted even if its key type, lifetime or CN differs
        from the configuration. The CN matters only for a client with ``exact_names``.
        """
        try:
            certificate = read_certificate(pair.certificate_pem)
            key = request.key or load_key(pair.key_pem).public_key()
            if certificate.public_key() != key:
                return "its key does not match the certificate"
            info = inspect(pair.certificate_pem)
        except PemError as error:
            return error.describe(f"its {error.part}")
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
                f"it is also valid for {', '.join(sorted(extra_names))}, which"
                " config.yaml does not list"
            )
        missing_usage_names = missing_usages(certificate, USAGES[request.role])
        return f"it does not allow {missing_usage_names}" if missing_usage_names else ""


def _require_readable(issuer: x509.Certificate) -> None:
    """Parse the fields that signing needs, which `cryptography` parses only on use."""
    issuer.subject.public_bytes()
    extension(issuer, x509.NameConstraints)
    _authority_key_id(issuer)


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
    """Return a certificate builder that needs only a serial number and a signature."""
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
    """Return the authority key identifier for certificates signed by ``issuer``.

    Prefer the identifier stored in the CA, because the tool that created the CA may
    have computed it differently.
    """
    identifier = extension(
        issuer, x509.SubjectKeyIdentifier
    ) or x509.SubjectKeyIdentifier.from_public_key(issuer.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
