"""Collect the changes to keys from a snapshot's history or from a WAL replay.

The WAL is used if the snapshot's history does not go back far enough.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cache
from itertools import pairwise
from typing import NamedTuple

from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.change_groups import ChangeGroups, group
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.kubernetes.deletions import Deletion, Deletions
from etcdops.formats.kubernetes.objects import selects_routine_objects
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.execution.latest import find_snapshot
from etcdops.recovery.execution.plan_replay import PlanReplay
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.recovery_target import END, AtTime, ChangesSince, PointTarget
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.replay.python_replayer import PythonReplayer
from etcdops.recovery.replay.replay import Replayer, WalReplay
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Latest, SnapshotRef
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.tasks.keys.history.lost_keys import KeyRemoval, RemovalTracker
from etcdops.tasks.keys.history.writers import (
    UNKNOWN,
    Writer,
    find_writer,
    find_writers,
    member_names,
)

# How far back to search if etcd's own history does not have a deletion. Shorter spans
# come first because they replay less WAL.
LOOKBACK_SPANS = (timedelta(hours=1), timedelta(days=1), timedelta(days=30))
NO_WRITERS_WARNING = (
    "cannot show who made the changes, because the WAL had to be replayed by etcd"
    " itself; a --since after the next backup may show the clients"
)


@dataclass(frozen=True)
class ChangeLog:
    """The changes after revision ``after``, up to and including ``revision``.

    Attributes:
        name: The snapshot or backup that the changes come from.
        stored: The same name if commands can fetch that backup from the store, or ''.
        known: The known times of revisions.
        has_writers: Whether the clients that made the changes could be determined.
        is_current: Whether the log extends to the present.
        deletions: The Kubernetes deletions, which are not part of ``groups``. They are
            not filtered by revision or prefix.
        removals: The requests that deleted keys, if the filter has ``with_removals``.
        deleted: Likewise, every deleted key, including noise and keys with a lease.
    """

    name: str
    stored: str
    after: int
    revision: int
    groups: ChangeGroups
    known: Sequence[RevisionTime]
    has_writers: bool
    is_current: bool = False
    deletions: Sequence[Deletion] = ()
    removals: Sequence[KeyRemoval] = ()
    deleted: Set[bytes] = frozenset()

    def with_removals(self, tracker: RemovalTracker | None) -> ChangeLog:
        if not tracker:
            return self
        removals = tracker.removals(self.deletions)
        return replace(self, removals=removals, deleted=tracker.deleted)

    def preceded_by(self, earlier: ChangeLog) -> ChangeLog:
        groups = ChangeGroups(
            [*earlier.groups.all, *self.groups.all],
            earlier.groups.count + self.groups.count,
            earlier.groups.joined or self.groups.joined,
        )
        return replace(
            self,
            stored="",
            after=earlier.after,
            groups=groups,
            known=[*earlier.known, *self.known],
            has_writers=earlier.has_writers or self.has_writers,
            deletions=[*earlier.deletions, *self.deletions],
            removals=[*earlier.removals, *self.removals],
            deleted=earlier.deleted | self.deleted,
        )


class KeyFilter(NamedTuple):
    """A selection of the keys under ``prefix``.

    Routine Kubernetes objects, such as leases and events, are included only if
    ``with_noise`` is set or the prefix selects them explicitly. With ``with_removals``,
    the deleted keys are collected, and it does not matter who changed what.
    """

    prefix: bytes
    with_noise: bool = False
    with_removals: bool = False

    def tracker(self, after: int) -> RemovalTracker | None:
        return RemovalTracker(self.prefix, after) if self.with_removals else None


def classify_changes(
    changes: Iterable[KeyValue],
    keys: KeyFilter,
    after: int,
    writer_of: Callable[[int], Writer] = lambda revision: UNKNOWN,
    tracker: RemovalTracker | None = None,
) -> tuple[ChangeGroups, list[Deletion]]:
    """Return the grouped ordinary changes, and separately the Kubernetes deletions."""
    deletions = Deletions(
        with_noise=keys.with_noise or selects_routine_objects(keys.prefix)
    )
    if tracker:
        changes = tracker.watch_all(changes)
    others = deletions.filter_changes(changes, writer_of)
    if tracker:
        others = tracker.watch_ordinary(others)
    groups = group(others, keys.prefix, after, writer_of)
    deletions.mark_objects(groups.all)
    return groups, deletions.all


def collect_from_backup(
    backups: Backups, stored: SnapshotRef, since: PointTarget | None, keys: KeyFilter
) -> ChangeLog:
    """Collect the changes in the history of a single backup."""
    snapshot = find_snapshot(backups, stored)
    known = revision_times.from_backup(
        snapshot.manifest, backups.repository.manifests()
    )
    after = since.revision_before(known) if since else 0
    return _collect_from_snapshot(backups, snapshot, known, after, keys)


def collect_until_now(
    backups: Backups, since: PointTarget | None, keys: KeyFilter
) -> ChangeLog:
    """Collect the changes from ``since`` to the present, even across restores.

    Go back only as far as the backups and WALs allow. Without ``since``, use just the
    history that etcd has not compacted.
    """
    executor = Executor.with_hosts(backups)
    timelines = executor.catalog.unchosen_running[:1] or executor.catalog.followed
    timelines = [
        timeline
        for timeline in timelines
        if timeline.running or timeline.backups or timeline.wals
    ]
    if not timelines:
        return collect_from_backup(backups, Latest(), since, keys)  # reports the reason
    if isinstance(since, AtTime):
        executor.read_times_around(since)
    change_log = _collect_from_timeline(executor, timelines[0], since, keys)
    for later, timeline in pairwise(timelines):
        if not since or since.revision_before(change_log.known) >= change_log.after:
            break
        revisions = (record.revision for record in later.times_near(later.began))
        has_gap = change_log.after > min(revisions, default=0)
        # Before 3.4.27 and 3.5.10, etcd reuses revision numbers after a restore.
        if has_gap or timeline.revision > change_log.after:
            break
        backups.run.ui.step(
            f"Examine the changes before the restore, on timeline {timeline.id}"
        )
        change_log = change_log.preceded_by(
            _collect_from_timeline(executor, timeline, since, keys)
        )
    return change_log


def earlier_change_logs(
    backups: Backups, change_log: ChangeLog, keys: KeyFilter
) -> Iterator[ChangeLog]:
    """Yield the changes in each lookback span that starts before ``change_log``."""
    for span in LOOKBACK_SPANS:
        since = AtTime(backups.run.now() - span)
        if since.revision_before(change_log.known) < change_log.after:
            yield (change_log := collect_until_now(backups, since, keys))
        if since.revision_before(change_log.known) < change_log.after:
            return  # no older history is available


def _collect_from_timeline(
    executor: Executor, timeline: Timeline, since: PointTarget | None, keys: KeyFilter
) -> ChangeLog:
    backups = executor.backups
    last = executor.snapshot_after(timeline, timeline.revision)
    before = (last.info.compact_revision or 0) if last else timeline.revision
    near = since.time if isinstance(since, AtTime) else timeline.began
    after = since.revision_before(timeline.times_near(near)) if since else before

    def collect_from_wal(before: int, until: int) -> ChangeLog:
        target = ChangesSince(timeline, after, before, until)
        while True:
            with executor.attempt():
                return _collect_from_wal(
                    executor, last, after, keys, executor.plan(target)
                )

    if not last:
        return collect_from_wal(END, END)
    try:
        if timeline.ends_in_wal:
            change_log = collect_from_wal(END, END)
            # A recovery may have saved more than a damaged WAL has.
            if change_log.revision >= last.info.revision:
                return change_log
        if after < before:
            return collect_from_wal(before, last.info.revision)
    except Refused as refusal:
        if refusal.kind != "no-earlier-backup" or executor.damage.files:
            backups.run.ui.warn(f"{refusal}; showing only the changes in {last.name}")
    change_log = _collect_from_snapshot(
        backups, last, _times_since(timeline, after), after, keys
    )
    return replace(change_log, is_current=bool(timeline.running))


def _times_since(timeline: Timeline, revision: int) -> list[RevisionTime]:
    return timeline.times(
        [backup for backup in timeline.backups if backup.revision >= revision]
    )


def _collect_from_snapshot(
    backups: Backups,
    snapshot: Snapshot,
    known: Sequence[RevisionTime],
    after: int,
    keys: KeyFilter,
) -> ChangeLog:
    after = max(after, snapshot.info.compact_revision or 0)
    tracker = keys.tracker(after)
    writers = (
        {} if tracker else find_writers(backups.run, snapshot, after, backups.work)
    )
    groups, deletions = classify_changes(
        read_changes(snapshot.path),
        keys,
        after,
        lambda revision: writers.get(revision, UNKNOWN),
        tracker,
    )
    stored = (
        snapshot.name if snapshot.manifest in backups.repository.manifests() else ""
    )
    revision = snapshot.info.revision
    change_log = ChangeLog(
        snapshot.name, stored, after, revision, groups, known, bool(writers)
    )
    return replace(change_log, deletions=deletions).with_removals(tracker)


def _collect_from_wal(
    executor: Executor, last: Snapshot | None, after: int, keys: KeyFilter, plan: Plan
) -> ChangeLog:
    """Collect changes by replaying ``plan``, and verify the result against ``last``."""
    run = executor.backups.run
    timeline = plan.timeline
    members = member_names(timeline.running, timeline.backups)
    end = plan.end.revision
    replay = PlanReplay(executor, plan, last)

    def work(wal: WalReplay[Replayer]) -> ChangeLog:
        change_log = collect_from_replay(wal, end, after, keys, members, run.config)
        replay.advance_to_end(wal)
        if last:
            wal.compare(last)
        if trouble := end == END and replay.trouble:
            run.ui.warn(f"later changes may be missing: {trouble}")
        name = last.name if last else wal.origin
        known = _times_since(timeline, change_log.after)
        if not (change_log.has_writers or keys.with_removals):
            run.ui.warn(NO_WRITERS_WARNING)
        return replace(change_log, name=name, revision=wal.revision, known=known)

    return replay.replay_for_inspection(work)


def collect_from_replay(
    wal: WalReplay[Replayer],
    end: int,
    after: int,
    keys: KeyFilter,
    members: Mapping[int, str],
    config: Config | None,
) -> ChangeLog:
    """Collect the changes in the base snapshot, then in the WAL up to ``end``."""

    @cache
    def writer(kind: str, client: str, member: int) -> Writer:
        return find_writer([Request(kind, client, member, b"")], members, config)

    base = wal.base
    oldest = (base and base.info.compact_revision) or 0
    first = max(after, oldest)
    newest = wal.revision
    # Keep the writers of the last two revisions, because the end of one revision is
    # detected only when the next one starts.
    writers: deque[Writer] = deque(maxlen=2)

    def writer_of(revision: int) -> Writer:
        age = newest - revision
        return writers[-1 - age] if age < len(writers) else UNKNOWN

    def changes() -> Iterator[KeyValue]:
        nonlocal newest
        if base:
            yield from read_changes(base.path)
        for request, written in wal.writes(end):
            newest = written[0].changed
            writers.append(
                writer(request.kind, request.client, request.member)
                if request
                else UNKNOWN
            )
            yield from written

    tracker = keys.tracker(first)
    groups, deletions = classify_changes(changes(), keys, first, writer_of, tracker)
    has_writers = isinstance(wal.replayer, PythonReplayer)
    return ChangeLog(
        wal.origin, "", first, wal.revision, groups, (), has_writers, True, deletions
    ).with_removals(tracker)
