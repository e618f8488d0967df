"""Restart the members of a live cluster one at a time, behind the health gate.

The run stops at the first member that fails. If the caller supplies a ``Rollback``,
that member is first returned to its old release or configuration, provided that this
is safe.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from etcdops import host_scripts
from etcdops.errors import HostError, LockLost, OpsError, Refused, Unhealthy, cause
from etcdops.formats.etcd import quorum_and_leader
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.remote.cluster import compare_data, health_gate, leader
from etcdops.remote.cluster.service import control_members
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, plan_lines, run_steps


class UnrelatedFailure(HostError):
    """A member fails in its previous state too, so the change is not the cause."""


@dataclass(frozen=True)
class Rollback:
    """How to undo a change to a member that fails to start with it.

    Attributes:
        new: A name for the new state, for messages, such as "etcd 3.6.0".
        old: A name for the previous state.
        is_serving_new: Returns whether the member can commit in the new state. If so,
            the problem lies with another member, and this one is not rolled back.
        undo: Restores the previous state.
        verify: Raises if the member has restarted but is not in the expected state.
        rollback_blocker: Returns why the member must not be rolled back, or ''.
        hint: What to correct if the member starts again after the rollback. By default,
            the hint comes from the member's error.
        cancel_hint: How to cancel the entire change.
    """

    new: str
    old: str
    is_serving_new: Callable[[], bool]
    undo: Callable[[], None]
    verify: Callable[[], None] = lambda: None
    rollback_blocker: Callable[[], str] = lambda: ""
    hint: str = ""
    cancel_hint: str = ""


def one_by_one(
    run: Run, names: Sequence[str], outcome: str = "restarted"
) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each member together with the members that remain, the leader last.

    First check that the cluster is healthy and that all members hold the same data,
    because a restart can make any of them the leader, and a leader spreads its corrupt
    data.
    """
    if not names:
        return
    views = health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)
    compare_data.require_same_data(run, views)
    run.announce_stop(names)
    run.announce(ClientImpact.RESTARTS)
    order = quorum_and_leader.leader_last(names, views)
    for index, name in enumerate(run.interrupts.one_by_one(order, outcome)):
        with run.ui.position(index + 1, len(order)):
            yield name, order[index + 1 :]


def rolling_step(
    run: Run,
    names: Sequence[str],
    steps_for: Callable[[str, Sequence[str]], Sequence[Step]],
    outcome: str,
) -> Step:
    """Return a step that runs each member's steps in turn, using ``one_by_one``.

    ``steps_for`` receives a member and the members that remain. The order is chosen
    when the step runs, so it differs from the plan if the leader has changed.
    """

    def do() -> None:
        for name, remaining in one_by_one(run, names, outcome):
            run_steps(steps_for(name, remaining))

    return Step(plan_lines(step for name in names for step in steps_for(name, ())), do)


def restart_member(
    run: Run,
    name: str,
    remaining: Sequence[str],
    prepare: Callable[[], None],
    rollback: Rollback | None,
) -> None:
    """Restart one member once the cluster is healthy, and roll back on failure.

    Args:
        remaining: The members still to be restarted, which an error lists as unchanged.
        prepare: Called just before the restart to install the member's new files.
    """
    wait_until_safe(run, name)
    failure_phrase = "could not be prepared for"
    hint = ""
    try:
        prepare()
        failure_phrase = "did not come back with"
        hint = rollback.hint if rollback else ""
        restart_and_wait(run, name)
        if rollback:
            rollback.verify()
    except OpsError as error:
        if isinstance(error, LockLost):
            failed: OpsError = error
            failed.message += f"; {name} was being restarted, and may be down"
        # Do not roll back a member that is serving. The problem then lies with another
        # member, and a second one must not go down.
        elif rollback is None or (
            isinstance(error, Unhealthy) and rollback.is_serving_new()
        ):
            failed = restart_error(run, name, error)
        else:
            message = f"{failure_phrase} {rollback.new}: {cause(error).message}"
            failed = roll_back(run, name, message, hint or _hint(error), rollback)
        if remaining:
            failed.message += f"; {', '.join(remaining)} not changed"
        raise failed from None


def restart_error(run: Run, name: str, error: OpsError) -> OpsError:
    """Return the error for a restart that failed or left the cluster unhealthy."""
    if isinstance(error, Unhealthy):
        message = f"the cluster is not healthy after restarting {name}: {error.message}"
        return Unhealthy(message, hint=health_gate.resume_hint(run))
    hint = f"{_hint(error)}; once that is fixed: `{run.command}`"
    return HostError(cause(error).message, host=name, hint=hint)


def roll_back(
    run: Run, name: str, message: str, hint: str, rollback: Rollback
) -> OpsError:
    """Roll back the member ``name`` if that is allowed.

    Return the error to raise, which is ``message`` followed by the outcome.
    """
    activity = f"{name} was being rolled back to {rollback.old}"
    with run.interrupts.rolling_back(activity):
        why = rollback.rollback_blocker()
    if why:
        return HostError(
            f"{message}; {why}: not rolling back to {rollback.old}",
            host=name,
            hint=f"{hint}; `inv start {name}`; once it is running: `{run.command}`",
        )
    try:
        run.ui.step(f"Roll {name} back to {rollback.old}")
        with run.interrupts.rolling_back(activity):
            rollback.undo()
    except UnrelatedFailure as error:
        return error
    except OpsError as error:
        return HostError(
            f"{message}; the rollback to {rollback.old} also failed:"
            f" {cause(error).message}",
            host=name,
            hint=f"`inv status`; {_hint(error)}; then `{run.command}`",
        )
    cancel = f"; {rollback.cancel_hint}" if rollback.cancel_hint else ""
    return HostError(
        f"{message}; rolled back to {rollback.old}",
        host=name,
        hint=f"{hint}; once that is fixed: `{run.command}`{cancel}",
    )


def wait_until_safe(run: Run, name: str) -> None:
    """Wait until the cluster is healthy, and move the leadership away from ``name``.

    Raise ``Refused`` if stopping ``name`` would break the quorum. A NOSPACE alarm does
    not block the restart, because the restart may be what raises the quota.
    """
    views = health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)
    _require_quorum_without(run, views, name)
    run.check_canary()
    # An election blocks writes for a second, whereas a transfer does not.
    if views[name].is_leader and len(views) > 1:
        leader.hand_over(run, views)
    # An upgrade that was killed may have left its temporary setting behind.
    run.fleet.on(name, lambda host: host.run(host_scripts.RAFT_SNAPSHOT, "end"))


def require_third_member(run: Run, views: Views, names: Sequence[str]) -> None:
    """In a dry run, refuse a rolling restart of a two-member cluster.

    A real run refuses when it reaches the first of ``names``.
    """
    if run.dry_run and names and len(run.config.names) == 2:
        _require_quorum_without(run, views, names[0])


def _require_quorum_without(run: Run, views: Views, name: str) -> None:
    unsafe = quorum_and_leader.quorum_loss_reason(run.config.names, views, name)
    if not unsafe:
        return
    # All members are healthy at this point, so the cluster must have only two.
    task = run.command.split()
    next_step = "run the same command again"
    if "restart" in task:
        next_step = "`inv start`"
    elif "reboot" in task:
        next_step = "reboot both hosts, which starts it again"
    hint = (
        f"a two-member cluster must be stopped for this: `inv stop`; then {next_step}"
    )
    raise Refused(unsafe, host=name, hint=hint, kind="would-lose-quorum")


def restart_and_wait(run: Run, name: str) -> None:
    run.restarted.add(name)
    is_ready = control_members(run, {name: "restart"})[name]
    health_gate.wait_healthy(
        run,
        poll=health_gate.query_ignoring_nospace,
        settle=health_gate.SETTLE,
        is_ready=is_ready,
    )
    run.resume_dependents()


def _hint(error: OpsError) -> str:
    return cause(error).hint or "on the host: `journalctl -u etcd -e`"
