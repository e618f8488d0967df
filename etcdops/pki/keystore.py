"""Makes and renews the certificates in the folder ``pki.dir``, and says why."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Literal, NamedTuple

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.config.settings import Member, PkiSection
from etcdops.errors import UsageError
from etcdops.formats.etcd.credentials import ROOT
from etcdops.pki import extra_cas, revocation
from etcdops.pki.ca import BACKDATE, CA, CertPair, LeafRequest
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
    """What to do with a certificate and its key, and why. ``path`` is relative to the
    folder.

    ``tighten`` is for a key that others can read.
    """

    path: str
    action: Action
    why: str


@dataclass(frozen=True)
class MemberPki:
    """The CAs and certificates of one member; None if one does not exist yet.

    ``client_ca`` and ``peer_ca`` may hold several CAs. The ``issuer`` is the one that
    signs.
    """

    client_ca: bytes | None
    peer_ca: bytes | None
    server: CertPair | None
    peer: CertPair | None
    client_issuer: bytes | None = None
    peer_issuer: bytes | None = None
    client: CertPair | None = None
    revoked: bytes | None = None  # the revocation list for clients
    # Not for the host: every CA in pki.dir, also unused ones; and those that `inv
    # rotate-ca` replaces now.
    known_cas: bytes = field(default=b"", compare=False)
    replaced_cas: bytes = field(default=b"", compare=False)
    # in both bundles: those that are only trusted, and issue nothing here
    other_cas: bytes = field(default=b"", compare=False)
    # that the member's certificates have, or will have
    names: frozenset[str] = field(default=frozenset(), compare=False)
    # the paths of the certificates that stay as the host has them
    newer_on_host: frozenset[str] = field(default=frozenset(), compare=False)


class _Leaf(NamedTuple):
    """A certificate that there should be, its CA, and what to do with its files."""

    stem: str
    request: LeafRequest
    ca: CA | None
    items: list[FileAction]
    kept: CertPair | None = None  # the certificate that stays, with its key


@dataclass(frozen=True)
class Keystore(PkiDir):
    """The folder ``pki.dir``, and the making of what it lacks.

    New certificates and keys are made as in ``settings``. Valid ones are kept, except
    certificates from before ``since``.
    """

    settings: PkiSection
    since: datetime | None = None
    ca_name_suffix: str = ""  # at the end of the names of new CAs

    def rotating_since(self, now: datetime) -> datetime | None:
        """When `inv rotate-certs` began to replace all certificates; None if it has
        ended.

        At the latest ``now``: the clock may have been wrong then.
        """
        since = self.since or self._recorded_rotation_start()
        return min(since, now.replace(microsecond=0)) if since else None

    def _recorded_rotation_start(self) -> datetime | None:
        text = (self.read(ROTATING) or b"").decode(errors="replace").strip()
        try:
            return datetime.fromisoformat(text).astimezone(UTC) if text else None
        except ValueError:
            raise UsageError(
                f"{self.directory / ROTATING}: does not contain a date and time",
                hint="delete this file, then repeat: `inv rotate-certs`",
            ) from None

    def for_rotation(self, now: datetime) -> Keystore:
        """A store that replaces all certificates, or those that an interrupted rotation
        has not replaced yet."""
        since = self.rotating_since(now) or now.replace(microsecond=0)
        return replace(self, since=since)

    def start_rotation(self, now: datetime) -> None:
        """Record that all certificates are being replaced.

        If this run is interrupted, the next one continues.
        """
        since = self.rotating_since(now)
        assert since is not None  # see ``for_rotation``
        text = f"{since.isoformat()}\n".encode()
        with atomic_file.locked(self.directory):
            atomic_file.write([NewFile(self.directory / ROTATING, text, 0o644)])

    def _clamp_rotation_start(self, now: datetime) -> None:
        """Move the begin of a rotation back to ``now`` if a wrong clock has put it into
        the future: what is issued now would be replaced again until then."""
        since = self._recorded_rotation_start()
        if since and since > now:
            self.start_rotation(now)

    def finish_rotation(self) -> None:
        """Record that all certificates are replaced, on the hosts, too."""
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
        """Make the ``cas`` that are missing, then the ``leaves`` that are missing or
        due. Both are named by their stems. An existing CA is never replaced.

        ``on_hosts``: the serial numbers of certificates that another copy of the folder
        may have issued. The new ones are newer than these.

        Returns what is done with each file; with ``dry_run``, what would be done.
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
        if leaves:
            self._clamp_rotation_start(now)
        with atomic_file.locked(self.directory):
            ca_actions = self._create_cas(cas, now)
            return ca_actions + self._issue_leaves(leaves, now, on_hosts)

    def ca_stems(self, *, is_new: bool = False) -> list[str]:
        """The CAs that there should be.

        ``is_new``: there is no cluster yet. Then the members get a CA of their own,
        also beside one that the user has brought, so that none of its other
        certificates can act as a member.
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
        # The CA for peers comes first: a lone CA for clients would be taken for the
        # user's own.
        for item in reversed(items):
            stem = item.path.removesuffix(".pem")
            certificate = self.certificate(stem)
            if self.has_interrupted_write(stem):
                atomic_file.temporary_path(certificate).replace(certificate)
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
        """Issue all certificates first, then write them."""
        for stem in requests:
            self.accept_signed_certificate(stem)
        leaves = self._leaves(requests, now)
        files: list[NewFile] = []
        # of all members, because the folder of one may have been deleted
        replaced = revocation.in_use(self.directory).union(on_hosts)
        reissued_dirs = set()
        for leaf in leaves:
            directory = self.certificate(leaf.stem).parent
            if leaf.items[0].action == "renew" and directory != self.directory:
                revocation.record_serials(directory)
            if leaf.kept:
                files += self.normalized_files(leaf.stem, leaf.kept.certificate_pem)
            elif leaf.ca:  # always: see ``update``
                pair = leaf.ca.issue(
                    leaf.request,
                    self.settings.key,
                    self.settings.leaf_lifetime,
                    now,
                    replaced,
                )
                if leaf.stem.startswith(f"{CLIENTS}/"):
                    # Before it exists: whenever the run is killed, it can be revoked.
                    serials = revocation.serials_of(pair.certificate_pem)
                    revocation.record_serials(directory, serials)
                elif replaced and directory != self.directory:
                    reissued_dirs.add(directory)
                files += self.pair(leaf.stem, pair.certificate_pem, pair.key_pem)
        actions = self._write(files, _actions(leaves))
        # or they would pass for another copy's after somebody has replaced them by hand
        for directory in reissued_dirs:
            revocation.record_serials(directory)
        return actions

    def _write(
        self, files: Sequence[NewFile], items: list[FileAction]
    ) -> list[FileAction]:
        """Write ``files``, and make open keys private; returns ``items``."""
        atomic_file.write(files)
        for item in items:
            if item.action == "tighten":
                atomic_file.make_private(self.directory / item.path)
        return items

    def member_files(self, member: Member, now: datetime) -> MemberPki:
        """The files for the member's host, without those that must be made or renewed
        first."""
        cas = self.cas()
        # the same one if the user's own CA signs for both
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
        """The names and addresses in the certificate that the member will have for the
        other members."""
        stem = f"{MEMBERS}/{member.name}/peer"
        return self._leaf(stem, self._requests_of(member)[stem], now).request.sans

    def requests(self, members: Sequence[Member]) -> dict[str, LeafRequest]:
        """The certificates of all members, and that of the operator."""
        member_requests = {
            stem: request
            for member in members
            for stem, request in self._requests_of(member).items()
        }
        return {**member_requests, "client": LeafRequest("client", ROOT)}

    def _requests_of(self, member: Member) -> dict[str, LeafRequest]:
        """The certificates of one member: for its client port, its peer port, and
        etcdctl on its host."""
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
            action, why = _renewal_action(pair, ca, now, self.rotating_since(now))
        if pair:
            request = request.with_names_of(pair.certificate_pem)
        if not pair or action != "keep":
            self._require_issuer(stem, request, why, now)
            return _Leaf(stem, request, ca, [FileAction(f"{stem}.pem", action, why)])
        if self.normalized_files(stem, pair.certificate_pem):
            why += ", written again in a form that etcd reads"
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
        """The existing certificate with its key, and why it cannot be used."""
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
        """The key if others can read it, as after cp or scp."""
        key = self.key(stem)
        mode = key.stat().st_mode & 0o777 if key.exists() else 0
        if not mode & 0o077:
            return []
        why = f"others can read it: mode {mode:04o} becomes 0600"
        return [FileAction(f"{stem}-key.pem", "tighten", why)]

    def _require_issuer(
        self, stem: str, request: LeafRequest, why: str, now: datetime
    ) -> None:
        """``UsageError`` if there is a CA that cannot issue this certificate."""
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
        if csr_path.exists():
            raise UsageError(
                f"{certificate}: {why}",
                hint=f"have your CA sign {csr_path}, and put its answer there",
            )
        raise UsageError(
            f"{self.key(ca_stem)}: the CA's key is missing, but {stem}.pem is needed:"
            f" {why}",
            hint=(
                "put the CA's key there; or have your CA sign requests:"
                " `inv gen-server-cert --requests`; for an application:"
                " docs/certificates.md#a-ca-whose-key-is-elsewhere"
            ),
        )


def _actions(leaves: Sequence[_Leaf]) -> list[FileAction]:
    return [item for leaf in leaves for item in leaf.items]


def _renewal_action(
    pair: CertPair, ca: CA, now: datetime, since: datetime | None
) -> tuple[Action, str]:
    """Whether to renew a valid certificate: if it is from before ``since``, or will
    expire soon.

    It is kept if a new one would not be valid for longer, or cannot be issued because
    the CA's key is not here.
    """
    info = inspect(pair.certificate_pem)
    if since and info.not_before < since - BACKDATE:
        return "renew", f"from before the rotation of {since:%Y-%m-%d %H:%M} UTC"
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
