"""The timer on each host that records revision times and retains the WAL.

etcd's data has no timestamps. The timer records the cluster's revision every minute,
and every backup includes these records, so that `inv restore --at` can map a time to a
revision.
"""

from datetime import timedelta

from etcdops import host_scripts, paths
from etcdops.config.settings import Config
from etcdops.remote.hosts.render import render
from etcdops.remote.hosts.resources import Directory, File, Resource, Symlink

PERIOD = timedelta(minutes=1)  # between records; must divide an hour evenly
RETENTION_PERIOD = timedelta(days=3)


def resources(config: Config, *, in_container: bool = False) -> list[Resource]:
    """Return the timer, its service, and record-times.sh with its retention limits.

    Pass ``in_container`` if etcd runs in a container, where only root can read its
    files.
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
