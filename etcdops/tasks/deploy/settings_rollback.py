"""Put back the previous files of a member that does not start with new settings.

etcd's own validation ends before it opens its data and its client port, and it cannot
check the unit. Some settings therefore fail only when the member starts.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from etcdops import paths
from etcdops.errors import LockLost, OpsError, cause
from etcdops.formats.etcd.flags import flag_for_variable
from etcdops.remote.cluster import health_gate, host_changes
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback, roll_back
from etcdops.remote.cluster.start_order import start_members
from etcdops.remote.hosts.facts import (
    CA_VARIABLES,
    Facts,
    HostFacts,
    differing_keys,
    read_facts,
)
from etcdops.remote.hosts.render import quoted
from etcdops.remote.hosts.resources import (
    Change,
    File,
    Resource,
    Symlink,
    diff,
    facts_after,
)
from etcdops.remote.hosts.unit_file import unit_lines
from etcdops.remote.runs.run import Run


def changed_settings(facts: HostFacts, changes: Sequence[Change]) -> list[str]:
    """Return the flags and unit keys that change for an existing member of ours."""
    if not facts.identity or facts.runtime.is_adopted:
        return []
    conf = facts_after(changes, facts).conf
    names = _differing_flags(facts.running or facts.conf, conf)
    for change in changes:
        match change.resource:
            case File(paths.UNIT, bytes(content)):
                lines = {*unit_lines(content.decode())} ^ {*unit_lines(facts.unit_text)}
                names += sorted(
                    {f"cluster.unit.{name}.{key}" for name, key, _ in lines}
                )
    return names


def _differing_flags(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Return the flags that differ, except those that only the first start reads."""
    return [
        flag_for_variable(name)
        for name in differing_keys(old, new)
        if name.startswith("ETCD_")
        and not name.startswith(("ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_ADVERTISE_"))
    ]


def previous_files(facts: HostFacts) -> list[Resource]:
    """Return the settings and the release that the member last started with."""
    texts = dict(facts.setting_files)
    # After `inv configure`, only the process still has the previous settings.
    if facts.running and _differing_flags(facts.running, facts.conf):
        texts[paths.CONF] = "".join(
            f"{name}={quoted(value)}\n"
            for name, value in facts.running.items()
            if name not in CA_VARIABLES.values()
        )
    files: list[Resource] = [File(path, text.encode()) for path, text in texts.items()]
    if facts.installed_version in facts.releases:
        files.append(Symlink(paths.CURRENT, facts.installed_version))
    return files


def for_members(run: Run, facts: Facts, changes: Changes) -> Rollback | None:
    """Return the rollback of the members in ``facts``, if their settings change."""
    settings = ", ".join(
        dict.fromkeys(
            setting
            for name, fact in facts.items()
            for setting in changed_settings(fact, changes[name])
        )
    )
    if not settings:
        return None
    return Rollback(
        new=f"the change of {settings}",
        old="the previous settings",
        is_serving_new=lambda: not _not_serving(run, facts),
        undo=lambda: _undo(run, facts),
        hint=f"correct or revert {settings} in {run.path.name}",
    )


def _not_serving(run: Run, facts: Facts) -> Facts:
    views = query_members(run, [*facts])
    return {
        name: fact
        for name, fact in facts.items()
        if not (name in views and views[name].can_commit)
    }


def _undo(run: Run, before: Facts) -> None:
    current = run.fleet.all(read_facts, before)
    changes = {
        name: diff(previous_files(before[name]), current[name]) for name in before
    }
    host_changes.push(run, changes, conf_is_tested=True)
    # A member that still has its old process was never restarted.
    names = [
        name
        for name, fact in current.items()
        if not fact.is_running or fact.unit.pid != before[name].unit.pid
    ]
    start_members(run, dict.fromkeys(names, "restart"), names)
    health_gate.wait_healthy(
        run, poll=health_gate.query_ignoring_nospace, settle=health_gate.SETTLE
    )


@contextmanager
def for_stopped(run: Run, stopped: Facts, changes: Changes) -> Iterator[None]:
    """If the block fails, roll back the ``stopped`` members that are still down.

    A member is left alone if its previous settings may be what had stopped it.
    """
    try:
        yield
    except OpsError as error:
        candidates = {
            name: fact
            for name, fact in stopped.items()
            if changed_settings(fact, changes[name])
            and not (fact.view.has_failed or fact.is_manually_edited(paths.CONF))
        }
        if not candidates or isinstance(error, LockLost):
            raise
        down = _not_serving(run, candidates)
        rollback = for_members(run, down, changes)
        if rollback is None:
            raise
        message = f"did not start with {rollback.new}: {cause(error).message}"
        raise roll_back(
            run, ", ".join(down), message, rollback.hint, rollback
        ) from None
