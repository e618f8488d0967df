"""Check each member's database size against its quota, now and after a restart.

etcd itself reports a full quota only after it has rejected a write.
"""

from collections.abc import Iterator
from contextlib import suppress

from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import NOSPACE
from etcdops.formats.etcd.quorum_and_leader import Views, statuses_of
from etcdops.formats.etcd.quota_and_defrag import FULL, NEARLY_FULL, quota
from etcdops.output import format_size
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.restart_state import NEXT_START

FREE_UP_SPACE = "to free space, unless live keys fill the quota: `inv space`"


def too_full(views: Views) -> Iterator[Reason]:
    for name, current, after_restart in _usage_ratios(views):
        if current > FULL:
            when = "the next write will be" if current >= 1 else "writes will soon be"
            yield Reason(
                f"{_describe_usage(current)}, so {when} rejected", FREE_UP_SPACE, name
            )
        elif after_restart >= 1:
            size = format_size(statuses_of(views)[name].db_size)
            yield Reason(
                "it would reject all writes after a restart, because the quota"
                f" configured on its host is smaller than its database ({size})",
                "raise quota-backend-bytes in cluster.settings, then `inv deploy`",
                name,
            )


def nearly_full(views: Views) -> Iterator[Reason]:
    for name, current, _ in _usage_ratios(views):
        if NEARLY_FULL < current <= FULL:
            yield Reason(_describe_usage(current), FREE_UP_SPACE, name)


def _describe_usage(ratio: float) -> str:
    return f"its database uses {100 * ratio:.0f} % of the quota"


def _usage_ratios(views: Views) -> Iterator[tuple[str, float, float]]:
    """Yield each member's name and its quota usage, now and after a restart.

    Skip members that report a NOSPACE alarm, since the alarm is reported anyway.
    """
    for name, status in statuses_of(views).items():
        if NOSPACE not in views[name].alarm_kinds:
            start = NEXT_START.of(views[name])
            size = status.db_size
            yield (
                name,
                _usage_ratio(size, start.running),
                _usage_ratio(size, start.settings),
            )


def _usage_ratio(size: int, settings: EffectiveSettings) -> float:
    """Return the fraction of the quota in use, or 0 if it is disabled or unknown."""
    with suppress(ValueError, ZeroDivisionError):
        if settings.values:
            return size / quota(settings.get("quota-backend-bytes"))
    return 0.0
