"""Check and update the backup store when a task creates a new cluster."""

from __future__ import annotations

import sys

from etcdops.errors import OpsError
from etcdops.recovery.plan.planner import MISSING_STORE_HINT
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.remote.runs.run import Run


def confirm_empty_cluster(run: Run) -> None:
    """Warn if the operator may have meant to restore instead of deploy.

    If the store has backups or cannot be read, also ask for confirmation when running
    in a terminal.
    """
    creates = "this creates a new, empty cluster"
    try:
        catalog = Repository(run).catalog()
    except OpsError as error:
        run.ui.warn(f"{creates}, but could not check the store for backups: {error}")
        _confirm_at_terminal(run)
        return
    where = catalog.listing.where
    if catalog.listing.is_missing:
        run.ui.warn(
            f"{creates}, and {where} does not exist; {MISSING_STORE_HINT}, then"
            " `inv restore latest`"
        )
    elif catalog.history.has_data:
        run.ui.warn(
            f"{creates}, although {where} has backups of {catalog.cluster}; to restore"
            " that data instead, without any writes that are missing from the store:"
            " `inv restore latest`"
        )
        _confirm_at_terminal(run)


def _confirm_at_terminal(run: Run) -> None:
    if sys.stdin.isatty():
        run.confirm("Clients will find none of their keys in the new cluster")


def record_timeline(run: Run) -> None:
    start_timeline(Repository(run), "deploy")
