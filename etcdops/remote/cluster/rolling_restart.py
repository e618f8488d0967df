"""Restart the members of a live cluster one at a time, each only while the whole
cluster is healthy.

If a member does not start with its new release or configuration, it gets the old one
back, and the run ends there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from etcdops import host_scripts
from etcdops.errors import HostError, LockLost, OpsError, Refused, Unhealthy, cause
from etcdops.formats.etcd import quorum_and_leader
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.remote.cluster import compare_data, health_gate, host_changes, leader
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts import apply
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, plan_lines, run_steps


@dataclass(frozen=True)
class Rollback:
    """How to bring a member that does not start with something ``new`` back to the
    ``old`` (texts for messages).

    ``is_serving_new``: whether the member commits, with what is new. It then stays as it
    is: another member is in trouble. ``verify`` raises if the member is back, but not
    as it should be. ``rollback_blocker``: why the member must not go back, '' if it may.
    ``cancel_hint``: how to cancel the whole change.
    """

    new: str
    old: str
    is_serving_new: Callable[[], bool]
    undo: Callable[[], None]
    verify: Callable[[], None] = lambda: None
    rollback_blocker: Callable[[], str] = lambda: ""
    cancel_hint: str = ""


def one_by_one(
    run: Run, names: Sequence[str], done: str = "restarted"
) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each member, the leader last, with those that come after it; ``done`` as
    for ``Interrupts.one_by_one``.

    First all members must hold the same data: a restart may make any of them the
    leader, and a leader with wrong data spreads it.
    """
    if not names:
        return
    views = health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)
    compare_data.require_same_data(run, views)
    run.announce(ClientImpact.RESTARTS)
    order = quorum_and_leader.leader_last(names, views)
    for index, name in enumerate(run.interrupts.one_by_one(order, done)):
        yield name, order[index + 1 :]


def rolling_step(
    run: Run,
    names: Sequence[str],
    steps_for: Callable[[str, Sequence[str]], Sequence[Step]],
    done: str,
) -> Step:
    """The steps of one member after the other, as ``one_by_one`` yields them.

    ``steps_for`` gets a member, and those that come after it. If another member leads by
    the time of this step, that one comes last.
    """

    def do() -> None:
        for name, remaining in one_by_one(run, names, done):
            run_steps(steps_for(name, remaining))

    return Step(plan_lines(step for name in names for step in steps_for(name, ())), do)


def restart_all(
    run: Run,
    reasons: Mapping[str, str],
    changes: Changes,
    rollbacks: Mapping[str, Rollback] = {},
) -> None:
    """Restart these members one by one, each for its reason, and send it its changes
    right before. ``rollbacks``: what undoes them if that fails, by member."""
    for name, remaining in one_by_one(run, [*reasons]):
        why = f" ({reasons[name]})" if reasons[name] else ""
        run.ui.step(f"Restart {name}{why}")
        member_changes = {name: changes.get(name, ())}
        send = partial(host_changes.push, run, member_changes)
        restart_member(run, name, remaining, send, rollbacks.get(name))


def restart_member(
    run: Run,
    name: str,
    remaining: Sequence[str],
    prepare: Callable[[], None],
    rollback: Rollback | None = None,
) -> None:
    """Restart one member while the cluster is healthy, and roll back if that fails.

    ``prepare`` is called just before the restart, and puts in place what the member
    reads when it starts. ``remaining``: the members that come after it; an error says that
    they were not touched.
    """
    wait_until_safe(run, name)
    failure_phrase = "could not be given"
    try:
        prepare()
        failure_phrase = "did not come back with"
        restart_and_wait(run, name)
        if rollback:
            rollback.verify()
    except OpsError as error:
        if isinstance(error, LockLost):
            failed: OpsError = error
            failed.message += f"; {name} was being restarted, and may be down"
        # A member that serves stays as it is: another one is in trouble, and two must
        # not be down.
        elif rollback is None or (
            isinstance(error, Unhealthy) and rollback.is_serving_new()
        ):
            failed = restart_error(run, name, error)
        else:
            message = f"{failure_phrase} {rollback.new}: {cause(error).message}"
            failed = roll_back(run, name, message, _hint(error), rollback)
        if remaining:
            failed.message += f"; {', '.join(remaining)} not changed"
        raise failed from None


def restart_error(run: Run, name: str, error: OpsError) -> OpsError:
    """The error to report: ``name`` did not start, or it did, and the cluster is not
    healthy."""
    if isinstance(error, Unhealthy):
        message = f"not healthy after the restart of {name}: {error.message}"
        return Unhealthy(message, hint=health_gate.resume_hint(run))
    hint = f"{_hint(error)}; once that is fixed: `{run.command}`"
    return HostError(cause(error).message, host=name, hint=hint)


def roll_back(
    run: Run, name: str, message: str, hint: str, rollback: Rollback
) -> OpsError:
    """Bring ``name`` back to what it was, if it may go back.

    Returns the error, which begins with ``message``.
    """
    if why := rollback.rollback_blocker():
        return HostError(
            f"{message}; {why}: {rollback.old} is not put back",
            host=name,
            hint=f"{hint}; `systemctl start etcd`; once it runs: `{run.command}`",
        )
    try:
        run.ui.step(f"Put {name} back to {rollback.old}")
        rollback.undo()
    except OpsError as error:
        return HostError(
            f"{message}; and putting it back to {rollback.old} failed:"
            f" {cause(error).message}",
            host=name,
            hint=f"`inv status`; {_hint(error)}; then `{run.command}`",
        )
    cancel = f"; {rollback.cancel_hint}" if rollback.cancel_hint else ""
    return HostError(
        f"{message}; it is back to {rollback.old}",
        host=name,
        hint=f"{hint}; once that is fixed: `{run.command}`{cancel}",
    )


def wait_until_safe(run: Run, name: str) -> None:
    """Wait until the cluster is healthy. If ``name`` leads, make another member the
    leader.

    ``Refused`` if the others have no quorum without ``name``. A full quota does not
    prevent a restart, because the restart may bring a larger one.
    """
    views = health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)
    _require_quorum_without(run, views, name)
    run.check_canary()
    # an election stops writes for a second, a handover does not
    if views[name].is_leader and len(views) > 1:
        leader.hand_over(run, views)
    # An upgrade that was killed may have left its temporary setting there.
    run.fleet.on(name, lambda host: host.run(host_scripts.RAFT_SNAPSHOT, "end"))


def require_third_member(run: Run, views: Views, names: Sequence[str]) -> None:
    """A dry run refuses to restart ``names`` in a cluster of two, as the run will when
    it comes to the first of them."""
    if run.dry_run and names and len(run.config.names) == 2:
        _require_quorum_without(run, views, names[0])


def _require_quorum_without(run: Run, views: Views, name: str) -> None:
    unsafe = quorum_and_leader.quorum_loss_reason(run.config.names, views, name)
    if not unsafe:
        return
    # with all members healthy, this is a cluster of two
    task = run.command.split()
    next_step = "the same command again"
    if "restart" in task:
        next_step = "`inv start`"
    elif "reboot" in task:
        next_step = "reboot both hosts, which starts it again"
    hint = f"a cluster of two members must be stopped for this: `inv stop`; then {next_step}"
    raise Refused(unsafe, host=name, hint=hint, kind="would-lose-quorum")


def restart_and_wait(run: Run, name: str) -> None:
    is_ready = run.fleet.on(
        name, lambda host: apply.control_etcd(host, "restart", seconds=run.timeout)
    )
    health_gate.wait_healthy(
        run,
        poll=health_gate.query_ignoring_nospace,
        settle=health_gate.SETTLE,
        is_ready=is_ready,
    )


def _hint(error: OpsError) -> str:
    return cause(error).hint or "on the host: `journalctl -u etcd -e`"
