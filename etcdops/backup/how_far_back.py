"""Says how far back `restore --at` can go.

etcd's own history and that in each backup reach back to some time. A member's log leads
from an older backup to any later moment, if it is complete since then.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from datetime import datetime
from operator import attrgetter

from etcdops.backup import schedule_status
from etcdops.backup.manifest import Manifest
from etcdops.etcd.etcdctl_output import View


def how_far_back(
    views: Mapping[str, View], stored: Collection[Manifest]
) -> datetime | None:
    """A restore can go back to any moment since then; None if that is not known.

    ``stored`` are the backups of this cluster in the store. The ``views`` name those on
    the hosts, of which only a log makes use.
    """
    taken = [backup.taken for backup in stored]
    for schedule in filter(None, map(schedule_status.parse, views.values())):
        taken += schedule.taken
    begins = []
    for view in views.values():
        history, log = map(_parse_time, (view.back_to or "- -").split())
        if history:
            begins.append(history)
        if log:
            begins += [time for time in taken if time >= log]
    if not begins:
        return None
    begin = min(begins)
    # a backup from after that moment may have a longer history
    for backup in sorted(stored, key=attrgetter("taken"), reverse=True):
        if backup.since and backup.taken >= begin:
            begin = min(begin, backup.since)
    return begin


def _parse_time(text: str) -> datetime | None:
    with suppress(ValueError):  # '-', or a host was switched off while it wrote this
        return datetime.fromisoformat(text)
    return None


def describe_begin(begin: datetime | None) -> str:
    """Such as 'restore --at goes back to 2026-12-20 14:31'."""
    if begin is None:
        return "it is not known how far back restore --at can go"
    return f"restore --at goes back to {begin.astimezone():%Y-%m-%d %H:%M}"
