"""Ordinary work on hosts that also run an application which depends on etcd.

These tests assert no wording, so ETCDOPS_TESTS_PROGRAM can run them with the previous
release. Each docstring names the harm that the test guards against.
"""

from itertools import pairwise

import pytest

from tests.support.cluster.directories import elsewhere, run_all
from tests.support.hosts import NAMES, members

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

FIRST, SECOND, THIRD = NAMES
REQUIRES = "Requires=etcd.service\nAfter=etcd.service"
SLEEPS = "ExecStart=/bin/sleep 900"
EXITS_WITHOUT_ETCD = (
    "ExecStart=/bin/sh -c 'while systemctl -q is-active etcd; do sleep .2; done; false'"
)


def add_app(hosts, name, dependency=REQUIRES, service=SLEEPS):
    unit = f"[Unit]\n{dependency}\nStartLimitIntervalSec=0\n[Service]\n{service}\n"
    unit += "[Install]\nWantedBy=multi-user.target"
    hosts.put(name, "/etc/systemd/system/test-app.service", unit, 0o644)
    hosts.sh(name, "systemctl enable --quiet --now test-app")


def with_active_app(hosts):
    states = hosts.each("systemctl is-active test-app; :")
    return {name for name, state in states.items() if state == "active"}


def test_rolling_restart_waits_for_each_application(project, hosts):
    """An application that is slow to start could be down on all hosts at once."""
    ours = project()
    ours.inv("deploy").ok()
    log = "/bin/sh -c 'date +%%s.%%N >>/run/test-app.log'"
    service = f"{SLEEPS}\nExecStop={log}\nExecStartPost={log}\n"
    service += "ExecStartPre=/bin/sh -c '[ ! -e /run/test-app.log ] || sleep 8'"
    hosts.each("rm -f /run/test-app.log")
    for name in NAMES:
        add_app(hosts, name, service=service)
    hosts.each(": >/run/test-app.log")

    ours.inv("restart").ok()

    assert with_active_app(hosts) == {*NAMES}
    logs = hosts.each("cat /run/test-app.log").values()
    outages = sorted([*map(float, log.split())] for log in logs)
    for (_, started), (next_stopped, _) in pairwise(outages):
        assert started < next_stopped


def test_application_that_restarts_too_early_comes_back(project, hosts):
    """Without After=, systemd restarts it before etcd, so it could stay failed."""
    slow = {"Service": {"ExecStartPre": "/bin/sleep 2"}}
    ours = project(members=members(FIRST), cluster={"unit": slow})
    ours.inv("deploy").ok()
    add_app(hosts, FIRST, "Requires=etcd.service", EXITS_WITHOUT_ETCD)
    ours.inv("restart").ok()
    assert with_active_app(hosts) == {FIRST}

    with ours.changed("cluster", unit={"Service": {"ExecStartPre": "/bin/false"}}):
        ours.inv("deploy").failed(4)
    assert with_active_app(hosts) == {FIRST}

    # This failure is not caused by a task.
    hosts.sh(FIRST, "systemctl kill --signal=KILL test-app")
    ours.inv("restart").ok()
    assert not with_active_app(hosts)


def test_recovery_brings_back_the_application_that_it_interrupts(project, hosts):
    """An application that exits while the survivor's data is saved could stay down."""
    ours = project(members=members(FIRST, SECOND))
    ours.inv("deploy").ok()
    add_app(hosts, FIRST, service=f"{EXITS_WITHOUT_ETCD}\nRestart=on-failure")
    hosts.lab.off(SECOND)
    ours.inv("recover", "--yes").ok()
    assert hosts.sh(FIRST, "systemctl is-active test-app; :") == "active"


def test_colleague_ends_a_maintenance_window(project, hosts, safe):
    """Work between stop and start could discard the record of stopped services."""
    ours = project()
    ours.inv("deploy").ok()
    for name in NAMES:
        add_app(hosts, name)
    hosts.sh(THIRD, "systemctl stop test-app")
    run_all(ours, f"stop {FIRST} --yes", "stop --yes")
    hosts.each("systemctl stop etcd; systemctl daemon-reexec; systemctl reset-failed")
    hosts.lab.off(SECOND)
    hosts.lab.on(SECOND)  # its etcd and its application now wait for a quorum

    elsewhere(ours, safe / "colleague", copied=True).inv("start").ok()

    assert with_active_app(hosts) == {FIRST, SECOND}
    ours.healthy()


def test_application_survives_the_replacement_of_its_member(project, hosts):
    """Deleting and reinstalling the unit could look like someone else's start."""
    ours = project()
    ours.inv("deploy").ok()
    add_app(hosts, THIRD)
    run_all(ours, f"stop {THIRD} --yes", f"replace-member {THIRD} --yes")
    assert with_active_app(hosts) == {THIRD}
    ours.healthy()


def test_recommended_dependency_is_never_disturbed(project, hosts):
    """A service with Wants= and Restart= could be restarted, or block a task."""
    ours = project(members=members(FIRST))
    run_all(ours, "deploy", "backup")
    wants = "Wants=etcd.service\nAfter=etcd.service"
    add_app(hosts, FIRST, wants, f"{SLEEPS}\nRestart=always")
    show = "systemctl show test-app --property=MainPID,ActiveState"
    before = hosts.sh(FIRST, show)
    run_all(ours, "restart", "stop --yes", "start", "restore latest --yes")
    ours.inv("destroy", "--yes").ok()
    assert hosts.sh(FIRST, show) == before


def test_operators_start_hook_runs_once_per_start(project, hosts):
    """Our own ExecStartPost= could replace the operator's, or count as drift."""
    hook = {"Service": {"ExecStartPost": "+/bin/mktemp /var/lib/etcd/hook.XXX"}}
    ours = project(members=members(FIRST), cluster={"unit": hook})
    ours.inv("deploy").ok()
    add_app(hosts, FIRST)
    with ours.changed("cluster", settings={"max-txn-ops": 256}):
        run_all(ours, "configure", "reboot")
        assert with_active_app(hosts) == {FIRST}
        hosts.sh(FIRST, "systemctl restart etcd")
        run_all(ours, "deploy", "status")
    assert hosts.sh(FIRST, "ls /var/lib/etcd/hook.* | wc -l") == "3"
    hosts.sh(FIRST, "grep -z MAX_TXN_OPS=256 /proc/$(pidof etcd)/environ")
