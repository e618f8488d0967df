"""What the first deploy of a cluster has to do with the store."""

from __future__ import annotations

import sys

from etcdops.errors import OpsError
from etcdops.recovery.plan.planner import MISSING_STORE_HINT
from etcdops.recovery.repository.repository import open_repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.remote.runs.run import Run


def confirm_empty_cluster(run: Run) -> None:
    """Warn if a restore may be what the operator needs, and ask at a terminal."""
    try:
        with open_repository(run) as repository:
            catalog = repository.catalog()
    except OpsError:
        return  # ``start_timeline`` reports a store that is down
    where = catalog.listing.where
    creates = "deploy creates a new, empty cluster"
    if catalog.listing.is_missing:
        run.ui.warn(
            f"{creates}, and {where} does not exist; if you expected backups there:"
            f" {MISSING_STORE_HINT}, then `inv restore latest`"
        )
    elif catalog.history.has_data:
        run.ui.warn(
            f"{creates}, although {where} has backups of {catalog.cluster}; to restore"
            " that data instead, without any writes that the store lacks:"
            " `inv restore latest`"
        )
        if sys.stdin.isatty():
            run.confirm("Clients will find none of their keys in the new cluster")


def record_timeline(run: Run) -> None:
    with open_repository(run) as repository:
        start_timeline(repository, "deploy")
