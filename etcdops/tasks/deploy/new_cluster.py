"""Check and update the backup store when a task creates a new cluster."""

import sys

from etcdops.errors import OpsError, Refused
from etcdops.recovery.plan.planner import MISSING_STORE_HINT
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.remote.cluster import auth_state
from etcdops.remote.runs.run import Run


def confirm_empty_cluster(run: Run, *, start_over: bool = False) -> None:
    """Raise ``Refused`` if the store has the cluster's data, unless ``start_over``."""
    if not start_over:
        _require_empty_store(run)
    if auth_state.is_owed_to_clients(run):
        run.ui.line(
            "the new cluster will have authentication on, like the previous one, so"
            " that the certificates in pki.dir keep their limits"
        )


def _require_empty_store(run: Run) -> None:
    """If the store cannot be read, warn, and ask for confirmation in a terminal."""
    creates = "this creates a new, empty cluster"
    try:
        catalog = Repository(run).catalog()
    except OpsError as error:
        run.ui.warn(f"{creates}, but could not check the store for backups: {error}")
        if sys.stdin.isatty():
            run.confirm("Clients will find none of their keys in the new cluster")
        return
    where = catalog.listing.where
    if catalog.listing.is_missing:
        run.ui.warn(
            f"{creates}, and {where} does not exist; {MISSING_STORE_HINT}, then"
            " `inv restore latest`"
        )
    elif catalog.history.has_data:
        raise Refused(
            f"no host has any data, but {where} has backups of {catalog.cluster}, so"
            " clients would find none of their keys in a new cluster",
            hint=(
                "to restore that data: `inv restore latest`; to create an empty cluster"
                " instead: `inv deploy --start-over`"
            ),
            kind="store-has-data",
        )


def record_timeline(run: Run) -> None:
    start_timeline(Repository(run), "deploy")
