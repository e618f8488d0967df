"""Hosts on which root has no CAP_SYS_PTRACE, as in a Podman or Docker container.

On such hosts, root cannot read the executable, environment or open files of etcd.
"""

from collections.abc import Iterator

import pytest

from etcdops import host_scripts
from tests.support.hosts import Hosts, Project

# With either of the last two, root could still read the environment.
DROPPED = "CAP_SYS_PTRACE CAP_SYS_ADMIN CAP_PERFMON"
DROP_IN = "/etc/systemd/system/ssh.service.d/test-no-ptrace.conf"
RESTART_SSHD = "systemctl daemon-reload && systemctl restart ssh.service"
ETCD_PID = "systemctl show etcd.service --property=MainPID --value"

pytestmark = pytest.mark.slow


@pytest.fixture
def without_ptrace(cluster: Project, hosts: Hosts) -> Iterator[Project]:
    """Yield the shared cluster, with ``DROPPED`` removed from all SSH sessions."""
    text = rf"[Service]\nCapabilityBoundingSet=~{DROPPED}\n"
    hosts.each(f"printf '{text}' >{DROP_IN} && {RESTART_SSHD}")
    yield cluster
    hosts.each(f"rm {DROP_IN} && {RESTART_SSHD}")


def test_members_are_recognized_without_ptrace(
    without_ptrace: Project, hosts: Hosts
) -> None:
    inv = without_ptrace.inv
    pids = hosts.each(ETCD_PID)
    environment = f"/proc/{pids['etcd01']}/environ"
    assert inv("ssh", "etcd01", f"cat {environment}").code != 0

    inv("deploy").ok()
    assert hosts.each(ETCD_PID) == pids
    inv("restart", "etcd01").ok()
    assert hosts.sh("etcd01", ETCD_PID) != pids["etcd01"]
    without_ptrace.healthy()


def test_scripts_that_move_data_detect_a_running_etcd(
    cluster: Project, hosts: Hosts
) -> None:
    hosts.put(
        "etcd01", "/run/test-guard", f"{host_scripts.COMMON.text}\nexpect_no_etcd"
    )
    guard = "setpriv --bounding-set=-sys_ptrace sh /run/test-guard 2>&1; echo $?"
    pid = hosts.sh("etcd01", ETCD_PID)
    assert hosts.sh("etcd01", guard).endswith(f"pid {pid}\n1")
