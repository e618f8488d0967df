"""Which members restart after a revocation, and what happens if they cannot."""

import ipaddress
from collections.abc import Collection, Mapping
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import Unreachable
from etcdops.host_results import HostResults
from etcdops.remote.cluster import host_changes, revoked_connections
from etcdops.remote.cluster.revoked_connections import ConnectionsStayOpen, is_suspect
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.connected_clients import Socket
from etcdops.remote.hosts.resources import File
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import config, fresh, serving
from tests.support.builders.runs import build_run

CLIENT = "192.0.2.200"
MEMBER = "192.0.2.12"
RUNNING = {
    "ETCD_LISTEN_CLIENT_URLS": "https://[2001:db8::1]:2379,http://127.0.0.1:2378",
    "ETCD_LISTEN_CLIENT_HTTP_URLS": "https://0.0.0.0:2382",
    "ETCD_LISTEN_METRICS_URLS": "http://127.0.0.1:2381,https://0.0.0.0:2383",
    "ETCD_LISTEN_PEER_URLS": "https://0.0.0.0:2380",
    "ETCD_CLIENT_CRL_FILE": "x",
    "ETCD_PEER_CRL_FILE": "x",
}


@pytest.mark.parametrize(
    ("port", "remote", "unset", "expected"),
    [
        (2379, CLIENT, "", True),
        (2379, MEMBER, "", True),  # an application on a member's host
        (2382, CLIENT, "", True),
        (2383, CLIENT, "", True),
        (2380, CLIENT, "", True),
        (2380, MEMBER, "", False),
        (2378, CLIENT, "", False),
        (2381, CLIENT, "", False),
        (22, CLIENT, "", False),
        (2379, CLIENT, "ETCD_CLIENT_CRL_FILE", False),
        (2380, CLIENT, "ETCD_PEER_CRL_FILE", False),
    ],
)
def test_only_connections_that_the_list_could_reject_are_suspect(
    port: int, remote: str, unset: str, expected: bool
) -> None:
    running = {name: value for name, value in RUNNING.items() if name != unset}
    assert is_suspect(Socket("192.0.2.11", port, remote), running, [MEMBER]) is expected


class Cluster:
    """Members whose clients reconnect to the same member after its restart.

    Attributes:
        connected: The inode of each member's client connection; 1 predates the list.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, size: int) -> None:
        self.names = [f"etcd{number:02}" for number in range(1, size + 1)]
        self.connected: dict[str, int] = {}
        self.down: Collection[str] = ()
        self.silent: Collection[str] = ()
        self.run = build_run(config=config(members=self.names), fleet=self)
        monkeypatch.setattr(revoked_connections, "read_facts", self.read_facts)
        monkeypatch.setattr(revoked_connections, "restart_all", self.restart_all)

    def try_all(self, work: Any, names: Collection[str] | None = None) -> Any:
        return HostResults(
            {
                name: Unreachable("silent")
                if name in self.silent
                else work(self.host(name))
                for name in names or self.names
            }
        )

    def host(self, name: str) -> SimpleNamespace:
        report = "earlier\t1\n"
        if inode := self.connected.get(name):
            remote = ipaddress.ip_address(CLIENT).packed[::-1].hex().upper()
            report += f"socket\t0B0200C0:{2379:04X}\t{remote}:9000\t{inode}\n"
        return SimpleNamespace(name=name, run=lambda *_: SimpleNamespace(stdout=report))

    def read_facts(self, host: Any) -> Any:
        return fresh(host.name) if host.name in self.down else serving(host.name)

    def restart_all(
        self, run: Run, facts: Any, reasons: Mapping[str, str], changes: Any
    ) -> None:
        self.changes = changes
        assert run.names == [name for name in self.names if name not in self.down]
        for name in reasons:
            self.connected[name] = self.connected.get(name, 0) + 100

    def close(self, without_crl: Collection[str] = ()) -> None:
        facts = {name: serving(name, running=RUNNING) for name in self.names}
        revoked_connections.close(self.run, facts, without_crl)


@pytest.mark.parametrize(("size", "down"), [(3, []), (5, ["etcd05"])])
def test_only_members_with_an_earlier_connection_restart(
    monkeypatch: pytest.MonkeyPatch, size: int, down: list[str]
) -> None:
    cluster = Cluster(monkeypatch, size)
    cluster.connected, cluster.down = {"etcd01": 1, "etcd02": 2}, down
    cluster.close()
    cluster.close()
    assert cluster.connected == {"etcd01": 101, "etcd02": 2}


@pytest.mark.parametrize(
    ("size", "down", "command"),
    [
        (1, [], "inv restart"),
        (2, [], "inv stop"),
        (3, ["etcd03"], "inv deploy"),
        (5, ["etcd01"], "inv deploy"),
    ],
)
def test_member_that_cannot_restart_is_reported(
    monkeypatch: pytest.MonkeyPatch, size: int, down: list[str], command: str
) -> None:
    cluster = Cluster(monkeypatch, size)
    cluster.down = down
    cluster.close()  # without connections, nothing is left to do
    cluster.connected = {"etcd01": 1}
    with pytest.raises(ConnectionsStayOpen, match="access to etcd01,") as caught:
        cluster.close()
    assert (caught.value.exit_code, cluster.connected) == (5, {"etcd01": 1})
    assert command in caught.value.hint


def test_host_that_stops_responding_may_have_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = Cluster(monkeypatch, 3)
    cluster.silent = ["etcd02"]
    with pytest.raises(ConnectionsStayOpen, match="access to etcd02,"):
        cluster.close()


@pytest.mark.parametrize(
    ("size", "unset", "options", "expected"),
    [
        (3, "", {}, []),
        (3, "ETCD_CLIENT_CRL_FILE", {}, ["etcd02"]),
        (3, "ETCD_PEER_CRL_FILE", {}, ["etcd02"]),
        (3, "ETCD_PEER_CRL_FILE", {"for_members": False}, []),
        (3, "ETCD_CLIENT_CRL_FILE", {"restarting": ["etcd02"]}, []),
        (3, "ETCD_CLIENT_CRL_FILE", {"revokes": False}, []),
        (2, "ETCD_CLIENT_CRL_FILE", {}, []),
    ],
)
def test_member_without_a_list_is_planned_to_restart(
    monkeypatch: pytest.MonkeyPatch, size: int, unset: str, options, expected
) -> None:
    cluster = Cluster(monkeypatch, size)
    monkeypatch.setattr(revoked_connections, "_local_crl", lambda run: b"list")
    facts = {name: serving(name, running=RUNNING) for name in cluster.names}
    running = {name: value for name, value in RUNNING.items() if name != unset}
    facts["etcd02"] = serving("etcd02", running=running)
    closing = revoked_connections.plan(
        cluster.run, facts, **{"revokes": True} | options
    )
    assert [line.split()[0] for line in closing.step.lines] == expected


@pytest.mark.parametrize(
    ("down", "other_change"), [([], ""), (["etcd02"], ""), ([], "log-level")]
)
def test_member_without_a_list_gets_one_or_is_reported(
    monkeypatch: pytest.MonkeyPatch, down: list[str], other_change: str
) -> None:
    cluster = Cluster(monkeypatch, 5)
    cluster.down = down
    conf = File(paths.CONF, b"with a list")
    monkeypatch.setattr(host_changes, "desired_states", lambda run, facts: facts)
    monkeypatch.setattr(desired, "restart_reason", lambda *_, **__: other_change)
    monkeypatch.setattr(desired, "configure", lambda _: [conf])
    if down or other_change:
        with pytest.raises(ConnectionsStayOpen, match="access to etcd02,"):
            cluster.close(["etcd02"])
        assert not cluster.connected
    else:
        cluster.close(["etcd02"])
        assert [*cluster.connected] == ["etcd02"]
        assert [change.resource for change in cluster.changes["etcd02"]] == [conf]
