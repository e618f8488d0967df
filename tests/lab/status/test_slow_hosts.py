"""A slow host is not mistaken for a host on which etcd hangs."""

import pytest

from tests.support.hosts import NAMES, Hosts, members
from tests.support.projects import NewProject

# As on an emulated machine, etcdctl takes longer to start than etcd has to respond.
SLOW_ETCDCTL = '#!/bin/sh\nsleep 5\nexec /usr/local/bin/etcdctl "$@"'
PID = "systemctl show etcd --property=MainPID --value"


@pytest.mark.slow
def test_slow_etcdctl_is_not_mistaken_for_a_hung_member(
    project: NewProject, hosts: Hosts
) -> None:
    """`deploy` succeeds, and `start` restarts only the member that is frozen."""
    slow = project(ssh={"command_timeout": 60})
    for name in NAMES:
        hosts.put(name, "/usr/local/sbin/etcdctl", SLOW_ETCDCTL)
    slow.inv("deploy").ok()

    before = hosts.each(PID)
    hosts.sh("etcd03", "systemctl kill --signal=STOP etcd")
    slow.inv("start").ok()
    after = hosts.each(PID)
    assert [name for name in NAMES if after[name] != before[name]] == ["etcd03"]


@pytest.mark.slow
def test_health_outlasts_a_pause_with_and_without_json(
    project: NewProject, hosts: Hosts
) -> None:
    """The member resumes once the first query has timed out."""
    ours = project(members=members("etcd01"))
    ours.inv("deploy").ok()
    pid = hosts.sh("etcd01", PID)
    resuming = f"""#!/bin/sh
/usr/local/bin/etcdctl "$@" && exit
case $* in *health) sleep 0.3 && kill -CONT {pid} ;; esac
exit 1
"""
    hosts.put("etcd01", "/usr/local/sbin/etcdctl", resuming)
    for flags in ([], ["--json"]):
        hosts.sh("etcd01", f"kill -STOP {pid}")
        ours.inv("health", *flags).ok()
