"""The layout of the ``pki.dir`` directory, and read access to its files.

    ca.pem, ca-key.pem             The client CA, named as cfssl names it.
    peer-ca.pem, peer-ca-key.pem   The peer CA. It is separate so that no client
                                   certificate can act as a peer.
    trusted/, trusted-peers/       Additional trusted CAs; see extra_cas.py.
    members/NAME/                  server.pem, peer.pem, client.pem and their keys.
    clients/NAME/                  An application's files; see tasks/clients.
    client.pem, client-key.pem     The operator's certificate and key.
    authentication.json            Whether authentication is on; see auth_record.py.
    revoked.crl                    The revocation list in DER format, created when
                                   the first application or member is revoked.
    revoked/                       The directories of revoked applications and members.
    rotating                       The start time of `inv rotate-certs`, and the serial
                                   numbers that it replaces. The file exists only until
                                   that rotation finishes.

A ca.pem without a peer-ca.pem is a user-supplied CA that signs for both clients and
peers.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki.ca import CA
from etcdops.pki.pem_file import format_hint, has_certificate, normalize_pem
from etcdops.pki.read_certificate import PemError, chain_of, load_key
from etcdops.tolerated import tolerate

CLIENT_CA = "ca"
PEER_CA = "peer-ca"
# Where `inv rotate-ca` keeps the new and the old CAs; see ca_rollover.py.
NEXT = "next"
OLD = "old"
EXPIRED = "expired"  # where the operator moves expired CAs before a restore
ROTATING = "rotating"
REVOKED = "revoked.crl"
MEMBERS = "members"
CLIENTS = "clients"
APPLICATION = "application.json"  # in each application's directory
# Files that are never treated as misnamed certificates. This includes users' notes,
# which may quote a certificate.
KNOWN_FILE_NAMES = re.compile(
    r"\..*|((peer-)?ca|server|peer|client)(-requested)?(-key)?\.pem|(?i:readme.*|.*\.md)"
)


def _may_be_misnamed(path: Path, stem: str) -> bool:
    """Return whether ``path`` could be the certificate ``stem`` under a wrong name."""
    if KNOWN_FILE_NAMES.fullmatch(path.name) or not local_files.is_file(path):
        return False
    if stem == CLIENT_CA:
        return "peer" not in path.name.lower()
    return Path(stem).name.removesuffix("-ca") in path.name.lower()


def _unreadable(path: Path, error: OSError) -> UsageError:
    return UsageError(
        f"{path}: {error.strerror}",
        hint=atomic_file.ownership_hint(path)
        or "fix that, then run the same command again",
    )


class CaFiles(NamedTuple):
    """A CA and the stem of its files; ``ca`` is None if it does not exist yet."""

    stem: str
    ca: CA | None


@dataclass(frozen=True)
class PkiDir:
    """A directory of certificates and keys.

    A certificate and its key share a ``stem``, such as ``ca`` or
    ``members/etcd01/peer``, and are stored as STEM.pem and STEM-key.pem.
    """

    directory: Path

    def certificate(self, stem: str) -> Path:
        return self.directory / f"{stem}.pem"

    def key(self, stem: str) -> Path:
        return self.directory / f"{stem}-key.pem"

    def read(self, name: str | Path) -> bytes | None:
        """Return the contents of a file in the directory, or None if it is missing."""
        path = self.directory / name
        try:
            return path.read_bytes()
        except FileNotFoundError:
            # A dangling link is an error, since a new file would take its target's
            # place.
            for link in (path, *path.parents):
                if link.is_symlink() and not local_files.exists(link):
                    raise UsageError(
                        f"{link}: is a link to {link.readlink()}, which does not exist",
                        hint="mount or restore the link's target, or delete the link",
                    ) from None
            return None
        except OSError as error:
            culprit = path.parent if isinstance(error, NotADirectoryError) else path
            raise _unreadable(culprit, error) from None

    def glob(self, directory: str | Path, pattern: str) -> list[Path]:
        """Return the matches in a subdirectory; none if it is missing."""
        try:
            return local_files.glob(self.directory / directory, pattern)
        except OSError as error:
            raise _unreadable(Path(error.filename), error) from None

    def request(self, stem: str) -> Path:
        """Return the path of the signing request for an external CA."""
        return self.directory / f"{stem}.csr"

    def requested_key(self, stem: str) -> Path:
        """Return the path of a signing request's key, used until the CA has signed."""
        return self.directory / f"{stem}-requested-key.pem"

    def accept_signed_certificate(self, stem: str) -> None:
        """Activate a signing request's key if the signed certificate has arrived."""
        certificate = self.read(self.certificate(stem))
        requested = self.requested_key(stem)
        if (
            certificate
            and local_files.exists(requested)
            and self.read_pair(stem, certificate)[1] == self.read(requested)
        ):
            atomic_file.move(requested, self.key(stem))
            atomic_file.remove(self.request(stem))

    def read_pair(
        self, stem: str, certificate_pem: bytes
    ) -> tuple[bytes, bytes | None]:
        """Return the certificate in the form that etcd reads, and its key.

        If the certificate was issued for a pending signing request, the key is that
        request's key.
        """
        key = None
        for path in (self.requested_key(stem), self.key(stem)):
            key = self.read(path)
            # An unreadable key is reported later, when the pair is checked.
            with tolerate(PemError):
                if key is not None and (
                    chain := chain_of(load_key(key).public_key(), certificate_pem)
                ):
                    return chain, key
        return certificate_pem, key

    def cas(self) -> list[CaFiles]:
        """Return the CAs that should exist.

        These are either a single user-supplied CA, or the client CA and the peer CA.
        """
        peers = self.read(self.certificate(PEER_CA)) or self.read(self.key(PEER_CA))
        if peers or not self.read(self.certificate(CLIENT_CA)):
            stems = [CLIENT_CA, PEER_CA]
        else:
            stems = [CLIENT_CA]
            if not self._members_have_certificates:
                self.refuse_misnamed_files(PEER_CA)
        return [CaFiles(stem, self.load_ca(stem)) for stem in stems]

    def all_ca_pems(self) -> bytes:
        """Return the contents of all CA files, including those not in use.

        This covers immediate subdirectories too, such as next/ and old/.
        """
        files = [*self.directory.glob("*ca.pem"), *self.directory.glob("*/*ca.pem")]
        pems = [self.read(path) or b"" for path in files]
        return b"\n".join(map(normalize_pem, pems))

    @property
    def needs_peer_ca(self) -> bool:
        """Whether there is one user-supplied CA and no member certificates yet."""
        return len(self.cas()) == 1 and not self._members_have_certificates

    @property
    def _members_have_certificates(self) -> bool:
        return any(self.glob(member, "*") for member in self.glob(MEMBERS, "*"))

    @property
    def peers_trust_client_ca(self) -> bool:
        """Whether client certificates are also valid for peers, through a shared CA."""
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
                "put the certificate next to the key, or move the key out of"
                f" {self.directory} and run `inv gen-ca`"
            ),
        )

    def refuse_misnamed_files(self, stem: str) -> None:
        """Raise ``UsageError`` if a file may be the missing certificate ``stem``.

        User-supplied CAs and externally signed certificates come with all sorts of file
        names. Without this check, a new certificate would be generated next to them.
        """
        certificate = self.certificate(stem)
        what = "the CA" if stem in (CLIENT_CA, PEER_CA) else "the certificate"
        for path in self.glob(certificate.parent, "*"):
            if _may_be_misnamed(path, stem) and has_certificate(self.read(path) or b""):
                raise UsageError(
                    f"{path}: {what} must be named {certificate.name}, and its key"
                    f" {self.key(stem).name}",
                    hint=(
                        "rename the files; or move them to another directory if they"
                        " are unrelated"
                    ),
                )

    def has_interrupted_write(self, stem: str) -> bool:
        """Return whether a killed run wrote a new CA's key but not its certificate."""
        certificate = self.certificate(stem)
        return (
            local_files.exists(self.key(stem))
            and not local_files.exists(certificate)
            and local_files.exists(atomic_file.temporary_path(certificate))
        )

    def pair(
        self, stem: str, certificate_pem: bytes, key_pem: bytes | None
    ) -> list[NewFile]:
        """Return the files to write for a certificate and its key.

        The key comes first. If a run is killed between the two writes, the next run
        finds that they do not match and generates both again.
        """
        # Resolve symbolic links, so that the target is replaced and the link is kept.
        certificate = NewFile(self.certificate(stem).resolve(), certificate_pem, 0o644)
        if not key_pem:
            return [certificate]
        return [NewFile(self.key(stem).resolve(), key_pem, 0o600), certificate]

    def normalized_files(self, stem: str, certificate_pem: bytes) -> list[NewFile]:
        """Return replacements for files in a form that etcd and clients cannot read.

        ``certificate_pem`` must already be normalized.
        """
        key_pem = normalize_pem(self.read(self.key(stem)) or b"")
        return atomic_file.outdated(self.pair(stem, certificate_pem, key_pem))

    @contextmanager
    def pem_errors(self, stem: str) -> Iterator[None]:
        """Convert a ``PemError`` into a ``UsageError`` that names the file."""
        try:
            yield
        except PemError as error:
            path = self.key(stem) if error.part == "key" else self.certificate(stem)
            raise UsageError(
                f"{path}: {error.message}", hint=format_hint(error.hint, path)
            ) from None
