"""Record the store's recovery point on the hosts, which export it as a metric."""

from datetime import datetime

from etcdops.config.settings import Config
from etcdops.recovery.repository.store_health import max_archive_lag
from etcdops.recovery.snapshots.record_metrics import record
from etcdops.remote.runs.run import Run


def recovery_point_objective(config: Config) -> int:
    """Return the maximum acceptable age of the store's newest data, in seconds."""
    continuous = config.backup.continuous
    limit = max_archive_lag(continuous) if continuous else 2 * config.upkeep.backup
    return int(limit.total_seconds())


def record_recovery_point(run: Run, time: datetime | None, names: list[str]) -> None:
    """Record on the hosts in ``names`` that the store has all writes before ``time``.

    Pass None if nothing can be restored from the store.
    """
    record(
        run,
        "recovery-point",
        time or 0,
        recovery_point_objective(run.config),
        names=names,
    )
