"""The version pin, which lets a single member return to its old minor release.

etcd raises the cluster version once every member reports a new minor release, and from
then on the old release refuses to start. A single member would pass that point as soon
as it starts, before anyone knows whether it works.

The pin is a learner that never starts. It does not count for the quorum, and it reports
no version, so the cluster keeps the old one. While the pin exists, the new release only
writes what the old one can read, as in any rolling upgrade.
"""

from etcdops.formats.etcd.etcdctl_output import VERSION_PIN_URL
from etcdops.formats.etcd.releases import minor
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.run_etcdctl import etcdctl
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.upgrade import raft_log

NAME = "etcdops-upgrade"
REMOVAL = f"etcdctl member remove {NAME}"


def add(run: Run) -> Step:
    """Return the step that pins the cluster version."""
    (name,) = run.names
    args = ("member", "add", NAME, "--learner", f"--peer-urls={VERSION_PIN_URL}")
    return Step.on(
        [name],
        f"etcdctl member add {NAME} --learner  (pins the cluster version)",
        lambda: run.fleet.on(name, lambda host: etcdctl(host, *args)),
    )


def remove(run: Run) -> None:
    """Remove the pin, if there is one."""
    for name, view in query_members(run).items():
        if view.version_pin:
            etcdctl(run.fleet[name], "member", "remove", f"{view.version_pin:x}")
            return


def remove_leftover(run: Run, facts: Facts) -> list[Step]:
    """Return the step that removes the pin of an interrupted run, if there is one."""
    pinned = [fact for fact in facts.values() if fact.view.version_pin]
    if not pinned:
        return []

    def do() -> None:
        remove(run)
        raft_log.wait_for_cluster_version(run, minor(pinned[0].installed_version))

    return [Step.on([pinned[0].name], REMOVAL, do)]
