"""Says how far back `restore --at` can go.

etcd's own history and that in each backup reach back to some time. A member's log leads
from an older backup to any later moment, if it is complete since then.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import datetime
from operator import attrgetter

from etcdops import programs
from etcdops.backup.manifest import Manifest
from etcdops.backup.schedule_status import SCHEDULE
from etcdops.etcd.etcdctl_output import View
from etcdops.hosts.probe import Probe
from etcdops.hosts.script_report import Report, optional_time


def _parse(report: Report) -> list[datetime | None]:
    """Since when a host has etcd's history, and since when its log is complete."""
    times = report.get("back_to", "- -")
    return [*map(optional_time, times.split())]


BEGINS = Probe(_parse, programs.HOW_FAR_BACK)


def how_far_back(
    views: Mapping[str, View], stored: Collection[Manifest]
) -> datetime | None:
    """A restore can go back to any moment since then; None if that is not known.

    ``stored`` are the backups of this cluster in the store. The ``views`` have the
    answers to ``BEGINS`` and ``SCHEDULE``. Only a log makes use of a backup on a host.
    """
    taken = [backup.taken for backup in stored]
    for schedule in filter(None, map(SCHEDULE.of, views.values())):
        taken += schedule.taken
    begins = []
    for history, log in map(BEGINS.of, views.values()):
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


def describe_begin(begin: datetime | None) -> str:
    """Such as 'restore --at goes back to 2026-12-20 14:31'."""
    if begin is None:
        return "it is not known how far back restore --at can go"
    return f"restore --at goes back to {begin.astimezone():%Y-%m-%d %H:%M}"
