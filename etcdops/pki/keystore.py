"""Create and renew the certificates in ``pki.dir``.

For each certificate, ``Keystore`` decides whether to keep, create or renew it, and
returns the decision and its reason as a ``FileAction``. A dry run reports the same
actions without writing anything.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal, NamedTuple

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.config.settings import Member, PkiSection
from etcdops.errors import UsageError
from etcdops.formats.etcd.credentials import ROOT
from etcdops.pki import extra_cas, revocation
from etcdops.pki.ca import CA, CertPair, LeafRequest
from etcdops.pki.layout import (
    CLIENT_CA,
    CLIENTS,
    MEMBERS,
    OLD,
    PEER_CA,
    REVOKED,
    ROTATING,
    CaFiles,
    PkiDir,
)
from etcdops.pki.read_certificate import chain_of, inspect, to_pem
from etcdops.pki.renewal import renew_from

COMMON_NAMES = {CLIENT_CA: "etcd client CA", PEER_CA: "etcd peer CA"}
MISSING = "there is none yet"

Action = Literal["keep", "make", "renew", "tighten"]


@dataclass(frozen=True)
class FileAction:
    """An action on a certificate, key or signing request, and the reason for it.

    ``path`` is relative to ``pki.dir``. The ``tighten`` action restricts the
    permissions of a key that other users can access.
    """

    path: str
    action: Action
    why: str


@dataclass(frozen=True)
class MemberPki:
    """The CAs and certificates for one member's host.

    A CA or certificate is None if it has yet to be created or renewed.

    Attributes:
        client_ca: All CAs trusted on the client port.
        peer_ca: All CAs trusted on the peer port.
        client_issuer: The certificate in ``client_ca`` that currently issues.
        peer_issuer: The certificate in ``peer_ca`` that currently issues.
        revoked: The revocation list.
        known_cas: Every CA in pki.dir, including unused ones. Not sent to the host.
        replaced_cas: The CAs that `inv rotate-ca` is replacing. Not sent to the host.
        other_cas: The extra CAs for either port, which are trusted but never issue.
        names: The names that the member's certificates cover, or will once issued.
        newer_on_host: The paths of certificates that the host keeps because its own are
            newer.
    """

    client_ca: bytes | None
    peer_ca: bytes | None
    server: CertPair | None
    peer: CertPair | None
    client_issuer: bytes | None = None
    peer_issuer: bytes | None = None
    client: CertPair | None = None
    revoked: bytes | None = None
    known_cas: bytes = field(default=b"", compare=False)
    replaced_cas: bytes = field(default=b"", compare=False)
    other_cas: bytes = field(default=b"", compare=False)
    names: frozenset[str] = field(default=frozenset(), compare=False)
    newer_on_host: frozenset[str] = field(default=frozenset(), compare=False)


class _Leaf(NamedTuple):
    """A required leaf certificate, its CA, and the actions for its files."""

    stem: str
    request: LeafRequest
    ca: CA | None
    items: list[FileAction]
    kept: CertPair | None = None  # the existing pair, if it is kept


class LeafRotation(NamedTuple):
    """An unfinished ``rotate-certs``.

    Attributes:
        started: For display only, because a clock can be wrong.
        serials: The certificates to replace. Releases up to 0.7.0 recorded none, so
            ``rotate-certs`` starts their rotations again.
    """

    started: datetime
    serials: frozenset[int]


@dataclass(frozen=True)
class Keystore(PkiDir):
    """The ``pki.dir`` directory, with operations to create and renew its contents.

    Attributes:
        settings: The key type, lifetimes and names for new certificates.
        retiring: The serial numbers of certificates to replace even if they are valid.
        ca_name_suffix: Text to append to the common name of a new CA.
    """

    settings: PkiSection
    retiring: frozenset[int] = frozenset()
    ca_name_suffix: str = ""

    def rotation(self) -> LeafRotation | None:
        """Return the rotation of certificates that is in progress, or None."""
        words = (self.read(ROTATING) or b"").decode(errors="replace").split()
        if not words:
            return None
        try:
            started = datetime.fromisoformat(words[0]).astimezone(UTC)
            return LeafRotation(started, frozenset(int(word, 16) for word in words[1:]))
        except ValueError:
            raise UsageError(
                f"{self.directory / ROTATING}: is not a date and time followed by"
                " serial numbers",
                hint="delete this file, then repeat: `inv rotate-certs`",
            ) from None

    def _retiring_serials(self) -> frozenset[int]:
        rotation = self.rotation()
        return self.retiring | rotation.serials if rotation else self.retiring

    def for_rotation(self) -> Keystore:
        """Return a keystore that replaces the members' and operator's certificates.

        After an interrupted rotation, it replaces only the remaining ones.
        """
        serials = self._retiring_serials() or revocation.in_use(self.directory)
        return replace(self, retiring=serials)

    def start_rotation(self, now: datetime) -> None:
        """Record what ``for_rotation`` replaces, so that any later run can resume."""
        rotation = self.rotation()
        started = rotation.started if rotation else now.replace(microsecond=0)
        text = f"{started.isoformat()}\n".encode()
        text += revocation.serials_text(self.retiring)
        with atomic_file.locked(self.directory):
            atomic_file.write([NewFile(self.directory / ROTATING, text, 0o644)])

    def finish_rotation(self) -> None:
        """Record that every certificate has been replaced, including on the hosts."""
        with atomic_file.locked(self.directory):
            atomic_file.remove(self.directory / ROTATING)

    def update(
        self,
        now: datetime,
        leaves: Mapping[str, LeafRequest] = {},
        *,
        cas: Sequence[str] = (),
        on_hosts: Collection[int] = (),
        dry_run: bool = False,
    ) -> list[FileAction]:
        """Create the missing CAs, then the leaves that are missing or due for renewal.

        An existing CA is never replaced. Return the action for each file.

        Args:
            leaves: The required leaf certificates, by stem.
            cas: The stems of the required CAs.
            on_hosts: Serial numbers that a different copy of pki.dir may have issued.
                New certificates get a later generation than these.
            dry_run: Return the actions without performing them.
        """
        if dry_run:
            return [*self._ca_actions(cas, now), *_actions(self._leaves(leaves, now))]
        if cas:
            self.update(now, cas=cas, dry_run=True)  # raises before anything is written
            atomic_file.create_secret_dir(self.directory)
        elif not all(ca for _, ca in self.cas()):
            raise UsageError(
                f"{self.directory}: there is no CA yet", hint="run `inv gen-ca`"
            )
        with atomic_file.locked(self.directory):
            ca_actions = self._create_cas(cas, now)
            return ca_actions + self._issue_leaves(leaves, now, on_hosts)

    def ca_stems(self, *, is_new: bool = False) -> list[str]:
        """Return the stems of the CAs that should exist.

        ``is_new`` means that there is no cluster yet. The members then get a separate
        peer CA even if the user supplied a CA, so that no other certificate from that
        CA can act as a member.
        """
        if is_new and self.needs_peer_ca:
            return [CLIENT_CA, PEER_CA]
        return [stem for stem, _ in self.cas()]

    def _ca_actions(self, stems: Sequence[str], now: datetime) -> Iterator[FileAction]:
        for stem in stems:
            ca = self.load_ca(stem)
            if ca is None:
                yield FileAction(f"{stem}.pem", "make", MISSING)
                continue
            with self.pem_errors(stem):
                issuer = ca.issuer_for(LeafRequest("server", "localhost"), now)
            why = _describe_validity(issuer.not_valid_after_utc, now)
            if len(stems) == 1:
                why += ", signs for clients and peers"
            yield FileAction(f"{stem}.pem", "keep", why)
            yield from self._key_permission_actions(stem)

    def _create_cas(self, stems: Sequence[str], now: datetime) -> list[FileAction]:
        items = [*self._ca_actions(stems, now)]
        files: list[NewFile] = []
        # Write the peer CA first, because a client CA on its own would be mistaken for
        # a user-supplied CA.
        for item in reversed(items):
            stem = item.path.removesuffix(".pem")
            certificate = self.certificate(stem)
            if self.has_interrupted_write(stem):
                atomic_file.move(atomic_file.temporary_path(certificate), certificate)
            elif item.action == "make":
                name = COMMON_NAMES[stem] + self.ca_name_suffix
                ca = CA.create(name, self.settings.key, self.settings.ca_lifetime, now)
                files += self.pair(stem, ca.certificate_pem, ca.key_pem)
        return self._write(files, items)

    def _issue_leaves(
        self,
        requests: Mapping[str, LeafRequest],
        now: datetime,
        on_hosts: Collection[int],
    ) -> list[FileAction]:
        """Issue all certificates in memory before writing any of them."""
        for stem in requests:
            self.accept_signed_certificate(stem)
        leaves = self._leaves(requests, now)
        files: list[NewFile] = []
        # Include the serials of all members, since one member's directory may have been
        # deleted.
        replaced = revocation.in_use(self.directory).union(on_hosts)
        new_serials: dict[Path, list[int]] = {}
        for leaf in leaves:
            directory = self.certificate(leaf.stem).parent
            if leaf.items[0].action == "renew" and directory != self.directory:
                revocation.record_serials(directory)
            if leaf.kept:
                files += self.normalized_files(leaf.stem, leaf.kept.certificate_pem)
            elif leaf.ca:  # always true; ``update`` checks it
                pair = leaf.ca.issue(
                    leaf.request,
                    self.settings.key,
                    self.settings.leaf_lifetime,
                    now,
                    replaced,
                )
                is_application = leaf.stem.startswith(f"{CLIENTS}/")
                if is_application or (replaced and directory != self.directory):
                    serials = revocation.serials_of(pair.certificate_pem)
                    new_serials.setdefault(directory, []).extend(serials)
                files += self.pair(leaf.stem, pair.certificate_pem, pair.key_pem)
        # With their serials recorded, these certificates can be recognized as ours and
        # revoked even after their files are replaced. The records come first, because
        # a repeated run keeps the certificates that exist and records nothing.
        records = [
            revocation.serials_file(directory, serials)
            for directory, serials in new_serials.items()
        ]
        return self._write([*records, *files], _actions(leaves))

    def _write(
        self, files: Sequence[NewFile], items: list[FileAction]
    ) -> list[FileAction]:
        """Write ``files``, apply the ``tighten`` actions, and return ``items``."""
        atomic_file.write(files)
        for item in items:
            if item.action == "tighten":
                atomic_file.make_private(self.directory / item.path)
        return items

    def member_files(self, member: Member, now: datetime) -> MemberPki:
        """Return the files for the member's host, omitting any yet to be issued."""
        cas = self.cas()
        # These are the same CA if a user-supplied CA serves both roles.
        client_ca = cas[0].ca
        peer_ca = cas[-1].ca
        leaves = self._leaves(self._requests_of(member), now)
        kept = {leaf.request.role: leaf.kept for leaf in leaves}
        for_clients = extra_cas.read_all(self, extra_cas.FOR_CLIENTS)
        for_peers = extra_cas.read_all(self, extra_cas.FOR_PEERS)
        return MemberPki(
            client_ca=extra_cas.bundle(client_ca, for_clients) if client_ca else None,
            peer_ca=extra_cas.bundle(peer_ca, for_peers) if peer_ca else None,
            other_cas=to_pem([*for_clients, *for_peers]),
            names=frozenset(name for leaf in leaves for name in leaf.request.sans),
            client_issuer=to_pem([client_ca.issuer(now)]) if client_ca else None,
            peer_issuer=to_pem([peer_ca.issuer(now)]) if peer_ca else None,
            server=kept["server"],
            peer=kept["peer"],
            client=kept["client"],
            revoked=self.read(REVOKED),
            known_cas=self.all_ca_pems(),
            replaced_cas=PkiDir(self.directory / OLD).all_ca_pems(),
        )

    def peer_names(self, member: Member, now: datetime) -> frozenset[str]:
        """Return the names and addresses for the member's peer certificate."""
        stem = f"{MEMBERS}/{member.name}/peer"
        return self._leaf(stem, self._requests_of(member)[stem], now).request.sans

    def requests(self, members: Sequence[Member]) -> dict[str, LeafRequest]:
        """Return the requests for all members' and the operator's certificates."""
        member_requests = {
            stem: request
            for member in members
            for stem, request in self._requests_of(member).items()
        }
        return {**member_requests, "client": LeafRequest("client", ROOT)}

    def _requests_of(self, member: Member) -> dict[str, LeafRequest]:
        """Return the requests for a member's client port, peer port and etcdctl."""
        directory = f"{MEMBERS}/{member.name}"
        names = self.settings.names_for(member)
        has_explicit_names = not (member.names is None and self.settings.names is None)
        return {
            f"{directory}/server": LeafRequest(
                "server", member.name, names, has_explicit_names
            ),
            f"{directory}/peer": LeafRequest(
                "peer", member.name, names, has_explicit_names
            ),
            f"{directory}/client": LeafRequest("client", ROOT),
        }

    def _leaves(
        self, requests: Mapping[str, LeafRequest], now: datetime
    ) -> list[_Leaf]:
        return [self._leaf(stem, request, now) for stem, request in requests.items()]

    def _leaf(self, stem: str, request: LeafRequest, now: datetime) -> _Leaf:
        ca = self.issuer(request).ca
        pair, why = self.check(stem, request, now)
        action: Action = "renew" if pair else "make"
        if pair and ca and not why:
            action, why = _renewal_action(pair, ca, now, self._retiring_serials())
        if pair:
            request = request.with_names_of(pair.certificate_pem)
        if not pair or action != "keep":
            self._require_issuer(stem, request, why, now)
            return _Leaf(stem, request, ca, [FileAction(f"{stem}.pem", action, why)])
        if self.normalized_files(stem, pair.certificate_pem):
            why += ", rewritten in a form that etcd can read"
        items = [
            FileAction(f"{stem}.pem", action, why),
            *self._key_permission_actions(stem),
        ]
        return _Leaf(stem, request, ca, items, kept=pair)

    def issuer(self, request: LeafRequest) -> CaFiles:
        return self.cas()[-1 if request.role == "peer" else 0]

    def check(
        self, stem: str, request: LeafRequest, now: datetime
    ) -> tuple[CertPair | None, str]:
        """Return the existing pair or None, and why it is unusable or ''."""
        certificate = self.read(self.certificate(stem))
        if certificate is None:
            self.refuse_misnamed_files(stem)
            return None, MISSING
        key: bytes | None = b""
        if request.key:
            certificate = chain_of(request.key, certificate) or certificate
        else:
            certificate, key = self.read_pair(stem, certificate)
        pair = CertPair(certificate, key or b"")
        if key is None:
            return pair, "its key is missing"
        if revocation.is_revoked(self.directory, certificate):
            return pair, "it was revoked"
        ca = self.issuer(request).ca
        if ca is None:
            return pair, "the CA is new"
        return pair, ca.why_unusable(pair, request, now)

    def _key_permission_actions(self, stem: str) -> list[FileAction]:
        """Return a ``tighten`` action if other users can access the key.

        This is common after the key was copied with cp or scp.
        """
        key = self.key(stem)
        mode = key.stat().st_mode & 0o777 if local_files.exists(key) else 0
        if not mode & 0o077:
            return []
        why = f"other users can access it, so mode {mode:04o} becomes 0600"
        return [FileAction(f"{stem}-key.pem", "tighten", why)]

    def _require_issuer(
        self, stem: str, request: LeafRequest, why: str, now: datetime
    ) -> None:
        """Raise ``UsageError`` if the CA exists but cannot issue this certificate."""
        ca_stem, ca = self.issuer(request)
        if ca is None:
            return
        with self.pem_errors(ca_stem):
            ca.issuer_for(request, now)
        if ca.key_pem is not None:
            return
        certificate = self.certificate(stem)
        csr_path = self.request(stem)
        certificate_pem = self.read(certificate)
        if certificate_pem:
            with self.pem_errors(stem):
                inspect(certificate_pem)
        if local_files.exists(csr_path):
            raise UsageError(
                f"{certificate}: {why}",
                hint=f"have your CA sign {csr_path}, and save the result as that .pem",
            )
        raise UsageError(
            f"{self.key(ca_stem)}: the CA's key is missing, but {stem}.pem is needed:"
            f" {why}",
            hint=(
                "put the CA's key there; or have your CA sign requests:"
                " `inv gen-server-cert --requests`; for an application:"
                " docs/certificates.md#use-a-ca-without-its-key"
            ),
        )


def _actions(leaves: Sequence[_Leaf]) -> list[FileAction]:
    return [item for leaf in leaves for item in leaf.items]


def _renewal_action(
    pair: CertPair, ca: CA, now: datetime, retiring: Collection[int]
) -> tuple[Action, str]:
    """Decide whether to renew or keep a valid certificate, and give the reason.

    A certificate listed in ``retiring`` is always renewed. One that expires soon is
    renewed only if the CA's key is available and a new certificate would last longer.
    """
    info = inspect(pair.certificate_pem)
    if info.serial in retiring:
        return "renew", "its replacement was requested"
    why = _describe_validity(info.not_after, now)
    if (
        now >= renew_from(info)
        and ca.key_pem is not None
        and ca.issuer(now).not_valid_after_utc > info.not_after
    ):
        return "renew", f"only {why}"
    return "keep", why


def _describe_validity(end: datetime, now: datetime) -> str:
    return f"valid until {end:%Y-%m-%d}, days left: {(end - now).days}"
