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
from etcdops.formats.etcd.quorum_and_leader import Views, is_without_quorum
from etcdops.formats.etcd.why_unhealthy import no_member
from etcdops.remote.cluster.query_members import ask_member, ask_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

POLL = 0.2  # seconds between two looks at the members, if they answer quickly
# After a slow look, the pause is as long as the look, up to so many seconds. So busy
# hosts are asked less often.
MAX_POLL = 1.0
ALARM_HINTS = {
    etcdctl_output.NOSPACE: "to free space and clear the alarm: `inv space`",
    etcdctl_output.CORRUPT: "to find the member whose data differs: `inv check-data`",
}
FIRST_MESSAGE = 2.0  # seconds of waiting before the operator is told why
NEXT_MESSAGE = 5.0  # seconds between two such messages
# Seconds for which the cluster must stay healthy, because a member may fail right after
# it has come up.
SETTLE = 1.0
# The same for a member that has ended by itself before. systemd starts it again after
# five seconds, so one look before that shows whether it has ended.
SETTLE_AFTER_FAILURE = 4.0

T = TypeVar("T")


def alarm_hint(kinds: Collection[str]) -> str:
    """What ends alarms of these kinds."""
    return "; ".join(way for kind, way in ALARM_HINTS.items() if kind in kinds)


def ask_ignoring_nospace(host: Host) -> View:
    """``ask_member``, for a change that is allowed while the quota is full."""
    return ask_member(host).without_nospace()


def ask_ignoring_alarms(host: Host) -> View:
    """``ask_member``, for a change of the membership: it is allowed under any alarm,
    because it is the cure for some."""
    return ask_member(host).without_alarms()


def require_quorum(run: Run, error: type[OpsError] = OpsError) -> None:
    """Raise this ``error`` if no member can commit.

    It says why, which etcdctl does not.
    """
    views = ask_members(run)
    nothing_here = bool(views) and all(view.is_new for view in views.values())
    if nothing_here or is_without_quorum(views):
        raise no_member("can commit", views, error)


def wait_until(
    run: Run,
    look: Callable[[], T],
    missing: Callable[[T], Sequence[Reason]],
    *,
    seconds: float | None = None,
    enough: Callable[[T], bool] = lambda seen: False,
    pause: Callable[[], float] = lambda: POLL,
) -> T:
    """Call ``look`` until nothing is ``missing`` from its result, and return that
    result.

    ``missing`` returns the reasons to wait; they are shown to the operator. After
    ``seconds`` (else ``run.timeout``) a result that is ``enough`` is returned; any
    other ends the run with ``Unhealthy``. ``pause``: seconds until the next look; after
    a slow one it is longer, see ``MAX_POLL``.
    """
    limit = run.timeout if seconds is None else seconds
    began = time.monotonic()
    said: tuple[Reason, ...] = ()
    due = began + FIRST_MESSAGE
    while True:
        asked = time.monotonic()
        seen = look()
        reasons = tuple(missing(seen))
        now = time.monotonic()
        if not reasons or (now - began >= limit and enough(seen)):
            return seen
        if now - began >= limit:
            raise Unhealthy(join_reasons(reasons), hint=resume_hint(run))
        if now >= due and reasons != said:
            run.ui.line(f"waiting: {join_reasons(reasons)}")
            said = reasons
            due = now + NEXT_MESSAGE
        time.sleep(max(pause(), min(now - asked, MAX_POLL)))


def resume_hint(run: Run) -> str:
    return f"to see every member: `inv status`; then `{run.command}`"


def wait_healthy(
    run: Run,
    *,
    look: Callable[[Host], View] = ask_member,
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

    def missing(views: Views) -> Sequence[Reason]:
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

    def pause() -> float:
        if healthy_since is None:
            return POLL
        # One look at the end of that time is enough: etcd.service starts a failed
        # member again after five seconds.
        return max(healthy_since + settle - time.monotonic(), 0.0)

    return wait_until(
        run, lambda: run.fleet.try_all(look), missing, seconds=seconds, pause=pause
    )
