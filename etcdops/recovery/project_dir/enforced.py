"""Compare a project directory with the CAs and revocations last seen on the hosts.

Both backups and records include what the hosts enforced (``HostTrust``). A change is
therefore detected even if the directory that made it was never stored.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.pki.extra_cas import FOR_CLIENTS, FOR_PEERS, fingerprint, read_all
from etcdops.pki.layout import PkiDir
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import ProjectRecord
from etcdops.recovery.store.host_trust import HostTrust

# What the hosts of one timeline enforced, newest first.
Observations = Sequence[HostTrust]


@dataclass(frozen=True)
class Enforced:
    """What the hosts enforced, as it affects a project directory.

    Attributes:
        revoked: The serial numbers of all certificates that the hosts have rejected.
        missing_cas: The fingerprints of CAs that the hosts last trusted but the
            directory does not have.
        dropped_cas: The fingerprints of extra CAs that the hosts stopped trusting but
            the directory still trusts.
    """

    revoked: frozenset[str] = frozenset()
    missing_cas: frozenset[str] = frozenset()
    dropped_cas: frozenset[str] = frozenset()


def check(comparison: StoreComparison, catalog: Catalog) -> Enforced:
    directory = comparison.directory
    pki = PkiDir(directory.pki)
    extra = [*read_all(pki, FOR_CLIENTS), *read_all(pki, FOR_PEERS)]
    timelines = list(_observations(catalog, comparison.history.newest))
    return compare_trust(directory.facts, {*map(fingerprint, extra)}, timelines)


def compare_trust(
    own: PkiMetadata, extra_cas: set[str], timelines: Sequence[Observations]
) -> Enforced:
    """Compare a directory's CAs with the observations of each timeline, newest first.

    Ignore any timeline that never trusted one of the directory's CAs. It comes from a
    restore without pki.dir and is unrelated to this directory.
    """
    known = {*own.cas, *own.former_cas}
    related = [
        trust
        for timeline in timelines
        if any(known.intersection(trust.cas) for trust in timeline)
        for trust in timeline
    ]
    if not related:
        return Enforced()
    current = frozenset(related[0].cas)
    earlier = frozenset(ca for trust in related for ca in trust.cas)
    return Enforced(
        revoked=frozenset(serial for trust in related for serial in trust.revoked),
        missing_cas=current - known - extra_cas,
        dropped_cas=(earlier - current) & extra_cas,
    )


def _observations(
    catalog: Catalog, record: ProjectRecord | None
) -> Iterator[Observations]:
    for timeline in catalog.followed:
        observed = []
        for backup in reversed(timeline.bases):
            if record and record.trust and record.trust_after == backup.name:
                observed.append(record.trust)
            if backup.trust:
                observed.append(backup.trust)
        yield observed
