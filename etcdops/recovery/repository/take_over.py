"""A restore on other hosts replaces the stored cluster, which may still be running."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta

from etcdops.config.settings import ContinuousSection
from etcdops.errors import OpsError, Refused
from etcdops.output import format_duration
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.address import init_command
from etcdops.recovery.store.archive.wal_archive import archive_files

DEFAULT_SEGMENT_INTERVAL = timedelta(seconds=10)  # between two segments
# A longer time between two segments was a pause, or is that of upkeep.
MAX_SEGMENT_INTERVAL = timedelta(minutes=1)
# Nobody waits for an archiver that config.yaml makes slower than this.
MAX_CONFIGURED_INTERVAL = timedelta(minutes=5)
MARGIN = timedelta(seconds=10)
POLL_INTERVAL = 2.0  # seconds


def check_take_over(repository: Repository) -> None:
    """Say that this restore is no rehearsal. ``Refused`` if the cluster that it would
    replace stores another segment, unless the operator has given --take-over."""
    run = repository.run
    catalog = repository.catalog()
    name = catalog.cluster
    copy_hint = (
        "to rehearse, or for a copy, in a new folder: `etcdops"
        f" {init_command(run.config, absolute=True)} --of-cluster={name}"
        " --name=staging ADDRESS...`"
    )
    for id_, addresses in catalog.chosen_elsewhere(run.config.peer_hosts).items():
        if id_ == repository.id_:  # its hosts have got new addresses
            continue
        if not run.takes_over and _is_still_archiving(
            repository, catalog.timeline(id_)
        ):
            raise Refused(
                f"{name} still runs at {addresses}, and writes to"
                f" {catalog.listing.where}: this restore would replace it there",
                hint=f"{copy_hint}; to replace it: the same command with --take-over",
                kind="cluster-still-writes",
            )
        run.ui.warn(
            f"this is no rehearsal: in the store, it replaces {name} at {addresses},"
            f" whose backups stop if it still runs; {copy_hint}"
        )


def watch_duration(
    timeline: Timeline, now: datetime, settings: ContinuousSection | None
) -> timedelta:
    """For how long its archive must still be silent, to show that it has ended.

    A recent segment proves nothing: the hosts may have been lost right after it.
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
    """Whether its archive has grown since it was listed, or does so soon."""
    run = repository.run
    wait = watch_duration(timeline, run.now(), run.config.backup.continuous)
    if wait:
        run.ui.step(
            f"See whether the stored cluster still writes: {format_duration(wait)} at"
            " most, or add --take-over"
        )
    deadline = time.monotonic() + wait.total_seconds()
    while not _has_grown(repository, timeline):
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_INTERVAL)
    return True


def _has_grown(repository: Repository, timeline: Timeline) -> bool:
    known = timeline.archive_end
    with suppress(OpsError):  # the store is a side matter by now
        files = archive_files(repository.store)
        ends = [file.end for file in files if file.cluster_id == timeline.id]
        return bool(ends) and (known is None or max(ends) > known)
    return False
