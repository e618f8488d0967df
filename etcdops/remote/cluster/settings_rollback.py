"""Put back the previous files of a member that does not start with new settings.

etcd's own validation ends before it opens its data and its client port, and it cannot
check the unit. Some settings therefore fail only when the member starts. If it fails
with the previous files too, the settings are not the cause, and the new files return.

An operator's drop-in is left in place: its previous content is unknown, and removing it
could change the data directory or drop a restriction.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from etcdops import paths
from etcdops.errors import HostError, LockLost, OpsError, Reason, cause, reason_lines
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.remote.cluster import (
    health_gate,
    host_changes,
    pending_settings,
    rolling_restart,
)
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.pending_settings import PendingSettings
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback, UnrelatedFailure, roll_back
from etcdops.remote.cluster.service import control_members
from etcdops.remote.cluster.start_order import begin_members, start_without_rollback
from etcdops.remote.hosts import apply
from etcdops.remote.hosts.facts import Facts, HostFacts, read_facts
from etcdops.remote.hosts.resources import Change, File, Resource, Symlink, diff
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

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


@contextmanager
def starting(
    run: Run,
    facts: Facts,
    names: Iterable[str],
    changes: Mapping[str, Sequence[Change]] = {},
    *,
    has_quorum: bool = True,
    keep: Mapping[str, str] = {},
) -> Iterator[None]:
    """Roll back the members that do not serve after the block has started them.

    ``start_members`` applies this, and describes the arguments. Use it directly only
    where etcd starts by other means, such as a reboot.
    """
    members = {}
    for name in names:
        pending = pending_settings.find(run.config, facts[name], changes.get(name, ()))
        if keep:  # these variables fix the failure, and they stay
            pending = pending.keeping(keep)
        if pending.names and (keep or not pending.may_fix_failure):
            members[name] = pending
    if not members:
        yield
        return
    with run.interrupts.defer():
        try:
            yield
            _require_up(run, members, has_quorum=has_quorum)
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
    if any(pending_settings.saved_files(pending.facts) for pending in members.values()):
        until = "your next deploy"
        if run.task.name != "deploy":
            hint += "; then `inv configure`"
            until = "then"
        if run.config.backup.include_folder:  # configure has shared the change
            hint += f"; until {until}, colleagues receive this change from the store"

    def undo() -> None:
        others = [name for name in run.names if name not in members]
        try:
            _restart_with_previous_files(run, members, has_quorum=has_quorum)
        except OpsError as error:
            if not isinstance(error, UnrelatedFailure):
                _revert_others(run, others)
            raise
        _revert_others(run, others)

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


def _failed(run: Run, names: Collection[str]) -> dict[str, View]:
    time.sleep(health_gate.SETTLE)
    views = query_members(run, names, queries="")
    return {name: view for name, view in views.items() if view.has_failed}


def _require_up(run: Run, names: Collection[str], *, has_quorum: bool) -> None:
    """Raise unless the members serve or, without a quorum, at least keep running."""
    if has_quorum:
        _wait_until_serving(run, names)
        return
    for view in _failed(run, names).values():
        failure = view.service.failure if view.service else ""
        raise HostError(failure or "its unit has failed")


def _wait_until_serving(run: Run, names: Collection[str]) -> None:
    """Wait for these members only, because others may be down on purpose."""
    time.sleep(health_gate.SETTLE)
    health_gate.wait_until(
        run,
        lambda: _not_serving(run, names),
        lambda down: [Reason("etcd is not serving", host=name) for name in down],
    )


def _files(texts: Mapping[str, str], facts: HostFacts) -> list[Resource]:
    """Return these files, and the link to the release in ``facts``."""
    files: list[Resource] = [File(path, text.encode()) for path, text in texts.items()]
    if facts.installed_version in facts.releases:
        files.append(Symlink(paths.CURRENT, facts.installed_version))
    return files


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
        changes[name] = diff(_files(members[name].previous, before), now)
        # A member that still has its old process was never restarted.
        is_same = (now.boot_id, now.unit.pid) == (before.boot_id, before.unit.pid)
        if not (now.is_running and is_same):
            names.append(name)
    host_changes.push(run, changes, conf_is_tested=True)
    try:
        if has_quorum:
            start_without_rollback(run, dict.fromkeys(names, "restart"), names)
        else:
            _restart_without_waiting(run, names)
        _require_up(run, facts, has_quorum=has_quorum)
    except LockLost:
        raise
    except OpsError as error:
        if len(names) < len(members) or _may_have_helped(run, facts):
            raise
        _put_new_files_back(run, members, facts)
        raise UnrelatedFailure(
            f"{cause(error).message}; it fails with the previous settings too, so the"
            " new ones stay",
            host=", ".join(names),
            hint=STATUS_HINT,
        ) from None
    if facts.errors:
        raise HostError(f"only {', '.join(facts)} could be rolled back")


def _may_have_helped(run: Run, with_new_files: Facts) -> bool:
    """Return whether any member gets further with its previous files.

    One that crashed with the new files may now only be waiting for a quorum.
    """
    views = query_members(run, [*with_new_files]).map(View.without_alarms)
    return bool(views.errors) or any(
        view.can_commit
        or (with_new_files[name].view.has_failed and not view.has_failed)
        for name, view in views.items()
    )


def _put_new_files_back(run: Run, members: Members, with_new_files: Facts) -> None:
    """Undo a rollback. The settings stay pending, since they have not served yet."""
    run.ui.step(f"Put the new settings back on {', '.join(members)}")
    changes = {}
    for name, now in run.fleet.all(read_facts, members).items():
        new = with_new_files[name]
        record = pending_settings.record_file(members[name].record(new.conf))
        changes[name] = diff([record, *_files(new.setting_files, new)], now)
    host_changes.push(run, changes, conf_is_tested=True)
    _restart_without_waiting(run, [*members])


def _restart_without_waiting(run: Run, names: Sequence[str]) -> None:
    # Otherwise, systemd delays the start until its own next attempt.
    control_members(run, dict.fromkeys(names, "stop"))
    for name in names:  # members that start together delay each other
        begin_members(run, [name])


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
        apply.push(host, diff(_files(pending.previous, facts), facts))
        return f"also reverted {change}, which etcd had not loaded yet"

    results = run.fleet.try_all(revert, names)
    skipped = [*results.errors, *run.excluded]
    outcomes = results | dict.fromkeys(skipped, "may still have the new settings")
    reasons = [Reason(text, host=name) for name, text in outcomes.items() if text]
    for line in reason_lines(reasons):
        run.ui.warn(line)
