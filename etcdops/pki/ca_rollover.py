"""Replaces the CAs in ``pki.dir`` by new ones, in three stages. The files show which
stage has been reached.

    trust                        every member learns to trust both CAs, in ca.pem and
                                 peer-ca.pem; the old ones still issue
    leaves                       the new CAs issue all certificates again
    retire                       every member stops trusting the old CAs

    next/                        the new CAs: each key until it issues, each certificate
                                 until it is trusted alone
    old/                         the old CAs, unchanged
    retired-20261128T151200Z/    the name of old/ when all is done
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Literal

from cryptography import x509

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.pki.ca import CA
from etcdops.pki.keystore import COMMON_NAMES, FileAction, Keystore
from etcdops.pki.layout import CLIENT_CA, NEXT, OLD, PEER_CA, PkiDir
from etcdops.pki.pem_file import normalize_pem
from etcdops.pki.read_certificate import PARSE_ERRORS, read_certificate, to_pem

RolloverStage = Literal["", "trust", "leaves", "retire"]
STAGES: tuple[RolloverStage, ...] = ("trust", "leaves", "retire")
# in this order: a lone CA for clients would be taken for the user's own
CA_STEMS = (PEER_CA, CLIENT_CA)


def current_stage(directory: Path) -> RolloverStage:
    """The stage of the rotation in ``directory``, '' if none is under way."""
    if any((directory / NEXT).glob("*ca-key.pem")):
        return "trust"
    if any((directory / NEXT).glob("*ca.pem")):
        return "leaves"
    return "retire" if any((directory / OLD).glob("*ca.pem")) else ""


class CaRollover:
    """The steps of a rotation. Each can be interrupted anywhere and repeated."""

    def __init__(self, keystore: Keystore) -> None:
        self.directory = keystore.directory
        self._files = keystore
        self._next = Keystore(self.directory / NEXT, keystore.settings)
        self._old = PkiDir(self.directory / OLD)

    @property
    def stage(self) -> RolloverStage:
        return current_stage(self.directory)

    def old_ca_expired(self, now: datetime) -> bool:
        """Whether an old CA has expired, so that no certificate from it is accepted any
        more."""
        # the one for clients is copied last
        is_copied = self._old.certificate(CLIENT_CA).exists()
        directory = self._old if is_copied else self._files
        for _, ca in directory.cas():
            if ca and all(issuer.not_valid_after_utc <= now for issuer in ca.issuers):
                return True
        return False

    def add_new_cas(self, now: datetime, given: CA | None = None) -> list[FileAction]:
        """Make the new CAs, and put old and new ones into ca.pem and peer-ca.pem.

        ``given`` becomes the CA for clients; that for members is always made here.
        """
        ca_name_suffix = f" {now:%Y-%m-%d}"  # tells users which CA is which
        # one made by hand gets its .gitignore, so that next/ needs none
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
                if self._next.key(stem).exists():
                    self._write_both_cas(stem)
        return [
            FileAction(f"{NEXT}/{item.path}", item.action, item.why)
            for item in actions
            if item.action != "keep"
        ]

    def _copy_old_ca(self, stem: str) -> None:
        """Copy the old CA to old/.

        The certificate comes last, and shows that the copy is complete.
        """
        if self._old.certificate(stem).exists():
            return
        source = stem if self._files.certificate(stem).exists() else CLIENT_CA
        certificate = self._files.certificate(source).read_bytes()
        key = self._files.read(self._files.key(source))
        atomic_file.write(self._old.pair(stem, certificate, key))

    def _write_both_cas(self, stem: str) -> None:
        """Put both CAs into one file.

        The old one comes first, because without a key the first is the issuer.
        """
        old = normalize_pem(self._old.certificate(stem).read_bytes())
        new = self._next.certificate(stem).read_bytes()
        both = old.rstrip() + b"\n" + new
        files = [NewFile(self._files.certificate(stem), both, 0o644)]
        key = self._old.read(self._old.key(stem))
        # the user's own CA signed for both roles
        if key is not None and not self._files.key(stem).exists():
            files.append(NewFile(self._files.key(stem), key, 0o600))
        atomic_file.write(files)

    def issue_with_new_cas(self) -> None:
        """From here on the new CAs issue, and all certificates of the old ones must be
        replaced."""
        for stem in CA_STEMS:
            self._move(self._next.key(stem), self._files.key(stem))

    def trust_only_new_cas(self) -> None:
        for stem in CA_STEMS:
            self._move(self._next.certificate(stem), self._files.certificate(stem))
        with contextlib.suppress(OSError):  # files of a killed run may be left in it
            self._next.directory.rmdir()

    def retire_old_cas(self, now: datetime) -> Path:
        """Rename old/ when no member trusts the old CAs any more; returns the new
        path."""
        retired = self.directory / f"retired-{now:%Y%m%dT%H%M%SZ}"
        self._move(self._old.directory, retired)
        return retired

    def _move(self, path: Path, to: Path) -> None:
        if path.exists():
            with atomic_file.locked(self.directory):
                atomic_file.move(path, to)

    def new_issuer(self, now: datetime) -> x509.Certificate:
        """The new CA for clients, in any stage."""
        ca = self._next.load_ca(CLIENT_CA) or self._files.load_ca(CLIENT_CA)
        assert ca  # the first stage has made it
        return ca.issuer(now)

    @property
    def new_cas(self) -> dict[str, CA]:
        """The new CAs, until they issue."""
        return {stem: ca for stem, ca in self._next.cas() if ca}

    @property
    def old_cas(self) -> dict[str, CA]:
        """The old CAs, without those whose key is elsewhere."""
        return {stem: ca for stem, ca in self._old.cas() if ca and ca.key_pem}


def is_generated_ca(ca: x509.Certificate) -> bool:
    """Whether gen-ca or rotate-ca has made this CA for clients."""
    return ca.subject.rfc4514_string().startswith(f"CN={COMMON_NAMES[CLIENT_CA]}")


def cas_created_after(issuers: Sequence[bytes], bundle: bytes) -> bytes:
    """The CAs in ``bundle`` that a rotation has made after all ``issuers``.

    Others are the user's own business.
    """
    try:
        last = max(read_certificate(issuer).not_valid_before_utc for issuer in issuers)
        cas = x509.load_pem_x509_certificates(bundle)
    except PARSE_ERRORS:
        return b""
    # a date follows: see ``add_new_cas``
    names = tuple(f"CN={name} " for name in COMMON_NAMES.values())
    return to_pem(
        ca
        for ca in cas
        if ca.not_valid_before_utc > last
        and ca.subject.rfc4514_string().startswith(names)
    )
