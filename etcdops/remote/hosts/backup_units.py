"""The script and systemd units that take scheduled backups on a host.

``inv snapshot.schedule`` installs them. The timers on all hosts fire at the same times,
and backup.sh then decides which member takes the backup.
"""

import hashlib
import shlex
from datetime import UTC, datetime, timedelta

from etcdops import __version__, host_scripts, paths
from etcdops.config.notify_url import resolve_notify_url
from etcdops.config.settings import Config
from etcdops.formats.etcd.quota_and_defrag import quota_in_config
from etcdops.output import format_duration
from etcdops.remote.hosts import revision_times
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.render import render
from etcdops.remote.hosts.resources import (
    ETCD_OWNER,
    ROOT_OWNER,
    Directory,
    File,
    Resource,
    Symlink,
)
from etcdops.remote.ssh.timeouts import WEEK, timeout_for_size

NOTIFICATIONS = (paths.NOTIFY, paths.NOTIFY_SERVICE)
DATABASE_PASSES = 3  # full reads or writes of the database per backup

MINUTE = timedelta(minutes=1)
DAY = 24 * 60  # minutes
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The Unix epoch started on a Thursday.
DAYS = ("Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed")


def resources(config: Config, facts: HostFacts) -> list[Resource]:
    """Return the resources that a host needs for scheduled backups."""
    settings = config.backup.schedule
    timer = render(
        "etcdops-backup.timer.j2",
        cluster=config.cluster.name,
        interval=format_duration(settings.every),
        calendar=calendar(settings.every, backup_offset(config)),
    )
    files: list[Resource] = [
        Directory(paths.LIBRARY, 0o755),
        Directory(settings.dir, 0o700, owner(facts)),
        program(),
        *notifications(config, facts),
        _service(config, facts),
        File(paths.BACKUP_TIMER, timer),
        Directory(paths.ENABLED_TIMERS, 0o755),
        Symlink(paths.BACKUP_ENABLED, paths.BACKUP_TIMER),
    ]
    if facts.runtime.in_container:  # other members get these from `inv deploy`
        times = revision_times.resources(config, in_container=True)
        files += [resource for resource in times if resource not in files]
    return files


def installed_paths(facts: HostFacts) -> list[str]:
    """Return the paths of the scheduled-backup files that exist on a host."""
    times = paths.TIMES_FILES if facts.runtime.in_container else ()
    return [path for path in paths.BACKUP_FILES + times if path in facts.paths]


def owner(facts: HostFacts) -> str:
    """Return the owner of the backup files.

    It is root if etcd runs in a container, because only root can read its files.
    """
    return ROOT_OWNER if facts.runtime.in_container else ETCD_OWNER


def notifications(config: Config, facts: HostFacts) -> list[File]:
    """Return the notification script and its unit, if ``notify`` is configured."""
    if not config.notify:
        return []
    notify = resolve_notify_url(config)
    values = {**notify.urls("backup"), "command": notify.command}
    lines = [f"{name}={shlex.quote(value)}" for name, value in values.items()]
    script = host_scripts.NOTIFY.after("\n".join(lines)).text
    group = owner(facts).partition(":")[0]
    unit = render("etcdops-notify.service.j2", cluster=config.cluster.name)
    return [
        File(paths.NOTIFY, script.encode(), 0o640, f"root:{group}"),
        File(paths.NOTIFY_SERVICE, unit),
    ]


def program() -> File:
    """Return the script that takes one backup.

    The script finds etcd's endpoint and certificates at run time.
    """
    # The unit from the first etcdops release executes it directly, so add a shebang.
    script = host_scripts.BACKUP.after("#!/bin/sh").text
    return File(paths.BACKUP, script.encode(), 0o755)


def _service(config: Config, facts: HostFacts) -> File:
    settings = config.backup.schedule
    content = render(
        "etcdops-backup.service.j2",
        cluster=config.cluster.name,
        in_container=facts.runtime.in_container,
        schedule=settings,
        every=int(settings.every.total_seconds()),
        offset=int(backup_offset(config).total_seconds()),
        limit=backup_timeout(config),
        tool_version=__version__,
        notifies=bool(config.notify),
    )
    return File(paths.BACKUP_SERVICE, content)


def backup_timeout(config: Config) -> int:
    """Return the timeout for one backup, in seconds.

    It is an hour, or more for a large quota, but never longer than the backup interval.
    """
    size = quota_in_config(config.cluster.all_settings)
    needed = max(3600, timeout_for_size(DATABASE_PASSES * size)) if size else WEEK
    return int(min(config.backup.schedule.every.total_seconds(), needed))


def backup_offset(config: Config) -> timedelta:
    """Return when a backup is due, as an offset into each interval since the epoch."""
    settings = config.backup.schedule
    if settings.at is None:
        return due_offset(config.cluster.name, settings.every)
    return settings.at % settings.every


def due_offset(cluster: str, every: timedelta) -> timedelta:
    """Return the default offset of a recurring job into each interval.

    Intervals are counted from the epoch. The offset is derived from the cluster name,
    so that clusters that share machines do not all start the job at once.
    """
    digest = hashlib.sha256(cluster.encode()).digest()
    return int.from_bytes(digest[:8]) % (every // MINUTE) * MINUTE


def calendar(every: timedelta, offset: timedelta) -> list[str]:
    """Return the systemd ``OnCalendar`` expressions for a schedule, in UTC.

    ``every`` must divide a day evenly or be exactly seven days. ``OnCalendar`` cannot
    express other intervals in a way that fires at the same time on all hosts.
    """
    period = every // MINUTE
    first = offset // MINUTE
    if period > DAY:
        day, time = divmod(first, DAY)
        hour, minute = divmod(time, 60)
        return [f"{DAYS[day]} *-*-* {hour:02}:{minute:02}:00 UTC"]
    hours_by_minute: dict[int, list[str]] = {}
    for due in range(first % period, DAY, period):
        hour, minute = divmod(due, 60)
        hours_by_minute.setdefault(minute, []).append(f"{hour:02}")
    lines = []
    for minute, hours in sorted(hours_by_minute.items()):
        shown = "*" if len(hours) == 24 else ",".join(hours)
        lines.append(f"*-*-* {shown}:{minute:02}:00 UTC")
    return lines


def next_due(every: timedelta, offset: timedelta, now: datetime) -> datetime:
    start = EPOCH + offset
    return start + ((now - start) // every + 1) * every
