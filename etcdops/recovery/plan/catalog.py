"""The catalog: this cluster's backups and WAL, grouped by timeline.

``catalog_of`` builds the catalog from a listing of the store, and ``with_hosts`` adds
the backups, WALs and running members on the hosts.
"""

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
    """The contents of a store, which may hold several clusters.

    Attributes:
        where: The location of the store, for messages.
        records: The timeline records of clusters with this cluster's name.
        unreadable: A message for each unreadable file of such clusters, by its path in
            the store.
        missing_backup_reason: Set if the control machine's last backup is missing from
            the store.
        is_missing: Whether the store's directory does not exist, perhaps because its
            disk is not mounted.
        unsent: Timeline records on the control machine that have yet to be uploaded.
        denial: A permission error, which means that an unreadable backup may be intact.
        protected: The names of the backups that must not be deleted.
    """

    where: str = ""
    backups: Sequence[Manifest] = ()
    archive: Sequence[ArchiveFile] = ()
    records: Sequence[TimelineRecord] = ()
    unreadable: Mapping[str, str] = field(default_factory=dict)
    archived: Mapping[str, str] = field(default_factory=dict)  # see ``Store.archived``
    keys: KeyCheck = field(default_factory=KeyCheck)
    missing_backup_reason: str = ""
    is_missing: bool = False
    unsent: Sequence[TimelineRecord] = ()
    denial: OpsError | None = None
    protected: Collection[str] = ()

    def with_records(self, unsent: Iterable[TimelineRecord]) -> Listing:
        names = {record.name for record in self.records}
        return replace(
            self, unsent=[record for record in unsent if record.name not in names]
        )

    @property
    def unreadable_backups(self) -> list[RevisionTime]:
        """The times and revisions in the file names of the ``unreadable`` backups."""
        known = []
        for name in filter(None, map(FILE_NAME.fullmatch, self.unreadable)):
            with suppress(ValueError):  # an unrelated file with an invalid date
                taken = datetime.fromisoformat(name["taken"])
                known.append(RevisionTime(taken, int(name["revision"])))
        return known


class Period(NamedTuple):
    """An interval during which a timeline was the chosen one."""

    timeline: Timeline
    begin: datetime
    end: datetime


@dataclass(frozen=True)
class Catalog:
    """The timelines of one cluster, and the history of which one was chosen."""

    cluster: str
    listing: Listing
    history: TimelineHistory
    timelines: Mapping[str, Timeline]  # by ID
    # Like ``history.chosen``, but ignoring unsent records, so that `latest` means the
    # same on every control machine.
    chosen_in_store: Sequence[str] = ()
    from_future: Collection[str] = ()  # names of backups dated in the future
    unresponsive: Sequence[str] = ()  # hosts that were queried but did not respond

    def timeline(self, id_: str) -> Timeline:
        return self.timelines.get(id_) or Timeline(id_)

    @cached_property
    def own_backups(self) -> list[Manifest]:
        """The cluster's stored backups, including rescue backups, newest first."""
        own = [
            backup
            for backup in self.listing.backups
            if backup.cluster == self.cluster and backup.cluster_id in self.timelines
        ]
        return sorted(own, key=by_age, reverse=True)

    @cached_property
    def disputed(self) -> dict[str, str]:
        """Why a restore avoids each disputed backup, by name and newest first."""
        return {
            backup.name: f"{backup.name} differs from the data of other members, so it"
            " is restored only by name"
            for backup in sorted(self.listing.backups, key=by_age, reverse=True)
            if backup.disputed and backup.cluster_id in self.timelines
        }

    @cached_property
    def own_files(self) -> dict[str, Manifest | ArchiveFile]:
        """``own_backups`` and the archive files of all timelines, keyed by name."""
        files: list[Manifest | ArchiveFile] = [*self.own_backups]
        for timeline in self.timelines.values():
            files += timeline.archive
        return {file.name: file for file in files}

    @cached_property
    def periods(self) -> list[Period]:
        """The periods in which each timeline was the chosen one, oldest first.

        If a timeline was chosen again and its WAL covers the time in between, its two
        periods are merged and replace those in between.
        """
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
        """The unmerged periods, omitting files stored after a timeline was replaced."""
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
        """Every timeline that has ever been the chosen one, newest first."""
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
        """Return a timeline's member addresses from its last backup or its records."""
        if bases := self.timeline(id_).bases:
            return bases[-1].addresses
        own = (record for record in self.history.records if record.cluster_id == id_)
        return {address for record in own for address in record.addresses}

    def chosen_elsewhere(self, here: Collection[str]) -> dict[str, str]:
        """Return the chosen timelines that share no address with ``here``.

        The result maps each ID to a comma-separated list of that timeline's addresses.
        """
        addresses = {id_: self.addresses_of(id_) for id_ in self.history.chosen}
        return {
            id_: ", ".join(sorted(own))
            for id_, own in addresses.items()
            if own and here and own.isdisjoint(here)
        }

    def _switch_times(self) -> list[tuple[str, datetime]]:
        """Return the ID and start time of each successive chosen timeline.

        For the time before the store's records, the order is inferred from when each
        timeline ended and how many hosts are on it.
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
    """Return a sort key that puts the most recent timeline last.

    A host that missed a restore is still on the old timeline, so break ties by revision
    and member count.
    """
    members = len(timeline.running) or sum(not wal.aside for _, wal in timeline.wals)
    return timeline.ended, timeline.revision if timeline.running else 0, members


def catalog_of(
    listing: Listing, config: Config, now: datetime, ids: Collection[str] = ()
) -> Catalog:
    """Build the catalog of the store alone. ``ids`` are this cluster's known IDs."""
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
    own_ids: Collection[str] = (),
) -> Catalog:
    """Return the catalog extended with the members, their WALs and their backups.

    Args:
        views: The members' views, which must include ``WALS`` and may include
            ``TIMES``.
        on_hosts: The backups found on the hosts.
        loss: The high-water mark from before a known rollback. Files that contain the
            writes lost in that rollback are omitted.
        own_ids: Timelines to include even if they exist only in set-aside data.
    """
    backups = {
        backup.name: backup
        for backup in (*on_hosts, *catalog.own_backups)
        if backup.cluster == catalog.cluster
    }
    stored = _by_timeline(backups.values(), catalog.listing.archive)
    wals = [(host, wal) for host, view in views.items() for wal in WALS.of(view)]
    running = cluster_ids_of(views)
    # Ignore the IDs of set-aside data, which may come from another cluster that the
    # host once belonged to.
    ids = {
        *own_ids,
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
    """Keep only one side of a timeline that a VM snapshot rollback has split.

    After a rollback, the hosts and later backups reuse the archive's entry indexes and
    revisions for different writes. Prefer the hosts' side as long as they still have it
    as their current data, and the archive's side otherwise.
    """
    end = timeline.archive_end
    if not end:
        return timeline
    # A later backup reveals the rollback even if no archiver has run since.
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
