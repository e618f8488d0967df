"""What the first deploy of a cluster has to do with the store."""

from __future__ import annotations

from contextlib import suppress

from etcdops.errors import OpsError
from etcdops.recovery.repository.repository import open_repository
from etcdops.recovery.repository.store_health import lost_cluster
from etcdops.recovery.repository.timeline_switch import begin_timeline
from etcdops.remote.runs.run import Run


def warn_of_lost_cluster(run: Run) -> None:
    """Name the restore before deploy makes an empty cluster."""
    # ``begin_timeline`` reports a store that is away
    with suppress(OpsError), open_repository(run) as repository:
        if reason := lost_cluster(repository.catalog()):
            run.ui.warn(f"{reason.message}; {reason.hint}")


def record_timeline(run: Run) -> None:
    with open_repository(run) as repository:
        begin_timeline(repository, "deploy")
