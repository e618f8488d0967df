"""The cluster as it was at an earlier moment: its keys for restore-keys and get, and
all of it for restore and recover."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from operator import attrgetter
from pathlib import Path
from typing import TypeVar

from etcdops.backup import moment
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.latest import newer_on_hosts
from etcdops.backup.manifest import Manifest
from etcdops.backup.moment import Moment
from etcdops.errors import Refused
from etcdops.etcd_state.state import State
from etcdops.past import kept_changes
from etcdops.past.histories import History
from etcdops.past.member_logs import FOREVER
from etcdops.past.replay import END, OTHERS, replay_from
from etcdops.past.sources import Sources
from etcdops.past.store_alone import warn_of_unused_log
from etcdops.past.wanted_moment import AtRevision, AtTime, Chosen, Wanted

T = TypeVar("T")
UNCONFIRMED = (
    "the result is unconfirmed: the log leads to no later backup and to no running"
    " member to compare it with"
)


@dataclass(frozen=True)
class Location:
    """Where a moment is. ``named`` is the snapshot that the user has named; ``history``
    is None if nothing else is known of its cluster."""

    sources: Sources
    history: History | None
    chosen: Chosen
    named: Snapshot | None = None

    @cached_property
    def later(self) -> Snapshot | None:
        """A snapshot from after the moment, if there is one."""
        if self.named or not self.history:
            return self.named
        return self.sources.snapshot_after(self.history, self.chosen.revision)

    @property
    def kept_changes(self) -> Path | None:
        """What snapshot.changes has kept, if that has the keys of the moment."""
        history = self.history
        if self.named or not history or history.fell_behind:
            return None
        backups = self.sources.backups
        return kept_changes.find(backups, history.cluster_id, self.chosen.revision)

    @property
    def with_keys(self) -> Snapshot | None:
        """A snapshot that has the keys of that moment in its own history."""
        later = self.later
        is_dropped = later and (later.info.compact_revision or 0) > self.chosen.revision
        return None if is_dropped else later

    def replay(self, read: Callable[[State], T]) -> T:
        """Repeat the log up to the moment, and ``read`` the state there.

        ``Refused`` if no log leads there from a backup, or if it goes on to other keys
        than ``later`` has.
        """
        history = self.history
        chosen = self.chosen
        backups = self.sources.backups
        later = self.later  # first, so that the logs have all of it
        if history:
            for base in self.sources.bases(history, bases_before(history, chosen)):
                with replay_from(base, history, backups) as replay:
                    replay.go_to(chosen.revision, chosen.entry)
                    result = read(replay.state)
                    if base and _may_have_later_users(base, chosen):
                        backups.run.ui.warn(
                            f"users and roles are those of {base.name}: they change"
                            " without a new revision; for an earlier moment, use --at"
                        )
                    if not replay.confirm(later):
                        backups.run.ui.warn(UNCONFIRMED)
                return result
        raise Refused(
            f"no backup is from before revision {chosen.revision}, and no log goes back"
            " to the beginning of the cluster",
            hint=OTHERS,
            kind="no-earlier-backup",
        )


def _may_have_later_users(base: Snapshot, chosen: Chosen) -> bool:
    info = base.info
    return info.auth_enabled and info.revision == chosen.revision and not chosen.time


def find_moment(backups: Backups, wanted: Wanted) -> Location:
    """``Refused`` if nobody knows that moment."""
    sources = Sources.look(backups)
    if wanted.backup:
        named = backups.find_for_restore(wanted.backup)
        known = moment.recorded(named.manifest, backups.own)
        info = named.info
        chosen = wanted.choose(known, info.compact_revision or 1, info.revision)
        return Location(sources, sources.history_of(named), chosen, named)
    if isinstance(wanted, AtTime):
        sources.read_times_around(wanted.time)
    history = history_with(wanted, sources.histories)
    if history and history.bases and not history.running:
        warn_of_unused_log(backups, history.bases[0])
    if not history or not (history.running or history.has_log or _has(history, wanted)):
        raise Refused(
            f"{backups.store.where}: no backup is from after that moment, and no host"
            " has a log",
            hint=newer_on_hosts(backups.run),
            kind="no-later-backup",
        )
    newest = END if history.ends_in_log else history.revision
    chosen = wanted.choose(history.known, 1, newest)
    if history is not sources.histories[0]:
        backups.run.ui.warn(
            "that moment is from before a restore or recovery, when the cluster had the"
            f" id {history.cluster_id}"
        )
    return Location(sources, history, chosen)


def history_with(wanted: Wanted, histories: list[History]) -> History | None:
    """That which has the moment, or comes nearest to it; of several the newest."""
    match wanted:
        case AtRevision(revision):
            return min(histories, key=lambda h: h.distance_to(revision), default=None)
        case AtTime(time):
            begun = [one for one in histories if _has_begun(one.known, time)]
            return next(iter(begun or reversed(histories)), None)


def _has_begun(known: list[Moment], time: datetime) -> bool:
    return any(record.time <= time for record in known)


def _has(history: History, wanted: Wanted) -> bool:
    """Whether a backup is from after the moment."""
    match wanted:
        case AtRevision(revision):
            return revision <= history.revision
        case AtTime(time):
            return time <= history.ended


def bases_before(history: History, chosen: Chosen) -> list[Manifest | None]:
    """The backups that have nothing from after the moment, the nearest first; and then
    the empty cluster.

    Users and leases change without a new revision. So of backups with the same one, the
    last before a time counts; and for a revision, the first.
    """
    limit = (chosen.revision, chosen.time or FOREVER)
    before = [
        backup for backup in history.bases if (backup.revision, backup.taken) <= limit
    ]
    before.sort(key=attrgetter("taken"), reverse=bool(chosen.time))
    before.sort(key=moment.by_revision, reverse=True)  # equal ones keep their order
    return [*before, None]
