"""Services that systemd stops together with etcd."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from tests.support.hosts import NAMES, members
from tests.support.scenarios import guide
from tests.support.scenarios.installations import built
from tests.support.scenarios.layouts import PLAIN

FIRST = NAMES[0]
ALL = ("test-requires", "test-binds", "test-part", "test-indirect")


def add_services(hosts, etcd="etcd.service"):
    """Start one service for each kind of dependency, and leave test-off stopped."""
    dependencies = {
        "test-requires": f"Requires={etcd}",
        "test-binds": f"BindsTo={etcd}",
        "test-part": f"PartOf={etcd}",
        "test-indirect": "Requires=test-requires.service",
        "test-wants": f"Wants={etcd}",
        "test-off": f"Requires={etcd}",
    }
    for name, line in dependencies.items():
        unit = f"[Unit]\n{line}\nAfter={etcd}\nStartLimitIntervalSec=0\n[Service]\n"
        unit += "ExecStartPre=/bin/test ! -e /run/broken-%N\nExecStart=/bin/sleep 900\n"
        unit += "[Install]\nWantedBy=multi-user.target"
        hosts.put(FIRST, f"/etc/systemd/system/{name}.service", unit, 0o644)
    hosts.sh(FIRST, "systemctl enable --quiet test-off test-requires")
    hosts.sh(FIRST, f"systemctl start test-wants {' '.join(ALL)}")


def running(hosts):
    units = hosts.sh(FIRST, "systemctl list-units --state=active 'test-*'")
    return {*re.findall(r"test-\w+", units)} - {"test-wants"}


def assert_named(done):
    (line,) = [line for line in done.stderr.splitlines() if "Wants=" in line]
    assert {*re.findall(r"test-\w+", line)} == {*ALL}


def test_tasks_name_dependents_and_leave_them_running(project, bare):
    ours = project(members=members(FIRST))
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    add_services(bare)
    assert "Wants=" not in ours.inv("deploy").ok().stderr
    for task in ("restart --dry-run", "restart", "restore latest --yes"):
        assert_named(ours.inv(*task.split()).ok())
        assert running(bare) == {*ALL}, task

    with ours.changed("cluster", unit={"Service": {"ExecStartPre": "/bin/false"}}):
        assert_named(ours.inv("deploy").failed(4))
    assert running(bare) == {*ALL}

    assert_named(ours.inv("stop", "--yes").ok())
    assert not running(bare)
    ours.inv("start").ok()
    assert running(bare) == {*ALL}
    assert_named(ours.inv("destroy", "--yes").ok())
    assert not running(bare)


@pytest.mark.slow
def test_repeated_run_starts_only_what_a_task_has_stopped(project, bare):
    ours = project(members=members(FIRST))
    ours.inv("deploy").ok()
    add_services(bare)
    ours.inv("stop", "--yes").ok()
    # A run that is killed while etcd starts leaves the same state.
    bare.sh(FIRST, "systemctl start etcd; touch /run/broken-test-part")
    output = ours.inv("deploy").ok().stderr
    assert running(bare) == {*ALL} - {"test-part"}
    (command,) = re.findall("systemctl start test-part.*", output)
    bare.sh(FIRST, f"rm /run/broken-test-part; {command}")
    assert running(bare) == {*ALL}

    bare.sh(FIRST, "systemctl stop test-indirect")
    ours.inv("stop", "--yes").ok()
    bare.sh(FIRST, "systemctl start test-requires; systemctl stop test-requires")
    ours.inv("deploy").ok()
    assert running(bare) == {"test-binds", "test-part"}


@pytest.mark.slow
def test_repair_starts_a_service_that_a_crash_has_stopped(project, bare):
    ours = project(members=members(FIRST))
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    add_services(bare)
    bare.sh(FIRST, "systemctl start test-off; systemctl stop test-off")
    bare.sh(FIRST, "rm -r /var/lib/etcd/default.etcd; systemctl kill -s KILL etcd")
    bare.eventually(lambda: "test-requires" not in running(bare))
    ours.inv("restore", "latest", "--yes").ok()
    assert running(bare) & {"test-requires", "test-off"} == {"test-requires"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind",
    [
        replace(PLAIN, unit="/etc/systemd/system/etcd3.service"),
        replace(PLAIN, head="[Install]\nAlias=etcd3.service"),
    ],
    ids=["other unit", "alias"],
)
def test_dependents_survive_the_end_of_the_old_unit(project, bare, kind):
    ours = built(project, bare, kind, [FIRST])
    add_services(bare, "etcd3.service")
    assert_named(ours.inv("adopt", guide.ALL[0]).ok())
    for task in ("deploy", "restart"):
        assert_named(ours.inv(task).ok())
        assert running(bare) == {*ALL}, task
