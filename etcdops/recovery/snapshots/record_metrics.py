"""Record backups, test restores and upkeep runs on the hosts, for their metrics."""

from datetime import datetime
from typing import Literal

from etcdops import host_scripts
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.remote.runs.run import Run


def record(
    run: Run,
    event: Literal["backup", "drill", "upkeep", "recovery-point"],
    *values: datetime | int | None,
    names: list[str] | None = None,
) -> None:
    """Record an event's ``values`` on the hosts ``names``, or on all hosts if None.

    Hosts that are unreachable or do not export metrics are skipped. So are those of
    another cluster, where the event would hide a missing backup.
    """
    numbers = [
        str(int(value.timestamp()) if isinstance(value, datetime) else value)
        for value in values
        if value is not None
    ]
    script = host_scripts.RECORD_METRICS.after('[ -z "${other_cluster:-}" ] || exit 0')
    run.fleet.try_all(lambda host: host.run(script, event, *numbers), names)


def exporting_members(views: Views) -> list[str]:
    """Return the members whose hosts export metrics."""
    return [name for name, view in views.items() if view.exports_metrics]
