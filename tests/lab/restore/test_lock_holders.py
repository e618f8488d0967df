"""A client can renew its lease after a restore only if its locks are unchanged."""

import json
from dataclasses import dataclass, field
from typing import Any

import pytest

from tests.support.cluster import kept
from tests.support.cluster.archiver import hinted
from tests.support.hosts import NAMES, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

RESTART = phrase("restart every application that uses locks")
TTL = 3600


@dataclass
class Sessions:
    """Named clients, each with a lease."""

    project: Project
    leases: dict[str, str] = field(default_factory=dict)

    def etcdctl(self, words: str) -> str:
        return self.project.etcdctl(NAMES[0], words)

    def open(self, *clients: str) -> None:
        for client in clients:
            self.leases[client] = self.etcdctl(f"lease grant {TTL}").split()[1]

    def lock(self, client: str, key: str = "") -> None:
        self.etcdctl(f"put --lease={self.leases[client]} {key or f'/{client}'} held")

    def alive(self) -> set[str]:
        """Return the clients that can renew their leases."""
        return {
            client
            for client, lease in self.leases.items()
            if f"TTL({TTL})" in self.etcdctl(f"lease keep-alive --once {lease}; true")
        }

    def keys(self) -> list[dict[str, Any]]:
        """Return all keys, with the granted TTL of each lease in place of its ID."""
        keys = json.loads(self.etcdctl("get --prefix / --write-out=json"))["kvs"]
        return kept.with_ttls(self.project, keys)


@pytest.mark.parametrize(
    "version", [VERSION, pytest.param("3.4.23", marks=pytest.mark.slow)]
)
def test_restore_ends_only_the_sessions_whose_locks_it_changes(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    """The client "late" takes its lock while the only member is being stopped."""
    new = project(version=version, members=members(NAMES[0]), backup={"dir": "backup"})
    new.inv("deploy").ok()
    sessions = Sessions(new)
    sessions.open("idle", "service", "locks", "unlocks", "late", "kubernetes")
    sessions.lock("service")
    sessions.lock("unlocks")
    sessions.lock("kubernetes", "/registry/events/a")
    then = sessions.keys()
    backup = new.inv("backup", "--json").ok().json()["name"]
    sessions.lock("locks")
    sessions.lock("kubernetes", "/registry/events/b")
    sessions.etcdctl("del /unlocks")

    stop = hosts.hold(NAMES[0], "systemctl", '[ "$1 $2" = "stop etcd.service" ]')
    restore = new.start("restore", backup, "--yes")
    stop.reached()
    sessions.lock("late")
    stop.release()
    assert RESTART not in restore.end().ok().stderr
    assert sessions.alive() == {"idle", "service", "kubernetes"}
    assert sessions.keys() == then


@pytest.mark.slow
def test_undo_and_recovery_end_sessions(project: NewProject, hosts: Hosts) -> None:
    """A lost quorum may have granted locks that the survivor has never heard of."""
    new = project(backup={"dir": "backup"})
    new.inv("deploy").ok()
    sessions = Sessions(new)
    sessions.open("service", "locks")
    sessions.lock("service")
    then = sessions.keys()
    new.inv("backup").ok()
    new.inv("restore", "latest", "--yes").ok()
    assert sessions.alive() == {"service", "locks"}

    sessions.lock("locks")
    hint = new.inv("restore-undo").failed(3).stderr
    assert RESTART not in new.inv(*hinted(hint, "restore "), "--yes").ok().stderr
    assert sessions.alive() == {"service"}
    assert sessions.keys() == then

    hosts.lab.off("etcd02")
    hosts.lab.off("etcd03")
    assert RESTART not in new.inv("recover", "--yes").ok().stderr
    assert sessions.alive() == set()
    assert sessions.keys() == then
