"""A mount that never responds is named, and holds up nothing that can do without it."""

import pytest

from etcdops import paths
from tests.support.cluster import kept
from tests.support.cluster.advice import expected_route, printed_routes
from tests.support.cluster.archiver import hinted
from tests.support.cluster.repair import Outage
from tests.support.hosts import Hosts, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.slow_mount import slow_mount

HUNG = phrase("its data directory has not responded")
SECONDS = 25  # 10 for the diagnosis, and the rest for a busy machine


@pytest.mark.slow
def test_hung_data_directory_is_named_and_the_others_are_started(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.inv("put", "/key", "value").ok()
    hosts.each("systemctl stop etcd", ["etcd01", "etcd02"])
    enter = "nsenter", f"--target={hosts.pid('etcd01')}", "--mount", "--pid"
    with slow_mount(paths.STATE_DIR, None, enter):
        status = new.inv("status").failed(4, HUNG)
        print(status.stdout, status.stderr, status.seconds)
        assert status.seconds < SECONDS
        first, *rest = expected_route(printed_routes(status.stderr))[1]
        assert first == "inv start etcd02"
        Outage(new).follow([first])
        assert kept.keys(new, "etcd02") == {"/key": "value"}

        hosts.sh("etcd02", "systemctl stop etcd")
        assert new.inv("start").failed(4, HUNG).seconds < 2 * SECONDS
        assert kept.keys(new, "etcd02") == {"/key": "value"}
    assert Outage(new).follow(rest[1:]) == ["start"]
    new.inv("health").ok()


@pytest.mark.slow
def test_slow_data_directory_is_not_taken_for_a_hung_one(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.inv("deploy").ok()
    hosts.sh("etcd01", "systemctl stop etcd")
    enter = "nsenter", f"--target={hosts.pid('etcd01')}", "--mount", "--pid"
    with slow_mount(paths.STATE_DIR, 0.5, enter):
        status = new.inv("status", "--json")
    print(status.stdout, status.stderr, status.seconds)
    assert status.seconds > 10  # the time after which a silent mount counts as hung
    assert HUNG not in status.stdout and "unreachable" not in status.stdout


@pytest.mark.slow
def test_hung_backup_dir_blocks_no_recovery_that_does_not_need_it(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(members=members("etcd01", "etcd02"), backup={"dir": "backup"})
    new.inv("deploy").ok()
    new.inv("put", "/key", "earlier").ok()
    file = str(new.directory / "copy.db")
    new.inv("backup", file).ok()
    new.inv("put", "/key", "later").ok()
    with slow_mount(new.directory / "backup", None):
        new.inv("restore", "latest", "--yes").failed(1, phrase("no response within"))
        new.inv("restore", file, "--yes").ok()
        assert kept.keys(new) == {"/key": "earlier"}

        undo = hinted(new.inv("restore-undo").failed(3).stderr, "restore ")
        new.inv(*undo, "--yes").ok()
        assert kept.keys(new) == {"/key": "later"}

        hosts.lab.off("etcd02")
        new.inv("recover", "--yes").ok()
        assert kept.keys(new) == {"/key": "later"}
