"""Checks a project directory against what the hosts were last seen to enforce.

Backups and records both note that, so it is known even if the directory that changed
the hosts never reached the store.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.pki.extra_cas import FOR_CLIENTS, FOR_PEERS, fingerprint, read_all
from etcdops.pki.layout import PkiDir
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import ProjectRecord
from etcdops.recovery.store.host_trust import HostTrust

# What one timeline's hosts enforced, newest first.
Observations = Sequence[HostTrust]


@dataclass(frozen=True)
class Enforced:
    """How a directory falls short of the hosts. CAs are given by their fingerprints.

    Attributes:
        revoked: Every serial number that the hosts have rejected.
        missing_cas: The hosts trusted these, and the directory does not have them.
        dropped_cas: The hosts stopped trusting these, and the directory still does.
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
    """Compare a directory's CAs with the observations, newest timeline first.

    A timeline that never had one of its CAs is from a restore without pki.dir, and
    says nothing about it.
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
