"""Advice before, during and after the restore of a lost cluster."""

import re

import pytest

from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess
from tests.support.cluster.held_commands import reached
from tests.support.cluster.restores import held_at
from tests.support.phrases import phrase

pytestmark = pytest.mark.slow

ADVICE = re.compile(r"inv (restore|recover)")
IN_PROGRESS = phrase("is in progress")


def output_of(process):
    done = process.end()
    return done.stdout + done.stderr


def test_no_restore_is_advised_during_or_after_a_restore(project):
    cluster = project(backup={"continuous": CONTINUOUS}, ssh={"command_timeout": 120})
    cluster.inv("deploy").ok()
    cluster.etcdctl("etcd01", "put key value")  # an empty cluster needs no restore
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        with held_at(cluster, "joined") as holders:
            restore = cluster.start("restore", "latest", "--yes")
            reached(cluster, holders)
            archiver.says(IN_PROGRESS)
            tasks = ("status", "doctor", "backup", "upkeep --dry-run")
            for process in [cluster.start(*task.split()) for task in tasks]:
                output = output_of(process)
                assert IN_PROGRESS in output, output
                assert not ADVICE.search(output), output
        restore.end().ok()
        for task in ("status", "doctor", "upkeep"):
            output = output_of(cluster.start(task))
            assert IN_PROGRESS not in output, output
            assert not ADVICE.search(output), output
        archiver.catches_up()
        assert not ADVICE.search(archiver.process.complaints)


def test_deploy_does_not_replace_a_lost_cluster_at_a_terminal(project, hosts):
    cluster = project()
    cluster.terminal("deploy", answers={}).ok()
    cluster.etcdctl("etcd01", "put key value")
    cluster.inv("backup").ok()
    hosts.each("systemctl stop etcd")
    plan = cluster.inv("restore", "latest", "--dry-run").ok()
    assert phrase("no member is responding") in plan.stderr
    hosts.bare()
    before = hosts.listing()
    assert cluster.terminal("deploy", answers={}).code == 3
    assert hosts.listing() == before
    cluster.terminal("deploy", "--start-over", answers={}).ok()
    cluster.inv("health").ok()
