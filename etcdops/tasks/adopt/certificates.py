"""Convert an adopted cluster's CAs, certificates and keys to the layout of pki.dir."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from etcdops.config.settings import NEW_LIFETIME_HOURS, PkiSection
from etcdops.config.types import ANY_ADDRESS, certificate_name
from etcdops.errors import Refused
from etcdops.pki import revocation
from etcdops.pki.ca import CA, CertPair, LeafRequest, Role
from etcdops.pki.layout import CLIENT_CA, MEMBERS, PEER_CA
from etcdops.pki.read_certificate import PemError, inspect
from etcdops.pki.renewal import valid_until
from etcdops.pki.revocation import SERIALS
from etcdops.tasks.adopt.running_etcd import (
    CA_SETTINGS,
    CERTIFICATE_SETTINGS,
    RunningMember,
)
from etcdops.tolerated import tolerate


@dataclass(frozen=True)
class DiscoveredCa:
    """A CA that the members trust.

    Attributes:
        stem: The base name of its files in pki.dir.
        key_locations: Where its key was found, as pki.dir:PATH or MEMBER:PATH.
        roles: The kinds of certificates that it issues.
    """

    stem: str
    ca: CA
    key_locations: Sequence[str]
    roles: Sequence[Role]

    @property
    def key_location(self) -> str:
        """The location of the key that is used, or '' if none was found."""
        return self.key_locations[0] if self.key_locations else ""


@dataclass(frozen=True)
class DiscoveredCertificates:
    """The TLS files of an adopted cluster.

    Attributes:
        files: The files for pki.dir, by relative path.
        kept: The expiry time of each certificate that stays in use because its CA's key
            is missing.
    """

    files: Mapping[str, bytes] = field(default_factory=dict)
    cas: tuple[DiscoveredCa, ...] = ()
    kept: Mapping[str, datetime] = field(default_factory=dict)
    refusals: tuple[Refused, ...] = ()


def find(
    members: Sequence[RunningMember], pki: Mapping[str, bytes], now: datetime
) -> DiscoveredCertificates:
    """Collect the TLS files of ``members``; ``pki`` is the current content of pki.dir.

    If a CA's key is available, deploy will issue new certificates. Otherwise the
    certificates in use are copied to pki.dir and kept.
    """
    cas = _find_cas(members, pki)
    files: dict[str, bytes] = {
        f"{MEMBERS}/{member.name}/{SERIALS}": revocation.serials_text(_serials(member))
        for member in members
    }
    kept: dict[str, datetime] = {}
    refusals: list[Refused] = []

    def copy(stem: str, pair: CertPair) -> None:
        files[f"{stem}.pem"] = pair.certificate_pem
        files[f"{stem}-key.pem"] = pair.key_pem

    for issuer in cas:
        files[f"{issuer.stem}.pem"] = issuer.ca.certificate_pem
        if issuer.ca.key_pem:
            files[f"{issuer.stem}-key.pem"] = issuer.ca.key_pem
            refusals += _issuance_refusals(issuer, members, now)
            continue
        for role in issuer.roles:
            for member in members:
                stem = f"{MEMBERS}/{member.name}/{role}"
                pair = _pair(member, role)
                request = LeafRequest(role, member.name, member.own_addresses)
                if why := issuer.ca.why_unusable(pair, request, now):
                    refusals.append(
                        _unusable_certificate_refusal(member, role, why, issuer.stem)
                    )
                copy(stem, pair)
                in_use = pki.get(f"{stem}.pem", pair.certificate_pem)
                kept[f"{stem}.pem"] = valid_until(in_use, issuer.ca.certificate_pem)
        # The server certificate doubles as etcdctl's client certificate, as is common
        # with cfssl.
        if "server" in issuer.roles:
            copy("client", _pair(members[0], "server"))
            for member in members:
                copy(f"{MEMBERS}/{member.name}/client", _pair(member, "server"))
    ca_files = [f"{stem}{end}" for stem in CA_SETTINGS for end in (".pem", "-key.pem")]
    refusals += [
        Refused(
            f"{name} in pki.dir belongs to another cluster",
            hint="set a different pki.dir",
            kind="pki-of-other-cluster",
        )
        for name in ca_files
        if name in pki and files.get(name, b"").split() != pki[name].split()
    ]
    return DiscoveredCertificates(files, tuple(cas), kept, tuple(refusals))


def _serials(member: RunningMember) -> set[int]:
    """Return the serial numbers of the member's current certificates.

    They are needed to warn that the certificates stay valid when the member leaves.
    """
    return {
        serial
        for certificate, _ in CERTIFICATE_SETTINGS.values()
        for serial in revocation.serials_of(member.file_content(certificate))
    }


def without_uncertified_addresses(
    members: Sequence[RunningMember], pki: Mapping[str, bytes]
) -> list[RunningMember]:
    """Return the members without the extra listen addresses that cannot be certified.

    An address is dropped if it is missing from a certificate that cannot be reissued
    because the CA's key is unavailable.
    """
    roles = [
        role
        for issuer in _find_cas(members, pki)
        if not issuer.ca.key_pem
        for role in issuer.roles
    ]
    return [
        replace(
            member,
            uncertified_addresses=frozenset(_uncertified_addresses(member, roles)),
        )
        for member in members
    ]


def _uncertified_addresses(
    member: RunningMember, roles: Sequence[Role]
) -> Iterator[str]:
    for role in roles:
        with tolerate(PemError):
            names = inspect(_pair(member, role).certificate_pem).sans
            yield from set(member.listen_addresses) - {ANY_ADDRESS, *names}


def _issuance_refusals(
    issuer: DiscoveredCa, members: Sequence[RunningMember], now: datetime
) -> Iterator[Refused]:
    """Yield a refusal for each member that the CA cannot issue a certificate for."""
    for member in members:
        try:
            issuer.ca.issuer_for(
                LeafRequest(issuer.roles[0], member.name, member.own_addresses), now
            )
        except PemError as error:
            yield Refused(
                f"deploy would be unable to issue its certificates: {error.message}",
                host=member.name,
                hint=(
                    "to keep the current certificates, move the CA's key"
                    f" ({', '.join(issuer.key_locations)}) away while adopt runs; then"
                    " put back the hosts' copies, which other tools may need"
                ),
                kind="cannot-issue-certificate",
            )


def extra_sans(member: RunningMember, members: Sequence[RunningMember]) -> list[str]:
    """Return the SANs in the member's certificates that deploy would not add itself.

    Clients may depend on these names to reach the member.
    """
    names = set[str]()
    for certificate, _ in CERTIFICATE_SETTINGS.values():
        with tolerate(PemError):
            names.update(inspect(member.file_content(certificate)).sans)
    for other in members:  # all hosts may share one certificate
        names -= LeafRequest("server", other.name, other.own_addresses).sans
    return sorted(filter(_is_valid_san, names))


def lifetime_settings(
    members: Sequence[RunningMember], pki: PkiSection, *, is_new: bool
) -> dict[str, str]:
    """Return the settings with which new certificates last as long as the members'.

    A setting is omitted if its default is long enough, or if config.yaml has a value
    other than the ten years that ``init`` writes. If the file ``is_new``, they last at
    least those ten years, or as long as its CAs.
    """
    usual = NEW_LIFETIME_HOURS // 24
    days = min(usual, pki.ca_lifetime.days) if is_new else 0
    for member in members:
        for certificate, _ in CERTIFICATE_SETTINGS.values():
            with tolerate(PemError):
                info = inspect(member.file_content(certificate))
                lifetime = info.not_after - info.not_before
                days = max(days, round(lifetime / timedelta(days=1)))
    # A later CA must last as long too, because no certificate outlives its CA.
    return {
        f"pki.{key}": f"{days * 24}h"
        for key in ("leaf_lifetime", "ca_lifetime")
        if days > (current := getattr(pki, key).days)
        and (key not in pki.model_fields_set or current == usual)
    }


def _is_valid_san(name: str) -> bool:
    try:
        return bool(certificate_name(name))
    except ValueError:  # some certificates have free text among their SANs
        return False


def _find_cas(
    members: Sequence[RunningMember], pki: Mapping[str, bytes]
) -> list[DiscoveredCa]:
    """Return the client and peer CAs, or a single CA if they are the same.

    Each one includes its key if a host or pki.dir has it.
    """
    pems = {
        stem: members[0].file_content(name).strip() + b"\n"
        for stem, name in CA_SETTINGS.items()
    }
    keys = {
        f"pki.dir:{name}": key for name, key in pki.items() if name.endswith("-key.pem")
    }
    for member in members:
        keys |= {f"{member.name}:{path}": key for path, key in member.keys.items()}
    roles: dict[str, Sequence[Role]] = {CLIENT_CA: ("server",), PEER_CA: ("peer",)}
    if CA.load(pems[CLIENT_CA], None).bundle == CA.load(pems[PEER_CA], None).bundle:
        roles = {CLIENT_CA: ("server", "peer")}
    return [
        DiscoveredCa(stem, *_load_ca_with_key(pems[stem], keys), ca_roles)
        for stem, ca_roles in roles.items()
    ]


def _load_ca_with_key(
    certificate_pem: bytes, keys: Mapping[str, bytes]
) -> tuple[CA, list[str]]:
    """Return the CA with its matching key, if any, and every location of that key."""
    matches = {}
    for place, key in keys.items():
        with tolerate(PemError):
            matches[place] = CA.load(certificate_pem, key)
    return next(iter(matches.values()), CA.load(certificate_pem, None)), [*matches]


def _pair(member: RunningMember, role: Role) -> CertPair:
    return CertPair(*map(member.file_content, CERTIFICATE_SETTINGS[role]))


def _unusable_certificate_refusal(
    member: RunningMember, role: Role, why: str, stem: str
) -> Refused:
    return Refused(
        f"its {role} certificate cannot be used ({why}), and the CA's key to sign a new"
        " one was not found",
        host=member.name,
        hint=f"put that key into pki.dir as {stem}-key.pem, then run adopt again",
        kind="unusable-certificate",
    )
