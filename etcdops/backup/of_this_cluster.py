"""Finds the backups of this cluster. Several clusters in one store may have the same
name.

Backups with the same cluster id belong together. But a restore gives the cluster a new
id. So backups with two ids belong together, too, if a member had the same address, and
one id was last used before the other appeared. If instead their backups alternate, two
clusters exist at the same time, for example in two labs with the same addresses. There
is one exception: if all backups with one id lie between two of another, a restore was
undone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import combinations, pairwise
from urllib.parse import urlsplit

from etcdops.backup.manifest import Manifest, by_age
from etcdops.runs.run import Run

UNKNOWN = "and it is unknown which of them is this one"


def own_backups(
    run: Run,
    manifests: Sequence[Manifest],
    id_: str = "",
    *,
    rescues: bool = False,
    certain: bool = False,
) -> list[Manifest]:
    """The backups of this cluster, newest first; with ``rescues`` also what a restore
    saved before it replaced it.

    ``id_`` is the id of this cluster, if known. The result is empty if the backups are
    of several clusters and nothing tells which of them is meant.

    Two guesses are good enough for a restore. If all backups are of one cluster, it is
    this one, even with other addresses. And backups of a restore that was undone are
    left out. Before a deletion, ``certain`` rules out both.
    """
    same_name = of_our_name(run, manifests, rescues=rescues)
    return of_one_cluster(same_name, _our_addresses(run), id_, certain=certain)


def backups_of_others(
    run: Run, manifests: Sequence[Manifest], own: Sequence[Manifest]
) -> list[Manifest]:
    """The backups of other clusters with the name of this one."""
    own_names = {backup.name for backup in own}
    return [
        backup for backup in of_our_name(run, manifests) if backup.name not in own_names
    ]


def of_our_name(
    run: Run, manifests: Sequence[Manifest], *, rescues: bool = False
) -> list[Manifest]:
    name = run.config.cluster.name
    return [
        manifest
        for manifest in manifests
        if manifest.cluster == name and (rescues or manifest.purpose == "backup")
    ]


def has_our_address(run: Run, manifest: Manifest) -> bool:
    return not _our_addresses(run).isdisjoint(member_addresses(manifest))


def _our_addresses(run: Run) -> set[str]:
    return {member.for_peers.host for member in run.config.members}


def describe_other(manifest: Manifest) -> str:
    where = ", ".join(sorted(member_addresses(manifest)))
    return (
        "of another cluster of this name, with the id"
        f" {manifest.cluster_id or 'unknown'}, at {where or 'unknown'}"
    )


class IdPeriod:
    """The backups with one cluster id, newest first."""

    def __init__(self, manifests: Sequence[Manifest]) -> None:
        self.manifests = manifests
        self.addresses = {
            address for manifest in manifests for address in member_addresses(manifest)
        }
        self.begin = by_age(manifests[-1])
        self.end = by_age(manifests[0])

    def overlaps(self, other: IdPeriod) -> bool:
        return self.begin < other.end and other.begin < self.end

    def is_within_gap_of(self, other: IdPeriod) -> bool:
        """Whether it lies between two successive backups of the other."""
        gaps = pairwise(map(by_age, reversed(other.manifests)))
        return any(before < self.begin and self.end < after for before, after in gaps)


def of_one_cluster(
    manifests: Iterable[Manifest],
    addresses: Collection[str],
    id_: str = "",
    *,
    certain: bool = False,
) -> list[Manifest]:
    """The backups, newest first, of the cluster whose members have these ``addresses``;
    as for ``own_backups``."""
    by_id: dict[str, list[Manifest]] = {}
    for manifest in sorted(manifests, key=by_age, reverse=True):
        by_id.setdefault(manifest.cluster_id, []).append(manifest)
    # the id of the newest backup first
    periods = [IdPeriod(same_id) for same_id in by_id.values()]
    known = [
        period for period in periods if id_ and period.manifests[0].cluster_id == id_
    ]
    if known:
        periods = [period for period in periods if period.end <= known[0].begin]
    else:
        known = [period for period in periods if period.addresses & set(addresses)]
        if not certain:
            known = [
                period
                for period in known
                if not any(map(period.is_within_gap_of, known))
            ]
        if any(one.overlaps(other) for one, other in combinations(known, 2)):
            return []
    if certain and not known:
        return []
    chosen = _with_related(known or periods[:1], periods)
    if not known and len(chosen) < len(periods):
        return []
    return sorted(
        (manifest for period in chosen for manifest in period.manifests),
        key=by_age,
        reverse=True,
    )


def member_addresses(manifest: Manifest) -> set[str]:
    return {
        urlsplit(url).hostname or ""
        for member in manifest.members
        for url in member.peer_urls
    }


def _with_related(known: list[IdPeriod], periods: Iterable[IdPeriod]) -> list[IdPeriod]:
    """``known``, and one by one the ``periods`` in which the same cluster had other
    ids."""
    chosen = list(known)
    rest = [period for period in periods if period not in known]
    while related := [
        period
        for period in rest
        if any(period.addresses & other.addresses for other in chosen)
        and not any(map(period.overlaps, chosen))
    ]:
        chosen.append(related[0])
        rest.remove(related[0])
    return chosen
