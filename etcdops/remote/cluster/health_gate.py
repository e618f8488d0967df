"""The health gate: wait for a healthy cluster before and after changing a member.

This keeps a rolling operation from taking down a second member while the first is still
recovering. The health criteria are in ``formats.etcd.cluster_health``.
"""

import time
from collections.abc import Callable, Collection, Sequence

from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons
from etcdops.formats.etcd import etcdctl_output
from etcdops.formats.etcd.cluster_health import ALARM_HINTS, check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views, has_lost_quorum
from etcdops.formats.etcd.why_unhealthy import no_member_error
from etcdops.remote.cluster.query_members import query_member, query_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

POLL_INTERVAL = 0.2  # default polling interval, in seconds
# To go easy on busy hosts, the interval grows to match the duration of the last poll,
# up to this many seconds.
MAX_POLL_INTERVAL = 1.0
MESSAGE_DELAY = 2.0  # seconds before the first "waiting" message
MESSAGE_INTERVAL = 5.0  # minimum seconds between "waiting" messages
# How many seconds the cluster must stay healthy, since a member can crash right after
# startup.
SETTLE = 1.0
# The settle time for a member that has crashed before. Keep it below RestartSec=5 in
# etcd.service, or systemd could restart the member before a poll notices the crash.
SETTLE_AFTER_FAILURE = 4.0


def alarm_hint(kinds: Collection[str]) -> str:
    """Return a hint on how to resolve alarms of the given kinds."""
    return "; ".join(hint for kind, hint in ALARM_HINTS.items() if kind in kinds)


def query_ignoring_nospace(host: Host) -> View:
    """Query a member for an operation that is allowed despite a NOSPACE alarm."""
    return query_member(host).without_nospace()


def query_ignoring_alarms(host: Host) -> View:
    """Query a member for an operation that is allowed despite any alarm.

    Membership changes need this because replacing a member is how some alarms are
    resolved.
    """
    return query_member(host).without_alarms()


def require_quorum(run: Run, error: type[OpsError] = OpsError) -> Views:
    """Raise ``error`` if the cluster is known to have no quorum or is not deployed.

    Unlike etcdctl's own error, the message explains what is wrong with each member.
    Otherwise, return the members' responses.
    """
    views = query_members(run)
    is_undeployed = bool(views) and all(view.is_new for view in views.values())
    if is_undeployed or has_lost_quorum(views):
        raise no_member_error("no member can commit", views, error)
    return views


def wait_until[T](
    run: Run,
    poll: Callable[[], T],
    blockers: Callable[[T], Sequence[Reason]],
    *,
    seconds: float | None = None,
    accept_on_timeout: Callable[[T], bool] = lambda result: False,
    interval: Callable[[], float] = lambda: POLL_INTERVAL,
) -> T:
    """Poll until there is no reason left to wait, and return the last result.

    Raise ``Unhealthy`` with the remaining reasons on timeout.

    Args:
        poll: Fetches the current state.
        blockers: Returns the reasons to keep waiting, which are shown to the operator.
        seconds: The timeout. Defaults to ``run.timeout``.
        accept_on_timeout: On timeout, decides whether to accept the last result anyway.
        interval: Returns the delay before the next poll, in seconds. A slow poll can
            extend it (see ``MAX_POLL_INTERVAL``).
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
            raise Unhealthy(
                f"timed out after {limit:g} s", details=reasons, hint=resume_hint(run)
            )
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
    """Wait until the cluster has been healthy for ``settle`` seconds.

    Return each member's status from the last poll. Raise ``Unhealthy`` on timeout, or
    immediately if a NOSPACE alarm is the only problem, since waiting will not clear it.

    Pass ``is_ready`` if the restarted member has just notified systemd that it is
    ready. The settle time then starts now instead of at the first healthy poll.
    """
    healthy_since: float | None = None
    if is_ready:
        healthy_since = time.monotonic()
        time.sleep(settle)  # a single poll afterward is enough; see interval()

    def blockers(views: Views) -> Sequence[Reason]:
        nonlocal healthy_since
        verdict = check_health(run.config.names, views)
        if not verdict:
            healthy_since = None
            if check_health(run.config.names, views.map(View.without_nospace)):
                raise Unhealthy(
                    "the quota is full",
                    details=verdict.reasons,
                    hint=ALARM_HINTS[etcdctl_output.NOSPACE],
                )
            return verdict.reasons
        now = time.monotonic()
        healthy_since = healthy_since or now
        if now - healthy_since >= settle:
            return ()
        return [
            Reason(f"the cluster is healthy but must stay healthy for {settle:g} s")
        ]

    def interval() -> float:
        if healthy_since is None:
            return POLL_INTERVAL
        # Sleep through the rest of the settle time. A member that crashes meanwhile
        # will still be down, because systemd waits five seconds to restart it.
        return max(healthy_since + settle - time.monotonic(), 0.0)

    return wait_until(
        run,
        lambda: run.fleet.try_all(poll),
        blockers,
        seconds=seconds,
        interval=interval,
    )
