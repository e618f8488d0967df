"""All sources of the cluster's past, and how far back they reach.

A restore or a recovery gives the cluster a new id, and begins a new history. Within one
history, each snapshot has the keys of all revisions since its last compaction. And a
log, on a host or in the store, leads from a backup to every later moment.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from etcdops.backup import moment
from etcdops.backup.log.file_names import End, StoredFile, is_stopped, stretches_of
from etcdops.backup.log.reach import Span, spans_of
from etcdops.backup.manifest import Manifest, by_age
from etcdops.backup.missing_writes import Reached
from etcdops.backup.moment import Moment
from etcdops.backup.schedule_status import SCHEDULE
from etcdops.etcd.cluster_health import RAISED
from etcdops.etcd.etcdctl_output import View
from etcdops.hosts.revision_times import PERIOD
from etcdops.past.member_logs import FOREVER, LOGS, TIMES, MemberLog


@dataclass
class History:
    """What there is of the cluster under one id.

    ``backups``: the oldest first. ``running``: the members that answer. ``stored``: the
    files of its log in the store. ``fell_behind``: when old data was found to have come
    back, after which the same revisions stand for other writes. ``recorded`` and
    ``stored_times``: when it had which revision, by its members and backups, and by the
    stored files that were read.
    """

    cluster_id: str
    backups: list[Manifest]
    logs: list[tuple[str, MemberLog]]  # each with the name of its host
    running: dict[str, View]
    stored: list[StoredFile] = field(default_factory=list)
    fell_behind: datetime | None = None
    recorded: list[Moment] = field(default_factory=list)
    stored_times: set[Moment] = field(default_factory=set)

    @property
    def known(self) -> list[Moment]:
        """When it had which revision, in the order of the revisions."""
        stored = {*self.stored_times, *(file.end.moment for file in self.stored)}
        if self.running:  # it may have stored more since the members have answered
            revision = self.revision
            stored = {one for one in stored if one.revision <= revision}
        return moment.with_stored(self.recorded, stored)

    @property
    def has_log(self) -> bool:
        return bool(self.logs or self.stored)

    @property
    def stored_end(self) -> End | None:
        return max((file.end for file in self.stored), default=None)

    @property
    def stored_spans(self) -> list[Span]:
        return spans_of(stretches_of(self.stored, self.backups))

    @property
    def revision(self) -> int:
        """The newest that a member or a backup has."""
        statuses = [view.status for view in self.running.values() if view.status]
        return max((one.revision for one in statuses or self.backups), default=0)

    @property
    def ended(self) -> datetime:
        """``FOREVER`` if a member still has this history."""
        times = [backup.taken for backup in self.backups]
        times += [log.until for _, log in self.logs]
        times += [file.end.time for file in self.stored]
        return FOREVER if self.running else max(times)

    @property
    def ends_in_log(self) -> bool:
        """Whether only a log may have its last writes.

        A restore or a recovery saves the last ones as a rescue, if it can.
        """
        if self.running:
            return False
        if not self.logs:
            return any(file.end.revision > self.revision for file in self.stored)
        is_aside = all(log.aside for _, log in self.logs)
        return not (is_aside and self.backups and self.backups[-1].purpose == "rescue")

    @property
    def begins_empty(self) -> bool:
        """Whether a log has all of it, so that it needs no backup."""
        return any(_is_complete(log) for _, log in self.logs)

    @property
    def bases(self) -> list[Manifest]:
        """The backups from which a log can go on, by their revisions.

        No rescue: another etcd may have made it, whose log had other numbers.
        """
        made = [backup for backup in self.backups if backup.purpose == "backup"]
        return sorted(made, key=moment.by_revision)

    @property
    def bases_with_log(self) -> list[Manifest]:
        """Those ``bases`` whose time a log covers."""
        spans = [*self.stored_spans, *((log.since, FOREVER) for _, log in self.logs)]
        return [
            backup
            for backup in self.bases
            if any(begin <= backup.taken <= end for begin, end in spans)
        ]

    def first_after(self, revision: int) -> Manifest | None:
        """The first backup that has this revision in its history, or else the first
        that has reached it."""
        later = [
            backup
            for backup in sorted(self.backups, key=moment.by_revision)
            if backup.revision >= revision
            and not (self.fell_behind and backup.taken < self.fell_behind)
        ]
        # A scheduled backup does not say where its history begins, but its records do.
        with_it = (
            backup
            for backup in later
            if (backup.compact_revision or moment.recorded(backup)[0].revision)
            <= revision
        )
        return next(with_it, later[0] if later else None)

    def distance_to(self, revision: int) -> int:
        """How far a revision is from those that this history is known to have."""
        revisions = [self.revision, *(record.revision for record in self.known)]
        beginnings = [log.beginning for _, log in self.logs]
        is_restored = max(revisions) >= RAISED or any(
            one.has_first_entry and not one.is_empty for one in beginnings
        )
        first = min(filter(None, revisions), default=1) if is_restored else 1
        return max(first - revision, revision - max(revisions), 0)

    def spans(self, scheduled: Iterable[datetime]) -> Iterator[Span]:
        """``scheduled``: when the hosts have made backups, of whichever history."""
        for backup in self.backups:
            if backup.since:
                yield backup.since, backup.taken
        yield from self.stored_spans
        bases = [backup.taken for backup in self.bases]
        bases += [taken for taken in scheduled if taken >= (self.fell_behind or taken)]
        for host, log in self.logs:
            end = log.until
            if self.running and not log.aside:
                if host not in self.running:  # the others have gone on without it
                    end = log.written
                elif log.history_since:
                    yield log.history_since, FOREVER
            for begin in _begins_of(log, bases):
                yield begin, end


def _is_complete(log: MemberLog) -> bool:
    return log.beginning.is_empty and log.files[0].number == 0


def _begins_of(log: MemberLog, backups: Iterable[datetime]) -> Iterator[datetime]:
    """From when on a log leads to moments whose times are known."""
    recorded = log.recorded_since
    if recorded and _is_complete(log):
        yield recorded
    for taken in backups:
        if not log.since <= taken <= log.until:
            continue
        if recorded:
            yield max(taken, recorded)
        elif log.written - taken <= 2 * PERIOD:  # the first record is still to come
            yield taken


def histories_of(
    views: Mapping[str, View],
    backups: Iterable[Manifest],
    loss: Reached | None,
    stored: Sequence[StoredFile] = (),
) -> list[History]:
    """The histories of the cluster, the newest first. The ``views`` have the answers to
    ``LOGS``.

    ``loss``: what the cluster had reached before old data came back. The backups and
    logs with those writes are left out.
    """
    backups = sorted({backup.name: backup for backup in backups}.values(), key=by_age)
    logs = [(host, log) for host, view in views.items() for log in LOGS.of(view)]
    running = {
        host: f"{view.status.cluster_id:x}"
        for host, view in views.items()
        if view.status
    }
    # Data that was set aside may be of another cluster, whose member the host was.
    ids = {
        *running.values(),
        *(backup.cluster_id for backup in backups),
        *(log.cluster_id for _, log in logs if not log.aside),
    }
    histories = [
        History(
            id_,
            [backup for backup in backups if backup.cluster_id == id_],
            [(host, log) for host, log in logs if log.cluster_id == id_],
            {host: views[host] for host in running if running[host] == id_},
            [file for file in stored if file.cluster_id == id_],
        )
        for id_ in sorted(ids)
    ]
    histories.sort(key=_by_recency, reverse=True)
    for history in histories:
        if is_stopped(history.stored):
            _keep_apart(history)
        if loss and history.cluster_id == f"{loss.cluster_id:x}":
            _leave_out_lost(history, loss)
    return [one for one in histories if one.running or one.backups or one.logs]


def _by_recency(history: History) -> tuple[datetime, int, int]:
    """A host that has missed a restore still has the old history."""
    members = len(history.running) or sum(not log.aside for _, log in history.logs)
    return history.ended, history.revision if history.running else 0, members


def _keep_apart(history: History) -> None:
    """The hosts and the store have other writes under the same numbers. What the hosts
    have counts until it is replaced."""
    if history.running or not all(log.aside for _, log in history.logs):
        history.stored = []
        return
    end = max(file.end.time for file in history.stored)
    history.logs = []
    history.backups = [backup for backup in history.backups if backup.taken <= end]


def _leave_out_lost(history: History, loss: Reached) -> None:
    since = loss.behind_since or FOREVER
    history.fell_behind = since
    history.backups = [
        backup
        for backup in history.backups
        if not loss.was_lost_with(backup.taken, backup.revision)
    ]
    history.stored = [file for file in history.stored if file.end.time >= since]
    serving = {host for host, view in history.running.items() if view.has_quorum}
    history.logs = [
        (host, log)
        for host, log in history.logs
        if log.written >= since or (host in serving and not log.aside)
    ]


def add_times(history: History, views: Mapping[str, View], now: datetime) -> None:
    """Fill ``history.recorded``. The ``views`` have the answers to ``TIMES``."""
    records = [
        text
        for view in views.values()
        for id_, text in TIMES.of(view)
        if id_ == history.cluster_id
    ]
    known = [] if is_stopped(history.stored) else moment.recorded_by_members(records)
    if history.running:
        known = [record for record in known if record.revision <= history.revision]
        known.append(Moment(now, history.revision))
    elif history.backups:
        newest = history.backups[-1]
        if not known or newest.taken > known[-1].time:
            known.append(Moment(newest.taken, newest.revision))
    known = moment.filled_from(known, history.backups)
    history.recorded = known
    has_ended = history.logs and not history.running
    last = next(reversed(history.known), None)
    if last and has_ended and history.ended > last.time:
        # No later write has a time, so none is taken for an earlier one.
        history.recorded.append(Moment(history.ended, last.revision))


def how_far_back(
    views: Mapping[str, View],
    stored: Iterable[Manifest],
    loss: Reached | None,
    log: Sequence[StoredFile] = (),
) -> datetime | None:
    """A restore can go back to any moment since then; None if that is not known.

    ``stored`` are the backups of this cluster in the store, and ``log`` the files of
    the log there. The ``views`` have the answers to ``LOGS`` and ``SCHEDULE``.
    """
    schedules = filter(None, map(SCHEDULE.of, views.values()))
    scheduled = [taken for schedule in schedules for taken in schedule.taken]
    histories = histories_of(views, stored, loss, log)
    return _begin_of([span for one in histories for span in one.spans(scheduled)])


def _begin_of(spans: Sequence[Span]) -> datetime | None:
    """Where the spans begin that lead to now without a gap. The first record of a
    history comes up to a minute late."""
    begin = FOREVER
    for first, last in sorted(spans, key=lambda span: span[1], reverse=True):
        if begin - last <= 2 * PERIOD:
            begin = min(begin, first)
    return None if begin == FOREVER else begin


def describe_begin(begin: datetime | None) -> str:
    """Such as 'restore --at goes back to 2026-12-20 14:31'."""
    if begin is None:
        return "it is not known how far back restore --at can go"
    return f"restore --at goes back to {begin.astimezone():%Y-%m-%d %H:%M}"
