"""Tells the members when a backup was made or tested here, or upkeep ran, for the
metrics that they export."""

from __future__ import annotations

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
    """Record ``values`` on the hosts ``names`` (None: all), as far as they answer and
    export metrics."""
    numbers = [
        str(int(value.timestamp()) if isinstance(value, datetime) else value)
        for value in values
        if value is not None
    ]
    run.fleet.try_all(
        lambda host: host.run(host_scripts.RECORD_METRICS, event, *numbers), names
    )


def exporting_members(views: Views) -> list[str]:
    """The members whose hosts export metrics: the others need not be told."""
    return [name for name, view in views.items() if view.exports_metrics]
