"""What records on each host at which revision the cluster is, and when, and keeps the
member's WAL.

etcd's data has no times. With these records, which every backup takes along, `inv
restore --at` can go back to a time.
"""

from __future__ import annotations

from datetime import timedelta

from etcdops import host_scripts, paths
from etcdops.config.settings import Config
from etcdops.remote.hosts.render import render
from etcdops.remote.hosts.resources import Directory, File, Resource, Symlink

PERIOD = timedelta(minutes=1)  # between two records; it must divide an hour
RETENTION_PERIOD = timedelta(days=3)


def resources(config: Config, *, in_container: bool = False) -> list[Resource]:
    """A timer, and record-times.sh with how much it keeps.

    ``in_container``: etcd runs in one, where only root can reach its files.
    """
    program, service, timer, enabled = paths.TIMES_FILES
    minute = timedelta(minutes=1)
    script = host_scripts.RECORD_TIMES.with_variables(
        records=RETENTION_PERIOD // PERIOD,
        minutes=RETENTION_PERIOD // minute,
        percent=config.backup.old_wal_percent,
    ).text
    return [
        Directory(paths.LIBRARY, 0o755),
        File(program, script.encode(), 0o755),
        File(service, render("etcdops-times.service.j2", in_container=in_container)),
        File(timer, render("etcdops-times.timer.j2", minutes=PERIOD // minute)),
        Directory(paths.ENABLED_TIMERS, 0o755),
        Symlink(enabled, timer),
    ]
