"""Keep a restore on new hosts from replacing a cluster that is still running.

A restore on different hosts *takes over* the store: the restored cluster replaces the
one that wrote the backups. If that cluster is still alive, its backups stop. To detect
this, the restore briefly watches whether the old WAL archive is still growing.
"""

import time
from collections.abc import Sequence
from datetime import datetime, timedelta

from etcdops.config.settings import ContinuousSection
from etcdops.errors import OpsError, Refused
from etcdops.output import format_duration
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.address import init_command
from etcdops.recovery.store.archive.wal_archive import archive_files
from etcdops.tolerated import tolerate

DEFAULT_SEGMENT_INTERVAL = timedelta(seconds=10)  # between two segments
# A longer gap between two segments means that archiving was interrupted, or that only
# the scheduled `inv upkeep` job is archiving.
MAX_SEGMENT_INTERVAL = timedelta(minutes=1)
# Ignore backup.continuous.every if it exceeds this, because the wait would be too long.
MAX_CONFIGURED_INTERVAL = timedelta(minutes=5)
MARGIN = timedelta(seconds=10)
POLL_INTERVAL = 2.0  # seconds


def check_take_over(repository: Repository) -> None:
    """Warn if the restore will replace a cluster that wrote backups from other hosts.

    Raise ``Refused`` if that cluster archives another WAL segment while we watch,
    unless --take-over was given.
    """
    run = repository.run
    catalog = repository.catalog()
    name = catalog.cluster
    copy_hint = (
        "to rehearse a restore or clone the cluster, run this in a new directory:"
        " `etcdops"
        f" {init_command(run.config, absolute=True)} --of-cluster={name}"
        " --name=staging ADDRESS...`"
    )
    for id_, addresses in catalog.chosen_elsewhere(run.config.peer_hosts).items():
        if id_ == repository.id_:  # the same cluster, at new addresses
            continue
        if not repository.takes_over and _is_still_archiving(
            repository, catalog.timeline(id_)
        ):
            raise Refused(
                f"{name} is still running at {addresses} and writing to"
                f" {catalog.listing.where}: the restored cluster would take over that"
                " store",
                hint=(
                    f"{copy_hint}; to replace the running cluster, repeat the command"
                    " with --take-over"
                ),
                kind="cluster-still-writes",
            )
        run.ui.warn(
            "this is not a rehearsal: the restored cluster will take over the store"
            f" from {name} at {addresses}; if the old cluster is still running, its"
            f" backups will stop; {copy_hint}"
        )


def watch_duration(
    timeline: Timeline, now: datetime, settings: ContinuousSection | None
) -> timedelta:
    """Return how much longer the archive must stay silent to count as stopped.

    A recent segment does not show that the cluster is alive, because the hosts may have
    been lost right after writing it.
    """
    times = [file.end.time for file in timeline.archive[-2:]]
    if not times:
        return timedelta()
    interval = _interval(times)
    if settings and settings.every <= MAX_CONFIGURED_INTERVAL:
        interval = max(interval, settings.every)
    silence = 2 * interval + MARGIN
    return min(max(times[-1] + silence - now, timedelta()), silence)


def _interval(times: Sequence[datetime]) -> timedelta:
    interval = times[-1] - times[0]
    is_known = timedelta() < interval <= MAX_SEGMENT_INTERVAL
    return interval if is_known else DEFAULT_SEGMENT_INTERVAL


def _is_still_archiving(repository: Repository, timeline: Timeline) -> bool:
    """Return whether the archive has grown since it was listed.

    If it has not, poll for up to ``watch_duration`` before returning False.
    """
    run = repository.run
    wait = watch_duration(timeline, run.now(), run.config.backup.continuous)
    if wait:
        run.ui.step(
            f"Wait up to {format_duration(wait)} to see whether the old cluster is"
            " still writing to the store (--take-over skips this)"
        )
    deadline = time.monotonic() + wait.total_seconds()
    while not _has_grown(repository, timeline):
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_INTERVAL)
    return True


def _has_grown(repository: Repository, timeline: Timeline) -> bool:
    known = timeline.archive_end
    with tolerate(OpsError):  # an unreachable store must not block the restore
        files = archive_files(repository.store)
        ends = [file.end for file in files if file.cluster_id == timeline.id]
        return bool(ends) and (known is None or max(ends) > known)
    return False
