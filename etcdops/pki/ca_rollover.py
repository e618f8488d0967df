"""Replace the CAs in ``pki.dir`` without interrupting trust between members.

A rotation has three stages:

    trust     Every member trusts both the old and the new CAs, in ca.pem and
              peer-ca.pem. The old CAs still issue.
    leaves    The new CAs reissue every certificate.
    retire    Every member stops trusting the old CAs.

The current stage is derived from the contents of these directories:

    next/                        The new CAs. A key moves out when its CA starts to
                                 issue, and a certificate when only it is trusted.
    old/                         Unmodified copies of the old CAs.
    retired-20261128T151200Z/    old/, renamed when the rotation is complete.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Literal

from cryptography import x509

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.pki.ca import CA
from etcdops.pki.keystore import COMMON_NAMES, FileAction, Keystore
from etcdops.pki.layout import CLIENT_CA, NEXT, OLD, PEER_CA, PkiDir
from etcdops.pki.pem_file import normalize_pem
from etcdops.pki.read_certificate import PARSE_ERRORS, read_certificate, to_pem

RolloverStage = Literal["", "trust", "leaves", "retire"]
STAGES: tuple[RolloverStage, ...] = ("trust", "leaves", "retire")
# The peer CA comes first, because a client CA on its own would be mistaken for a
# user-supplied CA.
CA_STEMS = (PEER_CA, CLIENT_CA)


def current_stage(directory: Path) -> RolloverStage:
    """Return the stage of the rotation in ``directory``, or '' if there is none."""
    if local_files.glob(directory / NEXT, "*ca-key.pem"):
        return "trust"
    if local_files.glob(directory / NEXT, "*ca.pem"):
        return "leaves"
    return "retire" if local_files.glob(directory / OLD, "*ca.pem") else ""


class CaRollover:
    """The file operations of a CA rotation. Each is safe to interrupt and repeat."""

    def __init__(self, keystore: Keystore) -> None:
        self.directory = keystore.directory
        self._files = keystore
        self._next = Keystore(self.directory / NEXT, keystore.settings)
        self._old = PkiDir(self.directory / OLD)

    @property
    def stage(self) -> RolloverStage:
        return current_stage(self.directory)

    def old_ca_expired(self, now: datetime) -> bool:
        """Return whether an old CA has expired, invalidating its certificates."""
        # The client CA is copied last, so its presence means that old/ is complete.
        is_copied = local_files.exists(self._old.certificate(CLIENT_CA))
        directory = self._old if is_copied else self._files
        for _, ca in directory.cas():
            if ca and all(issuer.not_valid_after_utc <= now for issuer in ca.issuers):
                return True
        return False

    def add_new_cas(self, now: datetime, given: CA | None = None) -> list[FileAction]:
        """Create the new CAs and add them to ca.pem and peer-ca.pem.

        ``given``, if any, becomes the new client CA. The peer CA is always generated.
        """
        ca_name_suffix = f" {now:%Y-%m-%d}"  # to tell old and new CAs apart
        # Give a manually created pki.dir its .gitignore, which also covers next/.
        atomic_file.create_secret_dir(self.directory)
        if given:
            atomic_file.create_secret_dir(self._next.directory)
            atomic_file.write(
                self._next.pair(CLIENT_CA, given.certificate_pem, given.key_pem)
            )
        stems = self._next.ca_stems(is_new=True)
        actions = replace(self._next, ca_name_suffix=ca_name_suffix).update(
            now, cas=stems
        )
        with atomic_file.locked(self.directory):
            for stem in CA_STEMS:
                self._copy_old_ca(stem)
            for stem in CA_STEMS:
                if local_files.exists(self._next.key(stem)):
                    self._write_both_cas(stem)
        return [
            FileAction(f"{NEXT}/{item.path}", item.action, item.why)
            for item in actions
            if item.action != "keep"
        ]

    def _copy_old_ca(self, stem: str) -> None:
        """Copy the old CA to old/.

        The certificate is written last, so its presence marks the copy as complete.
        """
        if local_files.exists(self._old.certificate(stem)):
            return
        source = (
            stem if local_files.exists(self._files.certificate(stem)) else CLIENT_CA
        )
        certificate = self._files.certificate(source).read_bytes()
        key = self._files.read(self._files.key(source))
        atomic_file.write(self._old.pair(stem, certificate, key))

    def _write_both_cas(self, stem: str) -> None:
        """Write the old and the new CA to the same certificate file.

        The old CA comes first, because the first one is the issuer if there is no key.
        """
        old = normalize_pem(self._old.certificate(stem).read_bytes())
        new = self._next.certificate(stem).read_bytes()
        both = old.rstrip() + b"\n" + new
        files = [NewFile(self._files.certificate(stem), both, 0o644)]
        key = self._old.read(self._old.key(stem))
        # If a single user-supplied CA served both roles, the peer CA has no key file
        # yet.
        if key is not None and not local_files.exists(self._files.key(stem)):
            files.append(NewFile(self._files.key(stem), key, 0o600))
        atomic_file.write(files)

    def issue_with_new_cas(self) -> None:
        """Switch to the new CAs' keys, after which every leaf must be reissued."""
        for stem in CA_STEMS:
            self._move(self._next.key(stem), self._files.key(stem))

    def trust_only_new_cas(self) -> None:
        for stem in CA_STEMS:
            self._move(self._next.certificate(stem), self._files.certificate(stem))
        with contextlib.suppress(OSError):  # a killed run may have left files in it
            self._next.directory.rmdir()
            atomic_file.sync(self._next.directory.parent)

    def retire_old_cas(self, now: datetime) -> Path:
        """Rename old/ and return its new path.

        Call this only when no member trusts the old CAs.
        """
        retired = self.directory / f"retired-{now:%Y%m%dT%H%M%SZ}"
        self._move(self._old.directory, retired)
        return retired

    def _move(self, path: Path, to: Path) -> None:
        if local_files.exists(path):
            with atomic_file.locked(self.directory):
                atomic_file.move(path, to)

    def new_issuer(self, now: datetime) -> x509.Certificate:
        """Return the new client CA's certificate, in any stage."""
        ca = self._next.load_ca(CLIENT_CA) or self._files.load_ca(CLIENT_CA)
        assert ca  # created in the first stage
        return ca.issuer(now)

    @property
    def new_cas(self) -> dict[str, CA]:
        """The new CAs, as long as they are in next/."""
        return {stem: ca for stem, ca in self._next.cas() if ca}

    @property
    def old_cas(self) -> dict[str, CA]:
        """The old CAs whose keys are available."""
        return {stem: ca for stem, ca in self._old.cas() if ca and ca.key_pem}


def is_generated_ca(ca: x509.Certificate) -> bool:
    """Return whether the name marks this client CA as one that etcdops generated."""
    return ca.subject.rfc4514_string().startswith(f"CN={COMMON_NAMES[CLIENT_CA]}")


def cas_created_after(issuers: Sequence[bytes], bundle: bytes) -> bytes:
    """Return the CAs in ``bundle`` that a rotation created after all ``issuers``.

    CAs from any other source are the user's responsibility and are ignored.
    """
    try:
        last = max(read_certificate(issuer).not_valid_before_utc for issuer in issuers)
        cas = x509.load_pem_x509_certificates(bundle)
    except PARSE_ERRORS:
        return b""
    # The trailing space precedes the date that ``add_new_cas`` appends to the name.
    names = tuple(f"CN={name} " for name in COMMON_NAMES.values())
    return to_pem(
        ca
        for ca in cas
        if ca.not_valid_before_utc > last
        and ca.subject.rfc4514_string().startswith(names)
    )
