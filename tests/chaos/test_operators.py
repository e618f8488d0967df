"""Two operators who work on one cluster at once, from separate directories."""

import shutil
from pathlib import Path

from tests.support.clients.writer import Writer
from tests.support.cluster.deployment import settled
from tests.support.cluster.held_commands import AT_RESTART
from tests.support.cluster.restarts import PROCESS, in_turn
from tests.support.hosts import Hosts, Project


def test_second_operator_is_refused_while_the_lock_is_held(
    cluster: Project, hosts: Hosts, tmp_path: Path
) -> None:
    """Fault 9: status and put still work while the lock is held."""
    second = Project(hosts, tmp_path)
    shutil.copytree(cluster.directory / "pki", tmp_path / "pki")
    first, _, led = in_turn(cluster)
    before = hosts.sh(led, PROCESS)
    with (
        cluster.changed("cluster", settings={"snapshot-count": 9300}),
        Writer(cluster) as writer,
    ):
        held = hosts.hold(first, "timeout", when=AT_RESTART)
        run = cluster.start("deploy")
        held.reached()
        for task in (["deploy"], ["restart"], ["remove-member", "etcd02", "--yes"]):
            # The refusal identifies the run that holds the lock.
            second.inv(*task).failed(3, "deploy", str(run.pid))
            assert "locked" in second.refusal_kinds()
        # Whatever its result, a backup must not disturb the deploy.
        second.inv("backup")
        second.inv("status").ok()
        second.inv("put", "/second", "operator").ok()
        assert hosts.sh(led, PROCESS) == before
        writer.goes_on()
        held.release()
        run.end().ok()
        hosts.sh(first, "rm -f /usr/local/sbin/timeout")
        settled(cluster)
    assert writer.lost() == {}
    second.inv("deploy").ok()
    cluster.inv("deploy").ok()
    settled(cluster)
