"""The catalog: all that the store and the hosts have of this cluster, by timeline."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple

from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import cluster_ids_of
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.member_wal import FOREVER, TIMES, WALS
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_history import TimelineHistory, history_of
from etcdops.recovery.plan.timeline_record import OVERLAP, TimelineRecord
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.archive.file_names import ArchiveFile, is_stopped
from etcdops.recovery.store.key_check import KeyCheck
from etcdops.recovery.store.manifest import FILE_NAME, Manifest, by_age, is_future_dated
from etcdops.recovery.store.revision_times import RevisionTime


@dataclass(frozen=True)
class Listing:
    """What the store ``where`` has, of any cluster."""

    where: str = ""
    backups: Sequence[Manifest] = ()
    archive: Sequence[ArchiveFile] = ()
    records: Sequence[TimelineRecord] = ()  # of the clusters with our name
    unreadable: Sequence[str] = ()  # such as 'NAME.json: is not a manifest'; likewise
    archived: Mapping[str, str] = field(default_factory=dict)  # as ``Store.archived``
    keys: KeyCheck = field(default_factory=KeyCheck)
    missing_backup_reason: str = (
        ""  # the last backup of the control machine, if the store lacks it
    )
    is_missing: bool = False  # its folder does not exist, and may not be mounted
    unsent: Sequence[TimelineRecord] = ()  # they wait on the control machine
    # why one of the ``unreadable`` backups may be whole: we may not read it
    denial: OpsError | None = None

    def with_records(self, unsent: Iterable[TimelineRecord]) -> Listing:
        names = {record.name for record in self.records}
        return replace(
            self, unsent=[record for record in unsent if record.name not in names]
        )

    @property
    def unreadable_backups(self) -> list[RevisionTime]:
        """What the names of the ``unreadable`` backups tell."""
        known = []
        for name in filter(None, map(FILE_NAME.search, self.unreadable)):
            with suppress(ValueError):  # somebody else's file, with a date that is none
                taken = datetime.fromisoformat(name["taken"])
                known.append(RevisionTime(taken, int(name["revision"])))
        return known


class Period(NamedTuple):
    """The time in which a timeline was the chosen one."""

    timeline: Timeline
    begin: datetime
    end: datetime


@dataclass(frozen=True)
class Catalog:
    cluster: str
    listing: Listing
    history: TimelineHistory
    timelines: Mapping[str, Timeline]  # by id
    # For `latest`: ``history.chosen`` without the records that other folders lack
    chosen_in_store: Sequence[str] = ()
    from_future: Collection[str] = ()  # names of backups that are dated in the future
    unresponsive: Sequence[str] = ()  # the hosts that were asked, and did not answer

    def timeline(self, id_: str) -> Timeline:
        return self.timelines.get(id_) or Timeline(id_)

    @cached_property
    def own_backups(self) -> list[Manifest]:
        """The backups and rescues of this cluster in the store, the newest first."""
        own = [
            backup
            for backup in self.listing.backups
            if backup.cluster == self.cluster and backup.cluster_id in self.timelines
        ]
        return sorted(own, key=by_age, reverse=True)

    @cached_property
    def own_files(self) -> dict[str, Manifest | ArchiveFile]:
        """The ``own_backups`` and the segments of all timelines, by name."""
        files: list[Manifest | ArchiveFile] = [*self.own_backups]
        for timeline in self.timelines.values():
            files += timeline.archive
        return {file.name: file for file in files}

    @cached_property
    def periods(self) -> list[Period]:
        """The oldest first. A timeline that is chosen again also gets the time in
        between, if its WAL has that."""
        periods: list[Period] = []
        for timeline, begin, end in self._chosen_periods:
            own = [n for n, period in enumerate(periods) if period.timeline is timeline]
            if own and timeline.has_wal_between(periods[own[-1]].end, begin):
                periods[own[-1] :] = [periods[own[-1]]._replace(end=end)]
            else:
                periods.append(Period(timeline, begin, end))
        return periods

    @cached_property
    def _chosen_periods(self) -> list[Period]:
        """The oldest first. A timeline has no files from after it was replaced."""
        starts = self._switch_times()
        spans = [
            (id_, begin, end)
            for (id_, begin), (_, end) in pairwise([*starts, ("", FOREVER)])
        ]
        replaced = {id_: end for id_, _, end in spans}
        replaced |= dict.fromkeys(self.history.chosen, FOREVER)
        timelines = {id_: self.timeline(id_).until(replaced[id_]) for id_ in replaced}
        return [Period(timelines[id_], begin, end) for id_, begin, end in spans]

    @property
    def followed(self) -> list[Timeline]:
        """The timelines that have ever been the chosen one, the newest first."""
        newest_first = (period.timeline for period in reversed(self._chosen_periods))
        return list({timeline.id: timeline for timeline in newest_first}.values())

    @property
    def unchosen_running(self) -> list[Timeline]:
        """The timelines that run on the hosts instead of the chosen one."""
        running = [timeline for timeline in self.timelines.values() if timeline.running]
        return (
            []
            if any(self.history.accepts(timeline.id) for timeline in running)
            else running
        )

    def addresses_of(self, id_: str) -> set[str]:
        """Those of its members: in its last backup, or else in its record."""
        if bases := self.timeline(id_).bases:
            return bases[-1].addresses
        own = (record for record in self.history.records if record.cluster_id == id_)
        return {address for record in own for address in record.addresses}

    def chosen_elsewhere(self, here: Collection[str]) -> dict[str, str]:
        """The chosen timelines that have none of the addresses ``here``, each with its
        own in words."""
        addresses = {id_: self.addresses_of(id_) for id_ in self.history.chosen}
        return {
            id_: ", ".join(sorted(own))
            for id_, own in addresses.items()
            if own and here and own.isdisjoint(here)
        }

    def _switch_times(self) -> list[tuple[str, datetime]]:
        """Which timeline became the chosen one when.

        The hosts decide that for the time of which the store knows nothing.
        """
        switches = self.history.switches if self.history.has_data else []
        recorded = {record.cluster_id for record in switches}
        starts = [
            (timeline.id, timeline.began)
            for timeline in sorted(self.timelines.values(), key=_by_recency)
            if timeline.id not in recorded
            and (not switches or timeline.ended <= switches[-1].began)
            and (not switches or timeline.began <= switches[0].began)
        ]
        for record in switches:
            id_ = record.cluster_id
            is_first = id_ not in dict(starts)
            first_known = self.timeline(id_).began if is_first else FOREVER
            if starts and record.cause == "backup":  # both may have run side by side
                replaced = self.timeline(starts[-1][0]).until(record.began)
                first_known = max(first_known, replaced.last_stored + OVERLAP)
            starts.append((id_, min(record.began, first_known)))
        return starts


def _by_recency(timeline: Timeline) -> tuple[datetime, int, int]:
    """A host that has missed a restore is still on the old timeline."""
    members = len(timeline.running) or sum(not wal.aside for _, wal in timeline.wals)
    return timeline.ended, timeline.revision if timeline.running else 0, members


def catalog_of(
    listing: Listing, config: Config, now: datetime, ids: Collection[str] = ()
) -> Catalog:
    """The catalog of the store alone. ``ids``: of this cluster, as far as known."""
    name = config.cluster.name
    backups = [backup for backup in listing.backups if backup.cluster == name]
    stored = _by_timeline(backups, listing.archive)
    records = [*listing.records, *listing.unsent]
    recorded = {record.cluster_id for record in records}
    named = {
        id_: item for id_, item in stored.items() if item.backups or id_ in recorded
    }
    identifiers = {*config.peer_hosts, *filter(None, ids)}
    unreadable = [item.time for item in listing.unreadable_backups if item.revision > 1]
    history = history_of(records, named, identifiers, unreadable)
    in_store = history_of(listing.records, named, identifiers, unreadable)
    own = sorted(named.keys() & {record.cluster_id for record in history.records})
    timelines = {id_: _resolve_rollback(named[id_]) for id_ in own}
    from_future = {backup.name for backup in backups if is_future_dated(backup, now)}
    return Catalog(name, listing, history, timelines, in_store.chosen, from_future)


def _by_timeline(
    backups: Iterable[Manifest], archive: Iterable[ArchiveFile]
) -> dict[str, Timeline]:
    backups_by_id = defaultdict(list)
    archive_by_id = defaultdict(list)
    for backup in sorted(backups, key=by_age):
        backups_by_id[backup.cluster_id].append(backup)
    for file in sorted(archive):
        archive_by_id[file.cluster_id].append(file)
    ids = sorted({*backups_by_id, *archive_by_id})
    return {id_: Timeline(id_, backups_by_id[id_], archive_by_id[id_]) for id_ in ids}


def with_hosts(
    catalog: Catalog,
    views: Mapping[str, View],
    on_hosts: Iterable[Manifest],
    loss: HighWaterMark | None,
    now: datetime,
) -> Catalog:
    """The catalog with the members, their WAL, and the backups ``on_hosts``.

    The ``views`` have the answers to ``WALS``, and perhaps to ``TIMES``. ``loss``: what
    the cluster had reached before old data came back. Those writes are left out.
    """
    backups = {
        backup.name: backup
        for backup in (*on_hosts, *catalog.own_backups)
        if backup.cluster == catalog.cluster
    }
    stored = _by_timeline(backups.values(), catalog.listing.archive)
    wals = [(host, wal) for host, view in views.items() for wal in WALS.of(view)]
    running = cluster_ids_of(views)
    # Data that was set aside may be of another cluster, whose member the host was.
    ids = {
        *running.values(),
        *(record.cluster_id for record in catalog.history.records),
        *(backup.cluster_id for backup in backups.values()),
        *(wal.cluster_id for _, wal in wals if not wal.aside),
    }
    timelines = {}
    for id_ in sorted(ids):
        timeline = replace(
            stored.get(id_) or Timeline(id_),
            wals=[(host, wal) for host, wal in wals if wal.cluster_id == id_],
            running={host: views[host] for host in running if running[host] == id_},
        )
        timeline = _resolve_rollback(timeline)
        if loss and id_ == f"{loss.cluster_id:x}":
            timeline = _without_lost_writes(timeline, loss)
        if timeline.running or timeline.backups or timeline.wals:
            times = _member_times(timeline, views, now)
            timelines[id_] = replace(timeline, member_times=times)
    return replace(catalog, timelines=timelines)


def _resolve_rollback(timeline: Timeline) -> Timeline:
    """After a VM snapshot rollback, the archive has other writes under the same
    numbers than the hosts and later backups. What the hosts have counts until it is
    replaced."""
    end = timeline.archive_end
    if not end:
        return timeline
    # A later backup shows it even if no archiver has run since then.
    has_rolled_back = any(
        timeline.shows_rollback(end, base, OVERLAP) for base in timeline.bases
    )
    if not (is_stopped(timeline.archive) or has_rolled_back):
        return timeline
    if timeline.running or not all(wal.aside for _, wal in timeline.wals):
        return replace(timeline, archive=[])
    before = [backup for backup in timeline.backups if backup.taken <= end.time]
    return replace(timeline, backups=before, wals=[])


def _without_lost_writes(timeline: Timeline, loss: HighWaterMark) -> Timeline:
    since = loss.behind_since or FOREVER
    serving = {host for host, view in timeline.running.items() if view.has_quorum}
    return replace(
        timeline,
        rolled_back=since,
        backups=[
            backup
            for backup in timeline.backups
            if not loss.covers_lost_writes(backup.taken, backup.revision)
        ],
        archive=[file for file in timeline.archive if file.end.time >= since],
        wals=[
            (host, wal)
            for host, wal in timeline.wals
            if wal.written >= since or (host in serving and not wal.aside)
        ],
    )


def _member_times(
    timeline: Timeline, views: Mapping[str, View], now: datetime
) -> list[RevisionTime]:
    if is_stopped(timeline.archive):
        return []
    known = revision_times.from_member_records(
        text
        for view in views.values()
        if TIMES in view.probed
        for id_, text in TIMES.of(view)
        if id_ == timeline.id
    )
    if not timeline.running:
        return known
    known = [record for record in known if record.revision <= timeline.revision]
    return [*known, RevisionTime(now, timeline.revision)]
