"""Which members restart after a revocation, and what happens if they cannot."""

import ipaddress
from collections.abc import Collection, Mapping
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import Refused, Unreachable
from etcdops.host_results import HostResults
from etcdops.pki.layout import REVOKED
from etcdops.remote.cluster import host_changes, revoked_connections
from etcdops.remote.cluster.revoked_connections import (
    ENABLE_CRL,
    RESTART,
    ConnectionsStayOpen,
    is_suspect,
)
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.connected_clients import Socket
from etcdops.remote.hosts.resources import File
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import run_steps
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
        (2379, CLIENT, "ETCD_LISTEN_METRICS_URLS", True),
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
        peers: The address and inode of a connection to each member's peer port.
        lists: The list on each host, if it differs from the one in pki.dir.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, size: int) -> None:
        self.names = [f"etcd{number:02}" for number in range(1, size + 1)]
        self.connected: dict[str, int] = {}
        self.down: Collection[str] = ()
        self.silent: Collection[str] = ()
        self.peers: dict[str, tuple[str, int]] = {}
        self.lists: dict[str, bytes] = {}
        self.pki = {REVOKED: b"list"}
        self.run = build_run(
            config=config(members=self.names),
            fleet=self,
            keystore=SimpleNamespace(read=self.pki.get),
        )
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
        sockets = {
            2379: (CLIENT, self.connected.get(name)),
            self.peer_port(name): self.peers.get(name, ("", 0)),
        }
        for port, (address, inode) in sockets.items():
            if inode:
                remote = ipaddress.ip_address(address).packed[::-1].hex().upper()
                report += f"socket\t0B0200C0:{port:04X}\t{remote}:9000\t{inode}\n"
        results = {(revoked_connections.SOCKETS, ""): SimpleNamespace(stdout=report)}
        return SimpleNamespace(name=name, run=lambda *args: results[args])

    def peer_port(self, name: str) -> int:
        return self.run.config.member(name).peer_endpoint.port

    def facts(self, name: str) -> Any:
        peer_url = f"https://0.0.0.0:{self.peer_port(name)}"
        running = RUNNING | {"ETCD_LISTEN_PEER_URLS": peer_url}
        crl = self.lists.get(name, b"list")
        return serving(name, running=running, revocation_list=crl)

    def plan(self, **options: Any) -> revoked_connections.Closing:
        facts = {name: self.facts(name) for name in self.names}
        return revoked_connections.plan(self.run, facts, **options)

    def read_facts(self, host: Any) -> Any:
        return fresh(host.name) if host.name in self.down else self.facts(host.name)

    def restart_all(
        self, run: Run, facts: Any, reasons: Mapping[str, str], changes: Any
    ) -> None:
        self.changes = changes
        assert facts and all(reasons.values())
        assert run.names == [name for name in self.names if name not in self.down]
        for name in reasons:
            self.peers.pop(name, None)
            self.connected[name] = self.connected.get(name, 0) + 100

    def close(self, without_crl: Collection[str] = ()) -> None:
        facts = {name: serving(name, running=RUNNING) for name in self.names}
        revoked_connections.close(self.run, facts, without_crl)


@pytest.mark.parametrize(
    ("size", "down"), [(3, []), (5, ["etcd05"]), (7, ["etcd05", "etcd06"])]
)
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
        (2, [], "`inv stop`; then `inv start`"),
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
    assert command in caught.value.hint and "an older connection" in str(caught.value)
    with pytest.raises(ConnectionsStayOpen) as caught:
        cluster.close(without_crl=["etcd01"])
    assert caught.value.hint.endswith("`inv deploy`")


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
    facts = {name: serving(name, running=RUNNING) for name in cluster.names}
    running = {name: value for name, value in RUNNING.items() if name != unset}
    facts["etcd02"] = serving("etcd02", running=running)
    closing = revoked_connections.plan(
        cluster.run, facts, **{"revokes": True} | options
    )
    assert closing.step.lines == [f"{name}  {ENABLE_CRL}" for name in expected]


@pytest.mark.parametrize(
    ("down", "other_change"), [([], ""), (["etcd02"], ""), ([], "log-level")]
)
def test_member_without_a_list_gets_one_or_is_reported(
    monkeypatch: pytest.MonkeyPatch, down: list[str], other_change: str
) -> None:
    cluster = Cluster(monkeypatch, 5)
    cluster.down = down
    conf = File(paths.CONF, b"with a list")

    def restart_reason(wanted: Any, ignored_flags: Collection[str]) -> str:
        assert wanted and {*ignored_flags} == {*desired.REVOCATION_SETTINGS.values()}
        return other_change

    monkeypatch.setattr(
        host_changes, "desired_states", lambda run, facts: run and facts
    )
    monkeypatch.setattr(desired, "restart_reason", restart_reason)
    monkeypatch.setattr(desired, "configure", lambda wanted: wanted and [conf])
    facts = {name: cluster.facts(name) for name in cluster.names}
    facts["etcd02"] = serving("etcd02")
    step = revoked_connections.plan(cluster.run, facts, revokes=True).step
    if down or other_change:
        with pytest.raises(ConnectionsStayOpen, match="access to etcd02,") as caught:
            run_steps([step])
        assert not cluster.connected
        assert "the revoked certificate" in caught.value.message
        assert (other_change or "not healthy") in caught.value.message
    else:
        run_steps([step])
        assert [*cluster.connected] == ["etcd02"]
        assert [change.resource for change in cluster.changes["etcd02"]] == [conf]


@pytest.mark.parametrize(
    ("revokes", "crl", "client", "peer", "restarts"),
    [
        (True, b"list", 2, None, True),
        (True, b"list", 0, None, False),
        (False, b"older", 2, None, True),
        (False, b"list", 2, None, False),
        (False, b"list", 1, None, True),
        (True, b"list", 0, (CLIENT, 1), True),
        (True, b"list", 0, (CLIENT, 2), False),  # it may be a member that is leaving
        (True, b"list", 0, (MEMBER, 1), False),
    ],
)
def test_member_is_planned_to_restart_for_a_connection_before_its_list(
    monkeypatch, revokes: bool, crl: bytes, client: int, peer, restarts: bool
) -> None:
    cluster = Cluster(monkeypatch, 3)
    cluster.connected["etcd03"] = client
    cluster.peers["etcd03"] = peer or ("", 0)
    cluster.lists["etcd03"] = crl
    closing = cluster.plan(revokes=revokes)
    assert closing.step.lines == [f"etcd03  {RESTART}"] * restarts
    assert closing.effects == [ClientImpact.RESTARTS] * restarts
    assert (
        closing.notice.endswith("restarts etcd03") if restarts else not closing.notice
    )


def test_first_revocation_closes_a_connection_that_opens_after_the_plan(monkeypatch):
    cluster = Cluster(monkeypatch, 3)
    cluster.pki.clear()
    step = cluster.plan(revokes=True).step
    cluster.connected["etcd02"] = 1
    run_steps([step])
    assert cluster.connected == {"etcd02": 101}


@pytest.mark.parametrize("why", ["no TLS", "no list", "all restart", "up to date"])
def test_hosts_are_not_checked_again_if_nothing_can_be_open(monkeypatch, why: str):
    cluster = Cluster(monkeypatch, 3)
    if why == "no TLS":
        cluster.run.config = config(tls=False)
    if why == "no list":
        cluster.pki.clear()
    closing = cluster.plan(
        revokes=why in ("no TLS", "all restart"),
        restarting=cluster.names if why == "all restart" else (),
    )
    cluster.silent = cluster.names
    run_steps([closing.step])
    assert closing.facts == {}


@pytest.mark.parametrize("why", ["", "no list", "not sent yet", "dry run"])
def test_later_task_closes_what_an_earlier_one_has_left(monkeypatch, why: str) -> None:
    cluster = Cluster(monkeypatch, 3)
    cluster.run.dry_run = why == "dry run"
    cluster.run.announce = announce = Mock()
    cluster.connected = {"etcd02": 1, "etcd03": 2}
    if why == "no list":
        cluster.pki.clear()
    if why == "not sent yet":
        cluster.lists["etcd02"] = b"older"
    has_left = why in ("", "dry run")
    assert revoked_connections.resume(cluster.run) == announce.called == has_left
    assert cluster.connected == {"etcd02": 1 if why else 101, "etcd03": 2}


def test_member_that_would_not_start_again_is_not_restarted(monkeypatch) -> None:
    def unsafe_restart(facts: Any, names: Collection[str], deployed: Any):
        assert ([*names], deployed) == (["etcd02"], {})
        yield Refused("its certificate has expired", kind="would-not-start")

    cluster = Cluster(monkeypatch, 3)
    cluster.connected = {"etcd02": 1}
    monkeypatch.setattr(preflight.restart_safety, "unsafe_restart", unsafe_restart)
    with pytest.raises(ConnectionsStayOpen, match="its certificate has expired"):
        cluster.close()
    assert cluster.connected == {"etcd02": 1}
