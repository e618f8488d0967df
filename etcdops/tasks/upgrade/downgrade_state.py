"""Enable, cancel and wait for a downgrade with `etcdctl downgrade`.

While a downgrade is enabled, the members write only what the older release can read,
and etcd does not raise the cluster version.
"""

from collections.abc import Callable

from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import EndpointStatus
from etcdops.formats.etcd.quorum_and_leader import Views, voters
from etcdops.formats.etcd.releases import minor, parse_version
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.run_etcdctl import etcdctl
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.upgrade.raft_log import VERSION_TIMEOUT


def enable(run: Run, step: VersionStep) -> Step:
    """Return the step that enables the downgrade, unless it is already enabled."""
    name = run.names[0]
    older = minor(step.end)

    def do() -> None:
        statuses = voters(query_members(run)).values()
        if not any(status.downgrade for status in statuses):
            _wait_for_storage_version(run, f"{minor(step.start)}.0")
            run.ui.step(f"Enable the downgrade to {older}")
            _run_downgrade(run, name, "validate", older)
            _run_downgrade(run, name, "enable", older)
        _wait_for_storage_version(run, f"{older}.0")

    return Step.on([name], f"etcdctl downgrade enable {older}", do)


def conflicting_downgrade(views: Views, target: str) -> str:
    """Return the target of an enabled downgrade that conflicts with ``target``.

    Return '' if no downgrade is enabled, or if it is to the same minor version.
    """
    statuses = voters(views).values()
    enabled = {status.downgrade for status in statuses if status.downgrade}
    if minor(target) in map(minor, enabled):
        return ""
    return ", ".join(enabled)


def cancel(run: Run, views: Views, enabled: str) -> Step:
    """Return the step that cancels the downgrade to the release ``enabled``."""
    statuses = voters(views)
    # Use the member with the newest release, since etcd before 3.6 cannot cancel.
    newest = max(statuses, key=lambda name: parse_version(statuses[name].version))

    def do() -> None:
        run.ui.step(f"Cancel the downgrade to {enabled}")
        _run_downgrade(run, newest, "cancel")

    return Step([f"cancel the downgrade to {enabled}"], do)


def wait_until_finished(run: Run) -> None:
    """Wait for the downgrade to finish.

    etcd finishes it automatically once all members run the older release.
    """
    _wait(
        run,
        lambda status: bool(status.downgrade),
        lambda status: f"the downgrade to {status.downgrade} is not finished",
    )


def _wait_for_storage_version(run: Run, wanted: str) -> None:
    _wait(
        run,
        lambda status: status.storage != wanted,
        lambda status: f"storage version is still {status.storage}",
    )


def _wait(
    run: Run,
    is_behind: Callable[[EndpointStatus], bool],
    describe: Callable[[EndpointStatus], str],
) -> None:
    """Wait until ``is_behind`` is false for every voting member."""

    def blockers(views: Views) -> list[Reason]:
        statuses = voters(views).items()
        return [
            Reason(describe(status), host=name)
            for name, status in statuses
            if is_behind(status)
        ]

    health_gate.wait_until(
        run,
        lambda: query_members(run),
        blockers,
        seconds=VERSION_TIMEOUT,
    )


def _run_downgrade(run: Run, name: str, *args: str) -> None:
    run.fleet.on(name, lambda host: etcdctl(host, "downgrade", *args))
