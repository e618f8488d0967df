"""Summarize pki.dir without secrets, in enough detail to detect a stale directory."""

from collections.abc import Container, Iterator
from typing import Self

from pydantic import BaseModel, ConfigDict, TypeAdapter, ValidationError

from etcdops.config.types import Name
from etcdops.output import count
from etcdops.pki import passwords, revocation
from etcdops.pki.extra_cas import FOR_CLIENTS, FOR_PEERS, fingerprints_in
from etcdops.pki.layout import APPLICATION, CLIENTS, NEXT, PkiDir
from etcdops.recovery.store.host_trust import Serial, format_serials


class PkiMetadata(BaseModel):
    """The public metadata of a pki.dir, stored as ``facts`` in every record.

    This information only accumulates while a directory is in use, so two versions can
    be compared without timestamps.

    Attributes:
        cas: The fingerprints of the CAs in use.
        former_cas: The fingerprints of the CAs that they replaced.
        revoked: The serial numbers of revoked certificates.
        passwords: How many passwords each application has had.
        applications: Application names, by certificate serial number.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    cas: tuple[str, ...] = ()
    former_cas: tuple[str, ...] = ()
    revoked: tuple[Serial, ...] = ()
    passwords: dict[Name, int] = {}
    applications: dict[Serial, Name] = {}

    @classmethod
    def of(cls, pki: PkiDir) -> Self:
        cas = fingerprints_in(pki.read("ca.pem"))
        cas |= fingerprints_in(pki.read("peer-ca.pem"))
        former = [
            pki.read(path) or b""
            for path in pki.directory.glob("*/*ca.pem")
            if path.parent.name not in (NEXT, FOR_CLIENTS, FOR_PEERS)
        ]
        counts = passwords.counts(pki.directory)
        return cls(
            cas=tuple(sorted(cas)),
            former_cas=tuple(sorted(fingerprints_in(b"\n".join(former)) - cas)),
            revoked=format_serials(revocation.read(pki.directory)),
            passwords={name: counts[name] for name in counts if _is_valid_name(name)},
            applications=dict(_applications(pki)),
        )

    def is_related_to(self, other: PkiMetadata) -> bool:
        """Return whether both share a CA, and so descend from the same directory."""
        return bool({*self.cas, *self.former_cas} & {*other.cas, *other.former_cas})

    def is_unrelated_to(self, other: PkiMetadata) -> bool:
        """Return whether both have CAs, but none in common."""
        return bool(self.cas and other.cas) and not self.is_related_to(other)

    def trusts_retired_cas_of(self, stored: PkiMetadata) -> bool:
        return bool({*self.cas} & {*stored.former_cas})

    def is_missing_cas_of(self, stored: PkiMetadata) -> bool:
        unknown = {*stored.cas} - {*self.cas, *self.former_cas}
        return bool(unknown) or self.trusts_retired_cas_of(stored)

    def missing_revocations(self, stored: PkiMetadata) -> set[int]:
        return {int(serial, 16) for serial in {*stored.revoked} - {*self.revoked}}

    def outdated_passwords(self, stored: PkiMetadata) -> list[str]:
        """Return the applications for which ``stored`` records a newer password."""
        return [
            name
            for name, number in self.passwords.items()
            if number < stored.passwords.get(name, 0)
        ]

    def missing_applications(self, stored: PkiMetadata) -> list[str]:
        """Return the unrevoked applications that only ``stored`` knows about."""
        revoked = {*self.revoked, *stored.revoked}
        own = self._applications_without(revoked)
        return sorted(stored._applications_without(revoked) - own)

    def _applications_without(self, revoked: Container[str]) -> set[str]:
        """Return the applications whose last recorded certificate is not revoked."""
        last = {name: serial for serial, name in self.applications.items()}
        return {name for name in last if last[name] not in revoked}

    def describe_outdated(self, stored: PkiMetadata, subject: str) -> str:
        """Return a clause that lists what ``subject`` is missing, or '' if nothing."""
        parts = " and ".join(self._outdated_parts(stored))
        return f"{subject} {parts}" if parts else ""

    def _outdated_parts(self, stored: PkiMetadata) -> Iterator[str]:
        """Yield a verb phrase, such as "is missing ...", for each outdated part."""
        if self.is_missing_cas_of(stored):
            yield "is missing the cluster's latest CAs"
        if serials := self.missing_revocations(stored):
            yield f"is missing the revocation of {count(len(serials), 'certificate')}"
        for name in self.outdated_passwords(stored):
            yield f"has an outdated password for {name}"

    def merged_with(self, stored: PkiMetadata) -> PkiMetadata:
        """Return the union of both, using the CAs of whichever is newer."""
        newer = stored if self.is_missing_cas_of(stored) else self
        return PkiMetadata(
            cas=newer.cas,
            former_cas=newer.former_cas,
            revoked=tuple(sorted({*self.revoked, *stored.revoked})),
            passwords={
                name: max(self.passwords.get(name, 0), stored.passwords.get(name, 0))
                for name in sorted({*self.passwords, *stored.passwords})
            },
            applications=stored.applications | self.applications,
        )


def _applications(pki: PkiDir) -> Iterator[tuple[str, str]]:
    for record in sorted(pki.directory.glob(f"{CLIENTS}/*/{APPLICATION}")):
        name = record.parent.name
        serials = revocation.serials_of(pki.read(f"{CLIENTS}/{name}/client.pem") or b"")
        for serial in format_serials(serials) if _is_valid_name(name) else ():
            yield serial, name


def _is_valid_name(directory: str) -> bool:
    """Return whether a directory name is a valid application name.

    Manual copies such as 'shop (old)' are not.
    """
    try:
        TypeAdapter(Name).validate_python(directory)
    except ValidationError:
        return False
    return True
