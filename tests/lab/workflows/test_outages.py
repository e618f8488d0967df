"""Ordinary work during and after an outage.

These tests assert no wording, so ETCDOPS_TESTS_PROGRAM can run them with the previous
release. Each docstring names the harm that the test guards against.
"""

import re
import shutil

import pytest

from tests.compatibility.stored import HERE, put_cluster
from tests.support.cluster.directories import elsewhere, run_all, stored_in
from tests.support.hosts import NAMES, members

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

FIRST, SECOND, THIRD = NAMES


def healthy_members(project, exit_code):
    done = project.inv("health", "--json")
    assert done.code == exit_code, done
    return [row["member"] for row in done.json() if row["healthy"]]


def test_monitoring_needs_neither_the_keys_nor_the_store(project, hosts, safe):
    """The repair plan reads both, which could break a probe just when it matters."""
    ours = project(backup=stored_in(safe))
    run_all(ours, "deploy", "backup")
    monitor = elsewhere(ours, safe / "monitor")
    monitor.write()
    (safe / "age.txt").unlink()
    assert healthy_members(monitor, 0) == [*NAMES]
    hosts.sh(THIRD, "systemctl stop etcd")
    assert healthy_members(monitor, 5) == [FIRST, SECOND]
    hosts.each("systemctl stop etcd")
    assert healthy_members(monitor, 5) == []
    shutil.rmtree(safe / "store")
    hosts.lab.off(THIRD)
    assert healthy_members(monitor, 4) == []
    assert [path.name for path in monitor.files()] == ["config.yaml"]
    assert not (safe / "store").exists()


def test_routine_tasks_leave_a_disabled_member_alone(project, hosts):
    """Diagnosing a member under maintenance could start it, or change an exit code."""
    ours = project()
    ours.inv("deploy").ok()
    hosts.sh(THIRD, "systemctl disable --quiet --now etcd")
    pids = hosts.each("pidof etcd; :")
    expected = {"backup": 0, "status": 5, "doctor": 5, "members": 5, "restart": 3}
    assert {task: ours.inv(task).code for task in expected} == expected
    run_all(ours, f"start {FIRST}", "put /kept yes")
    assert hosts.each("pidof etcd; :") == pids
    hosts.sh(THIRD, "systemctl enable --quiet --now etcd")
    run_all(ours, "start", "status")


def test_pending_settings_survive_a_power_cut(project, hosts):
    """A host that boots late could get good settings rolled back, or stay ignored."""
    ours = project()
    run_all(ours, "deploy", "put /kept yes")
    with ours.changed("cluster", settings={"max-txn-ops": 256}):
        ours.inv("configure").ok()
        for name in NAMES:
            hosts.lab.off(name)
        hosts.lab.on(FIRST)
        ours.inv("start").failed(4)
        hosts.lab.on(SECOND)
        hosts.sh(SECOND, "systemctl start etcd")  # waits for the quorum
        ours.inv("backup").ok()
        hosts.lab.on(THIRD)
        ours.inv("start").ok()
        pids = hosts.each("pidof etcd")
        run_all(ours, "deploy", "status")
    assert hosts.each("pidof etcd") == pids
    hosts.each("grep -z MAX_TXN_OPS=256 /proc/$(pidof etcd)/environ")
    assert ours.inv("get", "/kept").ok().lines == ["yes"]


def test_cluster_of_0_5_0_is_repaired_without_a_deploy(project, hosts):
    """Its older unit could cause a refusal, or a restart of the healthy members."""
    ours = project()
    put_cluster(HERE / "stored-0.5.0", ours)
    hosts.each("systemctl daemon-reload; systemctl start etcd")
    pids = hosts.each("pidof etcd", [FIRST, SECOND])
    hosts.sh(THIRD, "systemctl stop etcd; rm -r /var/lib/etcd/default.etcd")
    assert healthy_members(ours, 5) == [FIRST, SECOND]
    run_all(ours, f"replace-member {THIRD} --yes", "rotate-certs", "backup")
    assert hosts.each("pidof etcd", [FIRST, SECOND]) == pids
    run_all(ours, f"restart {FIRST}", "restore latest --yes")
    assert healthy_members(ours, 0) == [*NAMES]


def test_restore_accepts_the_earliest_time_that_status_prints(project, hosts):
    """A rounded time could lie outside the recovery window, as it did in 0.5.0."""
    ours = project(members=members(FIRST))
    run_all(ours, "deploy", "put /kept yes", "backup")
    hosts.sh(FIRST, "systemctl start etcdops-times.service")
    (earliest,) = re.findall(r"--at \D+(.*)", ours.inv("status").ok().stdout)
    ours.inv("restore", f"--at={earliest}", "--yes").ok()
    ours.healthy()
