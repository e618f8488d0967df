"""The files in the folder ``pki.dir``.

    ca.pem, ca-key.pem             the CA for clients, named as cfssl names it
    peer-ca.pem, peer-ca-key.pem   the CA for peers, so that no client certificate can
                                   act as a peer
    trusted/, trusted-peers/       further CAs: see extra_cas.py
    members/NAME/                  server.pem, peer.pem, client.pem, and their keys
    clients/NAME/                  an application: see clients/certificate.py
    client.pem, client-key.pem     the certificate of the user of this machine
    revoked.crl                    the revocation list, in DER, once an application or
                                   a member was shut out
    revoked/                       their folders, since then
    rotating                       exists while `inv rotate-certs` replaces all
                                   certificates: when it began

If there is a ca.pem and no peer-ca.pem, it is the user's own CA, and signs for clients
and peers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki.ca import CA
from etcdops.pki.pem_file import format_hint, has_certificate, normalize_pem
from etcdops.pki.read_certificate import PemError, chain_of, load_key

CLIENT_CA = "ca"
PEER_CA = "peer-ca"
# where `inv rotate-ca` keeps the new CAs and the old ones: see ca_rollover
NEXT = "next"
OLD = "old"
ROTATING = "rotating"
REVOKED = "revoked.crl"
MEMBERS = "members"
CLIENTS = "clients"
APPLICATION = "application.json"  # in the folder of each
# Also notes of users, which may show a certificate
KNOWN_FILE_NAMES = re.compile(
    r"\..*|((peer-)?ca|server|peer|client)(-requested)?(-key)?\.pem|(?i:readme.*|.*\.md)"
)


def _may_be_misnamed(path: Path, stem: str) -> bool:
    """Whether somebody may have called the certificate ``stem`` so."""
    if KNOWN_FILE_NAMES.fullmatch(path.name) or not path.is_file():
        return False
    if stem == CLIENT_CA:
        return "peer" not in path.name.lower()
    return Path(stem).name.removesuffix("-ca") in path.name.lower()


class CaFiles(NamedTuple):
    """A CA and the name of its files; ``ca`` is None if it does not exist yet."""

    stem: str
    ca: CA | None


@dataclass(frozen=True)
class PkiDir:
    """The two files of a certificate are named by a ``stem``, such as ``ca`` or
    ``members/etcd01/peer``."""

    directory: Path

    def certificate(self, stem: str) -> Path:
        return self.directory / f"{stem}.pem"

    def key(self, stem: str) -> Path:
        return self.directory / f"{stem}-key.pem"

    def read(self, name: str | Path) -> bytes | None:
        """The content of a file in the folder; None if there is none."""
        path = self.directory / name
        try:
            return path.read_bytes()
        except FileNotFoundError:
            for link in (path, *path.parents):  # a new file would take its place
                if link.is_symlink() and not link.exists():
                    raise UsageError(
                        f"{link}: is a link to {link.readlink()}, which does not exist",
                        hint="mount or restore what it links to, or delete the link",
                    ) from None
            return None
        except OSError as error:
            culprit = path.parent if isinstance(error, NotADirectoryError) else path
            raise UsageError(
                f"{culprit}: {error.strerror}",
                hint="correct that, or set pki.dir in config.yaml to another folder",
            ) from None

    def request(self, stem: str) -> Path:
        """The signing request for a CA whose key is elsewhere."""
        return self.directory / f"{stem}.csr"

    def requested_key(self, stem: str) -> Path:
        """The key of that request, until the answer comes."""
        return self.directory / f"{stem}-requested-key.pem"

    def accept_signed_certificate(self, stem: str) -> None:
        """Put the key of a request beside the certificate that has answered it."""
        certificate = self.read(self.certificate(stem))
        requested = self.requested_key(stem)
        if (
            certificate
            and requested.exists()
            and self.read_pair(stem, certificate)[1] == self.read(requested)
        ):
            atomic_file.move(requested, self.key(stem))
            atomic_file.remove(self.request(stem))

    def read_pair(
        self, stem: str, certificate_pem: bytes
    ) -> tuple[bytes, bytes | None]:
        """A certificate as etcd reads it, and its key: that of the request if the
        certificate is the answer."""
        key = None
        for path in (self.requested_key(stem), self.key(stem)):
            key = self.read(path)
            with suppress(PemError):
                if key is not None and (
                    chain := chain_of(load_key(key).public_key(), certificate_pem)
                ):
                    return chain, key
        return certificate_pem, key

    def cas(self) -> list[CaFiles]:
        """The CAs that there should be: the user's own one, else one for clients and
        one for peers."""
        peers = self.read(self.certificate(PEER_CA)) or self.read(self.key(PEER_CA))
        if peers or not self.read(self.certificate(CLIENT_CA)):
            stems = [CLIENT_CA, PEER_CA]
        else:
            stems = [CLIENT_CA]
            if not self._members_have_certificates:
                self.refuse_misnamed_files(PEER_CA)
        return [CaFiles(stem, self.load_ca(stem)) for stem in stems]

    def all_ca_pems(self) -> bytes:
        """All files of CAs here and one folder below, such as next/ and old/: also
        those that are not in use."""
        files = [*self.directory.glob("*ca.pem"), *self.directory.glob("*/*ca.pem")]
        pems = [self.read(path) or b"" for path in files]
        return b"\n".join(map(normalize_pem, pems))

    @property
    def needs_peer_ca(self) -> bool:
        """Whether the user has brought one CA, and it has not signed for members
        yet."""
        return len(self.cas()) == 1 and not self._members_have_certificates

    @property
    def _members_have_certificates(self) -> bool:
        return any((self.directory / MEMBERS).glob("*/*"))

    @property
    def peers_trust_client_ca(self) -> bool:
        """Whether a certificate for clients also counts between members, because one CA
        is for both."""
        cas = self.cas()
        clients = cas[0].ca
        members = cas[-1].ca
        return bool(clients and members and {*clients.bundle} & {*members.bundle})

    def load_ca(self, stem: str) -> CA | None:
        certificate = self.read(self.certificate(stem))
        key = self.read(self.key(stem))
        if certificate is not None:
            with self.pem_errors(stem):
                return CA.load(certificate, key)
        if self.has_interrupted_write(stem):
            return None
        self.refuse_misnamed_files(stem)
        if key is None:
            return None
        raise UsageError(
            f"{self.key(stem)}: its certificate {stem}.pem is missing",
            hint=(
                f"put it beside the key, or move the key out of {self.directory} and run"
                " `inv gen-ca`"
            ),
        )

    def refuse_misnamed_files(self, stem: str) -> None:
        """``UsageError`` if the certificate ``stem`` is missing, and a file beside it
        may be it.

        People's own CAs and the answers of their CAs have all kinds of names. A new one
        would be made beside them.
        """
        certificate = self.certificate(stem)
        what = "the CA" if stem in (CLIENT_CA, PEER_CA) else "the certificate"
        for path in sorted(certificate.parent.glob("*")):
            if _may_be_misnamed(path, stem) and has_certificate(self.read(path) or b""):
                raise UsageError(
                    f"{path}: {what} must be called {certificate.name}, and its key"
                    f" {self.key(stem).name}",
                    hint="rename them; or move them to another folder if they are"
                    " something else",
                )

    def has_interrupted_write(self, stem: str) -> bool:
        """Whether a run was killed after it wrote the key of a new CA and before it
        wrote the certificate."""
        certificate = self.certificate(stem)
        return (
            self.key(stem).exists()
            and not certificate.exists()
            and atomic_file.temporary_path(certificate).exists()
        )

    def pair(
        self, stem: str, certificate_pem: bytes, key_pem: bytes | None
    ) -> list[NewFile]:
        """The key comes first: if a run is killed in between, they do not match, and
        are made again."""
        # A link stays, and its file is replaced.
        certificate = NewFile(self.certificate(stem).resolve(), certificate_pem, 0o644)
        if not key_pem:
            return [certificate]
        return [NewFile(self.key(stem).resolve(), key_pem, 0o600), certificate]

    def normalized_files(self, stem: str, certificate_pem: bytes) -> list[NewFile]:
        """What to write instead of files that etcd and applications cannot read;
        ``certificate_pem`` is as they can."""
        key_pem = normalize_pem(self.read(self.key(stem)) or b"")
        return atomic_file.outdated(self.pair(stem, certificate_pem, key_pem))

    @contextmanager
    def pem_errors(self, stem: str) -> Iterator[None]:
        """Name the file in the message of a ``PemError``."""
        try:
            yield
        except PemError as error:
            path = self.key(stem) if error.part == "key" else self.certificate(stem)
            raise UsageError(
                f"{path}: {error.message}", hint=format_hint(error.hint, path)
            ) from None
