"""Every kind of dependent service, through every task that stops etcd.

tests/unit/remote/runs/test_dependent_services.py checks that no task is missing.
"""

import re
import shutil

import pytest

from tests.support.cluster.certificates import old_authorities
from tests.support.cluster.releases import archives
from tests.support.cluster.restarts import leader
from tests.support.hosts import NAMES, NEW, VERSION
from tests.support.phrases import phrase
from tests.support.scenarios import dependents
from tests.support.scenarios.dependents import (
    AFTER,
    ENABLED,
    HOST,
    LEAVE_ETCD_RUNNING,
    RUNNING,
    SCENARIOS,
    STOPPED,
    names_in,
)

pytestmark = pytest.mark.timeout(600)

STARTED = phrase(", which had stopped with etcd")
LISTED = phrase(" depends on etcd, and is not running on ")
GONE = phrase("etcd.service is gone")
START_TIME = "systemctl show -P InactiveExitTimestampMonotonic"
IN_EVERY_RUN = {"restart"}


def deployed(project, hosts, tmp_path, **arguments):
    """Return a cluster whose members are slow to start, with the services on HOST."""
    known_hosts = shutil.copy(hosts.directory / "lab/known_hosts", tmp_path)
    ours = project(
        cluster={"unit": {"Service": {"ExecStartPre": "/bin/sleep 1"}}},
        ssh={"known_hosts": known_hosts, "host_keys": "accept-new"},
        **arguments,
    )
    ours.inv("deploy").ok()
    if leader(ours) != AFTER:
        ours.inv("move-leader", AFTER).ok()
    dependents.install(hosts)
    assert running(hosts) == {*RUNNING}
    return ours


def running(hosts):
    return {*names_in(hosts.sh(HOST, "systemctl list-units --state=active 'test-*'"))}


def named(done, marker):
    """Return the services in the output lines that contain ``marker``."""
    lines = (done.stdout + done.stderr).splitlines()
    return {*names_in(" ".join(line for line in lines if marker in line))}


def assert_started_before_the_next_member(hosts, units):
    members = {name: int(at) for name, at in hosts.each(f"{START_TIME} etcd").items()}
    last = max(map(int, hosts.sh(HOST, f"{START_TIME} {' '.join(units)}").split()))
    assert [name for name in NAMES if members[HOST] < members[name] < last] == []


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in IN_EVERY_RUN else pytest.mark.slow)
        for name in SCENARIOS
    ],
)
def test_task_brings_back_exactly_the_services_that_were_running(
    project, hosts, tmp_path, name
):
    scenario = SCENARIOS[name]
    task = name.split()[0]
    arguments = dict(scenario.project)
    if task in ("upgrade", "downgrade"):
        arguments["release"] = archives(hosts, VERSION, NEW)
    ours = deployed(project, hosts, tmp_path, **arguments)

    done = scenario.run(ours)

    assert running(hosts) == scenario.running, done
    if task in ("remove-member", "destroy"):
        assert named(done, GONE) >= {*RUNNING}, done
        return
    assert named(done, STARTED) <= scenario.running, done
    assert named(done, LISTED) >= ENABLED - scenario.running, done
    assert not named(done, LISTED) & scenario.running, done
    if task == "reboot":
        assert "test-disabled" in named(done, LISTED), done
    if scenario.running:
        assert named(done, STARTED), done
    if scenario.running and task not in ("stop", "restore", "restore-undo", "recover"):
        assert_started_before_the_next_member(hosts, scenario.running)


@pytest.mark.slow
def test_other_tasks_leave_etcd_and_the_services_alone(project, hosts, tmp_path):
    old_authorities(tmp_path / "company")
    ours = deployed(project, hosts, tmp_path)
    show = f"{START_TIME} etcd {' '.join(RUNNING | STOPPED)}"
    before = hosts.sh(HOST, show)
    for command in LEAVE_ETCD_RUNNING:
        ours.inv(*command.replace("company", f"{tmp_path}/company").split()).ok()
        assert hosts.sh(HOST, show) == before, command


@pytest.mark.slow
@pytest.mark.parametrize("members", [(), (HOST,)], ids=["all", "one"])
def test_start_lists_the_services_after_a_manual_start(
    project, hosts, tmp_path, members
):
    ours = deployed(project, hosts, tmp_path)
    ours.inv("stop", HOST, "--yes").ok()
    hosts.sh(HOST, "systemctl start etcd")

    done = ours.inv("start", *members).ok()

    assert not running(hosts)
    assert named(done, LISTED) == {*RUNNING, *ENABLED}
    for command in re.findall("systemctl start test-.*", done.stderr):
        hosts.sh(HOST, command)
    assert running(hosts) == {*RUNNING, *ENABLED}
