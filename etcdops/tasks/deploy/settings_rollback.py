"""Put back the previous files of a member that does not start with new settings.

etcd's own validation ends before it opens its data and its client port, and it cannot
check the unit. Some settings therefore fail only when the member starts.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from etcdops import paths
from etcdops.errors import HostError, LockLost, OpsError, Reason, cause, reason_lines
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.remote.cluster import health_gate, host_changes, rolling_restart
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback, roll_back
from etcdops.remote.cluster.start_order import begin_members, start_members
from etcdops.remote.hosts import apply
from etcdops.remote.hosts.facts import Facts, read_facts
from etcdops.remote.hosts.resources import Change, File, Resource, Symlink, diff
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tasks.deploy import pending_settings
from etcdops.tasks.deploy.pending_settings import PendingSettings

# Keyed by member name.
Members = Mapping[str, PendingSettings]


def restart_all(
    run: Run,
    facts: Facts,
    reasons: Mapping[str, str],
    changes: Changes,
    rollbacks: Mapping[str, Rollback] = {},
) -> None:
    """Restart the members in ``reasons`` one at a time, and roll back one that fails.

    Each member receives its ``changes`` just before its restart. ``rollbacks`` replaces
    the rollback of a member's settings. All mappings are keyed by member name.
    """
    for name, remaining in rolling_restart.one_by_one(run, [*reasons]):
        why = f" ({reasons[name]})" if reasons[name] else ""
        run.ui.step(f"Restart {name}{why}")
        member_changes = changes.get(name, ())
        pending = pending_settings.find(run.config, facts[name], member_changes)
        rollback = _rollback(run, {name: pending}) if pending.names else None
        send = partial(host_changes.push, run, {name: member_changes})
        rolling_restart.restart_member(
            run, name, remaining, send, rollbacks.get(name, rollback)
        )


def starting(
    run: Run,
    facts: Facts,
    names: Iterable[str],
    changes: Mapping[str, Sequence[Change]] = {},
    *,
    has_quorum: bool = True,
) -> AbstractContextManager[None]:
    """Return ``applying`` for a block that starts the members ``names``.

    A member is left alone if its previous settings may be what had stopped it.
    """
    settings = [
        pending_settings.find(run.config, facts[name], changes.get(name, ()))
        for name in names
    ]
    revertible = [pending for pending in settings if not pending.may_fix_failure]
    return applying(run, revertible, has_quorum=has_quorum)


@contextmanager
def applying(
    run: Run, settings: Sequence[PendingSettings], *, has_quorum: bool = True
) -> Iterator[None]:
    """Roll back the members that do not serve after the block has started them.

    No member can serve without a quorum, so then only a failed unit is rolled back.
    """
    members = {pending.facts.name: pending for pending in settings if pending.names}
    if not members:
        yield
        return
    with run.interrupts.defer():
        try:
            yield
            if has_quorum:
                _wait_until_serving(run, members)
            elif _failed(run, members):
                raise HostError("its unit has failed")
        except LockLost:
            raise
        except OpsError as error:
            find_down = _not_serving if has_quorum else _failed
            down = {name: members[name] for name in find_down(run, members)}
            if not down:
                raise
            rollback = _rollback(run, down, has_quorum=has_quorum)
            message = f"did not start with {rollback.new}: {cause(error).message}"
            raise roll_back(
                run, ", ".join(down), message, rollback.hint, rollback
            ) from None


def _rollback(run: Run, members: Members, *, has_quorum: bool = True) -> Rollback:
    names = [name for pending in members.values() for name in pending.names]
    settings = ", ".join(dict.fromkeys(names))
    hint = f"correct or revert {settings} in {run.path.name}"
    if run.task != "deploy" and any(
        pending_settings.saved_files(pending.facts) for pending in members.values()
    ):
        hint += "; then `inv configure`"

    def undo() -> None:
        try:
            _restart_with_previous_files(run, members, has_quorum=has_quorum)
        finally:
            _revert_others(run, [name for name in run.names if name not in members])

    return Rollback(
        new=f"the change of {settings}",
        old="the previous settings",
        is_serving_new=lambda: not _not_serving(run, members),
        undo=undo,
        hint=hint,
    )


def _not_serving(run: Run, names: Collection[str]) -> list[str]:
    views = query_members(run, [*names]).map(View.without_alarms)
    return [name for name in names if not (name in views and views[name].can_commit)]


def _failed(run: Run, names: Collection[str]) -> list[str]:
    time.sleep(health_gate.SETTLE)
    views = query_members(run, names, queries="")
    return [name for name, view in views.items() if view.has_failed]


def _wait_until_serving(run: Run, names: Collection[str]) -> None:
    """Wait for these members only, because others may be down on purpose."""
    time.sleep(health_gate.SETTLE)
    health_gate.wait_until(
        run,
        lambda: _not_serving(run, names),
        lambda down: [Reason("etcd is not serving", host=name) for name in down],
    )


def _previous_files(pending: PendingSettings) -> list[Resource]:
    return [File(path, text.encode()) for path, text in pending.previous.items()]


def _restart_with_previous_files(
    run: Run, members: Members, *, has_quorum: bool = True
) -> None:
    facts = run.fleet.try_all(read_facts, members)
    if not facts:
        facts.raise_errors()
    for name, error in facts.errors.items():
        run.ui.warn(f"{name} may still have the new settings: {error.message}")
    changes = {}
    names = []
    for name, now in facts.items():
        before = members[name].facts
        files = _previous_files(members[name])
        if before.installed_version in before.releases:
            files.append(Symlink(paths.CURRENT, before.installed_version))
        changes[name] = diff(files, now)
        # A member that still has its old process was never restarted.
        is_same = (now.boot_id, now.unit.pid) == (before.boot_id, before.unit.pid)
        if not (now.is_running and is_same):
            names.append(name)
    host_changes.push(run, changes, conf_is_tested=True)
    if has_quorum:
        start_members(run, dict.fromkeys(names, "restart"), names)
        _wait_until_serving(run, facts)
    else:
        # Otherwise, systemd delays the start until its own next attempt.
        stop = partial(apply.control_etcd, action="stop", seconds=run.timeout)
        run.fleet.all(stop, names)
        for name in names:  # members that start together delay each other
            begin_members(run, [name])
        if _failed(run, names):
            raise HostError("its unit has failed")
    if facts.errors:
        raise HostError(f"only {', '.join(facts)} could be rolled back")


def _revert_others(run: Run, names: Sequence[str]) -> None:
    """Withdraw the settings that the other members would fail with at their next start.

    Manual edits are only reported.
    """

    def revert(host: Host) -> str:
        facts = read_facts(host)
        pending = pending_settings.find(run.config, facts)
        if not pending.names:
            return ""
        change = f"the change of {', '.join(pending.names)}"
        if not pending_settings.saved_files(facts):
            return f"still has {change}, so etcd may not start again: `inv deploy`"
        apply.push(host, diff(_previous_files(pending), facts))
        return f"also reverted {change}, which etcd had not loaded yet"

    results = run.fleet.try_all(revert, names)
    skipped = [*results.errors, *run.excluded]
    outcomes = results | dict.fromkeys(skipped, "may still have the new settings")
    reasons = [Reason(text, host=name) for name, text in outcomes.items() if text]
    for line in reason_lines(reasons):
        run.ui.warn(line)
