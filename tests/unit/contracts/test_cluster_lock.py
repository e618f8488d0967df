"""No command reaches a host before a run has the cluster lock, or after it lost it."""

from collections.abc import Iterator
from unittest.mock import Mock

import pytest

from etcdops.errors import LockLost
from etcdops.remote.cluster import rolling_restart
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.runs.lock_owner import LockOwner
from etcdops.remote.runs.run import Run
from etcdops.tasks.upkeep import upkeep
from tests.support.builders.cluster_state import NAMES
from tests.support.fakes.hosts import FakeHosts

pytestmark = pytest.mark.linux

OWNER = "/run/etcdops/owner"


@pytest.fixture
def run(fake_hosts: FakeHosts) -> Iterator[Run]:
    run = fake_hosts.run()
    with run.locked_operation("deploy"):
        yield run


@pytest.fixture
def overtaken(run: Run, fake_hosts: FakeHosts) -> Run:
    """A run that has not yet noticed that another has broken its lock on etcd01."""
    run.connect()
    fake_hosts["etcd01"].put(OWNER, "other\t1\t0\tbob@desk\t99\trestore\n")
    return run


def change(run: Run, name: str) -> None:
    run.fleet.try_all(lambda host: host.run("touch /etc/etcd/changed"), [name])


def test_run_for_one_member_locks_them_all(run: Run, fake_hosts: FakeHosts) -> None:
    change(run.only(["etcd01"]), "etcd01")
    assert fake_hosts["etcd01"].files() == {"/etc/etcd/changed": ""}
    assert all(fake_hosts[name].path(OWNER).exists() for name in NAMES)


def test_directory_is_compared_with_the_hosts_once_they_are_locked(
    run: Run, fake_hosts: FakeHosts
) -> None:
    for name in NAMES:
        fake_hosts[name].put("/etc/etcd/received.json", name)
    seen: list[str] = []
    run.sync.on_lock = lambda: seen.extend(run.operation.lock.received.values())
    run.connect()
    assert sorted(seen) == list(NAMES)


@pytest.mark.parametrize("is_derived", [False, True])
def test_losing_one_host_stops_commands_on_every_host(
    overtaken: Run, fake_hosts: FakeHosts, is_derived: bool
) -> None:
    for name in NAMES:
        with pytest.raises(LockLost):
            change(overtaken.only([name]) if is_derived else overtaken, name)
        assert fake_hosts[name].files() == {}


def test_restart_is_not_rolled_back_without_the_lock(
    overtaken: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rolling_restart, "wait_until_safe", Mock())
    rollback = Mock(hint="")
    with pytest.raises(LockLost):
        rolling_restart.restart_member(overtaken, "etcd01", [], lambda: None, rollback)
    assert rollback.mock_calls == []


def test_upkeep_does_not_treat_the_loss_as_one_failed_job(overtaken: Run) -> None:
    job = Mock(do=lambda run, state: change(run, "etcd01"))
    with pytest.raises(LockLost):
        upkeep._run_if_due(overtaken, job, Mock())


@pytest.mark.parametrize(
    ("task", "running"), [("restore", "restore by bob@desk"), ("deploy", "")]
)
def test_host_reports_the_restore_that_holds_its_lock(
    fake_hosts: FakeHosts, task: str, running: str
) -> None:
    host = fake_hosts["etcd01"]
    pid = host.process("/bin/sh", ["sh", "R1"])
    host.put(OWNER, f"R1\t{pid}\t0\t{LockOwner('R1', 'bob@desk', 99, task).line}\n")
    facts = fake_hosts.run().fleet.all(read_facts, ["etcd01"])["etcd01"]
    assert facts.view.restore.running == running
