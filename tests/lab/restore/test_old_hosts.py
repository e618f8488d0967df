"""The hosts that were lost before a recovery come back with the old cluster."""

import pytest

from etcdops.formats.etcd.runtime import OLD_HOSTS
from tests.support.cluster import kept
from tests.support.cluster.manual_steps import commands_in
from tests.support.cluster.retire import retire, stays_down_after_a_reboot
from tests.support.hosts import NAMES, Hosts
from tests.support.procedures import filled_in, run_tasks
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("service_wants_etcd")]
SURVIVOR, *LOST = NAMES


@pytest.mark.timeout(400)
def test_only_the_new_cluster_serves_after_the_documented_steps(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(ssh={"connect_timeout": 1})
    ours.inv("deploy").ok()
    for name in LOST:
        hosts.lab.off(name)
    ours.inv("recover", "--yes").ok()
    kept.fill(ours, "new", name=SURVIVOR)
    keys = kept.keys(ours, SURVIVOR)
    hosts.sh(SURVIVOR, "systemctl stop etcd")
    for name in LOST:
        hosts.lab.on(name)
    is_active = "systemctl is-active etcd; true"
    hosts.eventually(lambda: {*hosts.each(is_active, LOST).values()} == {"active"})

    for task in ("deploy", "start", f"start {SURVIVOR}"):
        ours.refuses(3, OLD_HOSTS, task=task.split())
    assert "inv start" not in ours.inv("status").failed(5, OLD_HOSTS).stderr
    commands = commands_in(OLD_HOSTS)
    run_tasks(ours, commands.starting("./inv stop"), "--yes")
    run_tasks(ours, filled_in(commands.starting("./inv start"), {"NAME": SURVIVOR}))
    ours.refuses(3, OLD_HOSTS, task=("start", LOST[0]))

    retire(hosts, *LOST)
    for name in LOST:
        stays_down_after_a_reboot(hosts, name)
    assert "inv add-member" in ours.inv("status").failed(5).stderr
    for name in LOST:
        add = filled_in(commands.starting("./inv add-member"), {"NAME": name})
        run_tasks(ours, add, "--yes")
    ours.inv("reboot", LOST[0]).ok()
    for name in NAMES:
        assert kept.keys(ours, name) == keys
