"""The health gate: before and after a run touches a live member, it waits here until
the whole cluster is healthy.

etcd/cluster_health.py decides whether it is, from what every member answers.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from typing import TypeVar

from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons
from etcdops.formats.etcd import etcdctl_output
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views, has_lost_quorum
from etcdops.formats.etcd.why_unhealthy import no_member_error
from etcdops.remote.cluster.query_members import query_member, query_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

POLL_INTERVAL = 0.2  # seconds between two looks at the members, if they answer quickly
# After a slow look, the pause is as long as the look, up to so many seconds. So busy
# hosts are asked less often.
MAX_POLL_INTERVAL = 1.0
ALARM_HINTS = {
    etcdctl_output.NOSPACE: "to free space and clear the alarm: `inv space`",
    etcdctl_output.CORRUPT: "to find the member whose data differs: `inv check-data`",
}
MESSAGE_DELAY = 2.0  # seconds of waiting before the operator is told why
MESSAGE_INTERVAL = 5.0  # seconds between two such messages
# Seconds for which the cluster must stay healthy, because a member may fail right after
# it has come up.
SETTLE = 1.0
# The same for a member that has ended by itself before. systemd starts it again after
# five seconds, so one look before that shows whether it has ended.
SETTLE_AFTER_FAILURE = 4.0

T = TypeVar("T")


def alarm_hint(kinds: Collection[str]) -> str:
    """What ends alarms of these kinds."""
    return "; ".join(hint for kind, hint in ALARM_HINTS.items() if kind in kinds)


def query_ignoring_nospace(host: Host) -> View:
    """``query_member``, for a change that is allowed while the quota is full."""
    return query_member(host).without_nospace()


def query_ignoring_alarms(host: Host) -> View:
    """``query_member``, for a change of the membership: it is allowed under any alarm,
    because it is the cure for some."""
    return query_member(host).without_alarms()


def require_quorum(run: Run, error: type[OpsError] = OpsError) -> None:
    """Raise this ``error`` if no member can commit.

    It says why, which etcdctl does not.
    """
    views = query_members(run)
    is_undeployed = bool(views) and all(view.is_new for view in views.values())
    if is_undeployed or has_lost_quorum(views):
        raise no_member_error("can commit", views, error)


def wait_until(
    run: Run,
    poll: Callable[[], T],
    blockers: Callable[[T], Sequence[Reason]],
    *,
    seconds: float | None = None,
    accept_on_timeout: Callable[[T], bool] = lambda result: False,
    interval: Callable[[], float] = lambda: POLL_INTERVAL,
) -> T:
    """Call ``poll`` until nothing is ``blockers`` from its result, and return that
    result.

    ``blockers`` returns the reasons to wait; they are shown to the operator. After
    ``seconds`` (else ``run.timeout``) a result that is ``accept_on_timeout`` is returned; any
    other ends the run with ``Unhealthy``. ``interval``: seconds until the next look; after
    a slow one it is longer, see ``MAX_POLL_INTERVAL``.
    """
    limit = run.timeout if seconds is None else seconds
    started_at = time.monotonic()
    reported: tuple[Reason, ...] = ()
    next_message_at = started_at + MESSAGE_DELAY
    while True:
        polled_at = time.monotonic()
        result = poll()
        reasons = tuple(blockers(result))
        now = time.monotonic()
        if not reasons or (now - started_at >= limit and accept_on_timeout(result)):
            return result
        if now - started_at >= limit:
            raise Unhealthy(join_reasons(reasons), hint=resume_hint(run))
        if now >= next_message_at and reasons != reported:
            run.ui.line(f"waiting: {join_reasons(reasons)}")
            reported = reasons
            next_message_at = now + MESSAGE_INTERVAL
        time.sleep(max(interval(), min(now - polled_at, MAX_POLL_INTERVAL)))


def resume_hint(run: Run) -> str:
    return f"to see every member: `inv status`; then `{run.command}`"


def wait_healthy(
    run: Run,
    *,
    poll: Callable[[Host], View] = query_member,
    seconds: float | None = None,
    settle: float = 0.0,
    is_ready: bool = False,
) -> Views:
    """Wait until the cluster has been healthy for ``settle`` seconds; returns what
    every member answered then.

    ``Unhealthy`` with all remaining reasons when the time is up. A full quota ends the
    wait at once if it is the only reason: waiting does not free space. ``is_ready``:
    the member that was restarted has just said so, so ``settle`` begins now, and the
    first look comes at its end.
    """
    healthy_since: float | None = None
    if is_ready:
        healthy_since = time.monotonic()
        time.sleep(settle)  # one look is enough then: see `pause`

    def blockers(views: Views) -> Sequence[Reason]:
        nonlocal healthy_since
        verdict = check_health(run.config.names, views)
        if not verdict:
            healthy_since = None
            if check_health(run.config.names, views.map(View.without_nospace)):
                raise Unhealthy(str(verdict), hint=ALARM_HINTS[etcdctl_output.NOSPACE])
            return verdict.reasons
        now = time.monotonic()
        healthy_since = healthy_since or now
        if now - healthy_since >= settle:
            return ()
        return [Reason(f"healthy now; it must stay so for {settle:g} s")]

    def interval() -> float:
        if healthy_since is None:
            return POLL_INTERVAL
        # One look at the end of that time is enough: etcd.service starts a failed
        # member again after five seconds.
        return max(healthy_since + settle - time.monotonic(), 0.0)

    return wait_until(
        run,
        lambda: run.fleet.try_all(poll),
        blockers,
        seconds=seconds,
        interval=interval,
    )
