"""Start existing members, and roll back pending settings that they fail with."""

from collections.abc import Collection, Mapping, Sequence

from etcdops.remote.cluster.settings_rollback import starting
from etcdops.remote.cluster.start_order import begin_members, start_without_rollback
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.resources import Change
from etcdops.remote.runs.run import Run


def start_members(
    run: Run,
    facts: Facts,
    verbs: Mapping[str, str],
    changes: Mapping[str, Sequence[Change]] = {},
    *,
    size: int = 0,
    can_serve: bool = True,
    waits: bool = True,
    keep: Mapping[str, str] = {},
) -> None:
    """Start members together, and roll back those that fail with new settings.

    Args:
        facts: The hosts' facts from before ``changes``.
        verbs: The systemctl command for each member, "start" or "restart".
        changes: The changes that this run has already made, by member name.
        size: The database size in bytes, if known. It extends the timeout.
        can_serve: Whether the members should serve afterward. If not, as without a
            quorum, only a member whose unit fails is rolled back.
        waits: Whether to wait until the members are ready.
        keep: The variables in etcd.conf that a rollback must not revert.
    """
    run.restarted.update(name for name, verb in verbs.items() if verb == "restart")
    with starting(run, facts, verbs, changes, has_quorum=can_serve, keep=keep):
        if waits:
            with_data = [name for name in verbs if facts[name].has_data]
            start_without_rollback(run, verbs, with_data, size)
        else:
            begin_members(run, verbs)
    if run.dependents.scope == "any":  # a restore has to verify the data first
        run.resume_dependents()


def restart_unresponsive(
    run: Run,
    facts: Facts,
    names: Collection[str],
    changes: Mapping[str, Sequence[Change]] = {},
) -> None:
    """Restart members that are running but do not respond to clients.

    They are restarted one at a time, because they may still be voting and be needed for
    the quorum.
    """
    for name in names:
        run.ui.step(f"Restart {name}, where etcd is not responding")
        start_members(run, facts, {name: "restart"}, changes)
