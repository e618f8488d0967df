"""Tells the members how new the data in the store is, for the metrics they export."""

from __future__ import annotations

from datetime import datetime

from etcdops.config.settings import Config
from etcdops.recovery.repository.store_health import max_archive_lag
from etcdops.recovery.snapshots.record_metrics import record
from etcdops.remote.runs.run import Run


def recovery_point_objective(config: Config) -> int:
    """How many seconds old the newest data in the store may be."""
    continuous = config.backup.continuous
    limit = max_archive_lag(continuous) if continuous else 2 * config.upkeep.backup
    return int(limit.total_seconds())


def record_recovery_point(run: Run, time: datetime | None, names: list[str]) -> None:
    """The store has all writes from before ``time``; None if it gives nothing back."""
    record(
        run,
        "recovery-point",
        time or 0,
        recovery_point_objective(run.config),
        names=names,
    )
