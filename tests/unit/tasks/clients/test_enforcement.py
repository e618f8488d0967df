"""When a limited certificate enables authentication, and when it is refused."""

from dataclasses import replace
from functools import partial
from pathlib import Path
from socket import inet_aton
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops import host_scripts, paths
from etcdops.config.types import HostPort
from etcdops.errors import HostError, Refused, UsageError, refusal_kinds
from etcdops.formats.etcd.runtime import AdoptedUnit, Container, KubeadmPods
from etcdops.host_results import HostResults
from etcdops.pki.keystore import Keystore
from etcdops.pki.read_certificate import inspect
from etcdops.remote.cluster.auth_state import AuthState
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.steps import Step
from etcdops.tasks.clients import (
    application,
    auth,
    enforcement,
    other_clients,
    users_and_roles,
)
from etcdops.tasks.clients.add import add
from etcdops.tasks.clients.lockout_checks import ClusterUsage
from etcdops.tasks.clients.users_and_roles import READ, Access, Permission
from etcdops.tasks.monitoring.prometheus_files import write_monitoring
from tests.support.builders.cluster_state import address, config, serving, status, view
from tests.support.builders.keystore import make_ca
from tests.support.builders.runs import build_run

HEALTHY = serving("etcd01")


class Cluster:
    """A new cluster with authentication off.

    Attributes:
        writers: The clients in its WAL, or the error from reading that.
        usage: Its connected clients, and the keys of known programs.
        connections: For each query of its host, the addresses and ports in use.
        files_when_enabled: The clients' files when authentication was enabled.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        settings = config()
        self.directory = directory
        self.fact = HEALTHY
        self.users: dict[str, list[str]] = {}
        self.writers: list[str] | HostError = ["root"]
        self.usage = ClusterUsage()
        self.connections: list[list[tuple[str, int]]] = []
        self.states: dict[str, AuthState] = {}
        self.files_when_enabled: list[Path] | None = None
        self.run = build_run(
            config=settings,
            keystore=Keystore(directory / "pki", settings.pki),
            ui=Mock(),
            fleet=SimpleNamespace(on=lambda name, work: HEALTHY, all=self._on_host),
            yes=True,
        )
        make_ca(self.run.keystore, self.run.now())
        checks = enforcement.lockout_checks
        for module, name, fake in (
            (users_and_roles, "read", self._access),
            (users_and_roles, "change", self._change),
            (auth, "inspect_healthy_cluster", self._facts),
            (auth, "enable_steps", self._enable_steps),
            (enforcement.auth_state, "read_states", lambda run: run and self.states),
            (checks, "read_usage", self._usage),
            (other_clients, "summarize_wal", self._wal),
        ):
            monkeypatch.setattr(module, name, fake)

    @property
    def is_on(self) -> bool:
        return self.files_when_enabled is not None

    @property
    def files(self) -> list[Path]:
        return sorted(self.directory.glob("pki/clients/*/*"))

    def _enable_steps(self, run, access: Access) -> list[Step]:
        assert run is self.run and access.all_users == self.users.keys()
        return [Step(["enable"], self._enable)]

    def _on_host(self, work) -> dict:
        def run(*args) -> SimpleNamespace:
            assert args == (host_scripts.ACCESS, "")
            connections = self.connections.pop(0) if self.connections else []
            rows = [
                f"socket\t0100007F:{port:04X}\t{inet_aton(remote)[::-1].hex()}:1\t1\n"
                for remote, port in connections
            ]
            return SimpleNamespace(stdout="".join(rows))

        return {"etcd01": work(SimpleNamespace(run=run))}

    def _enable(self) -> None:
        self.files_when_enabled = self.files

    def _facts(self, run) -> HostResults:
        return HostResults({run.names[0]: self.fact})

    def _access(self, run, names) -> tuple[str, Access]:
        roles = {"reader": [Permission(READ, b"/", b"0")]}
        if names is None:
            return run.names[0], Access(self.is_on, self.users, roles)
        users = {name: self.users[name] for name in self.users.keys() & names}
        others = frozenset(self.users.keys() - names)
        return run.names[0], Access(self.is_on, users, {}, others)

    def _change(self, run, member, commands, password) -> None:
        self.users |= {
            words[2]: [] for words in commands if words[:2] == ("user", "add")
        }

    def _usage(self, run, facts) -> ClusterUsage:
        assert facts
        return replace(self.usage, applications=application.read_all(run.keystore))

    def _wal(self, run, views, since, prefix) -> tuple[str, Report]:
        assert (run, since, prefix) == (self.run, None, b"") and views
        if isinstance(self.writers, HostError):
            raise self.writers
        rows = [
            f"written\t{name.encode().hex()}\t1\t2f\t1\t9\n" for name in self.writers
        ]
        return "etcd01", Report("".join(rows))

    def refuses(self, name: str = "shop", prefix: str = "/shop/", **options) -> str:
        """Assert that client.add is refused without any change; return the reason."""
        before = self.files, {**self.users}
        with pytest.raises(Refused) as refused:
            add(self.run, name, prefix, **options)
        assert [*refusal_kinds(refused.value)] == ["limit-not-enforced"]
        assert (self.files, self.users) == before and not self.is_on
        (reason,) = refused.value.reasons
        return f"{reason.message}; {reason.hint}"


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("name", "prefix"), [("shop", "/shop/"), ("coredns", ""), ("apisix", "")]
)
def test_authentication_is_on_before_any_file_exists(cluster, name, prefix) -> None:
    add(cluster.run, name, prefix)
    assert cluster.files_when_enabled == [] and cluster.files
    assert "authentication is now on" in str(cluster.run.ui.result.call_args_list)


def test_first_snippet_already_has_the_password(cluster: Cluster) -> None:
    add(cluster.run, "apisix")
    directory = cluster.directory / "pki/clients/apisix"
    password = (directory / "password").read_text().strip()
    assert password in (directory / "apisix.yaml").read_text()


def test_monitoring_follows_the_same_rule(cluster: Cluster) -> None:
    output = cluster.directory / "monitoring"
    cluster.writers = ["billing"]
    with pytest.raises(Refused):
        write_monitoring(cluster.run, str(output))
    assert not cluster.files and not output.exists()
    cluster.writers = []
    write_monitoring(cluster.run, str(output))
    assert cluster.files_when_enabled == [] and cluster.files


@pytest.mark.parametrize(
    ("name", "prefix"), [("patroni", ""), ("patroni", "/pg/"), ("kubernetes", "")]
)
def test_application_without_a_limit_changes_nothing(cluster, name, prefix) -> None:
    cluster.writers = ["billing"]
    add(cluster.run, name, prefix)
    assert cluster.files and not cluster.is_on


@pytest.mark.parametrize("first", ["patroni", "kubernetes"])
def test_second_application_is_refused(cluster: Cluster, first: str) -> None:
    add(cluster.run, first)
    assert first in cluster.refuses("other", "/other/", program="patroni")


def test_unenforced_application_can_be_updated_but_gets_nothing_new(cluster) -> None:
    add(cluster.run, "shop", "/shop/", unenforced=True)
    add(cluster.run, "shop")
    cluster.refuses(read_only=True)
    cluster.refuses(with_password=True)
    (cluster.directory / "pki/clients/shop/client.pem").unlink()
    cluster.refuses()


def test_files_from_a_destroyed_cluster_are_no_other_client(cluster: Cluster) -> None:
    add(cluster.run, "shop", "/shop/", unenforced=True)
    cluster.users.clear()
    add(cluster.run, "shop", "/shop/")
    assert cluster.is_on


@pytest.mark.parametrize(
    ("change", "words", "can_enable"),
    [
        ({"runtime": KubeadmPods(manager="kubeadm")}, "kubeadm runs", False),
        ({"runtime": Container(manager="Docker")}, "Docker runs", False),
        ({"runtime": AdoptedUnit()}, "adopted", True),
        ({"conf": {"ETCD_INITIAL_CLUSTER_TOKEN": "other"}}, "adopted", True),
        ({"view": view(status=status(version="3.4.37"))}, "3.4", True),
        ({"paths": {paths.GUARD: Mock()}}, "adopted", True),
        ({"running": {"ETCD_LISTEN_CLIENT_URLS": "https://a,http://a"}}, "http", True),
    ],
    ids=[
        "kubeadm",
        "container",
        "adopted",
        "foreign token",
        "etcd 3.4",
        "taken over",
        "enable-tls unfinished",
    ],
)
def test_setup_with_unknown_clients_is_refused(cluster, change, words, can_enable):
    cluster.fact = replace(HEALTHY, **change)
    reason = cluster.refuses()
    assert words in reason
    assert ("inv auth-enable" in reason) == can_enable


@pytest.mark.parametrize(
    ("remote", "is_client_port", "stays", "is_refused"),
    [
        ("127.0.0.1", True, True, True),
        (address("etcd01"), True, True, True),
        ("127.0.0.1", False, True, False),
        ("127.0.0.1", True, False, False),
        ("127.0.0.9", True, True, False),  # ``usage`` has the other machines
    ],
)
def test_client_that_stays_connected_on_a_members_host_is_refused(
    cluster: Cluster, remote: str, is_client_port: bool, stays: bool, is_refused: bool
) -> None:
    port = HostPort.of(cluster.run.config.client_urls[0]).port if is_client_port else 22
    cluster.connections = [[(remote, port)], [(remote, port)] * stays]
    if is_refused:
        assert f"connected from {remote}" in cluster.refuses()
    else:
        add(cluster.run, "shop", "/shop/")
        assert cluster.is_on


def test_every_sign_of_another_client_is_named(cluster: Cluster) -> None:
    add(cluster.run, "patroni")
    cluster.users["lab"] = []
    cluster.usage = ClusterUsage(clients=["127.0.0.8", "127.0.0.9"])
    signs = "applications patroni; etcd users lab; connected from 127.0.0.8, 127.0.0.9"
    assert signs in cluster.refuses()


@pytest.mark.parametrize(
    ("name", "users", "is_refused"),
    [
        ("coredns", {}, False),
        ("traefik", {}, True),
        ("traefik", {"prometheus": ["reader"]}, False),
        ("traefik", {auth.RESCUE_USER: ["reader"]}, True),
    ],
)
def test_keys_of_a_known_program_need_a_user(cluster, name, users, is_refused) -> None:
    cluster.usage = ClusterUsage(keys=["/skydns/a"])
    cluster.users = {**users}
    if is_refused:
        assert "coredns has keys" in cluster.refuses(name, "")
    else:
        add(cluster.run, name)
        assert cluster.is_on


def test_member_that_would_reject_etcdops_is_refused(cluster: Cluster) -> None:
    cluster.states = {"etcd01": AuthState(False, False, "root")}
    assert "client-cert-auth" in cluster.refuses()


def test_clients_of_a_trusted_ca_are_refused(cluster: Cluster) -> None:
    pki = cluster.directory / "pki"
    (pki / "trusted").mkdir()
    (pki / "trusted/company.pem").write_bytes((pki / "peer-ca.pem").read_bytes())
    assert "trusted" in cluster.refuses()


@pytest.mark.parametrize(
    ("writers", "words"),
    [
        (["root", "billing"], "written by billing"),
        (["etcd02"], "the certificate of etcd02"),
        ([""], "an unknown client"),
        (HostError("it has no awk"), "no awk"),
    ],
)
def test_writer_or_unreadable_wal_is_refused(cluster, writers, words) -> None:
    cluster.writers = writers
    assert words in cluster.refuses()


def test_writer_whose_name_is_not_utf_8_counts() -> None:
    assert other_clients.writer_names(Report("written\tff\t1\n"), ["root"])


def test_revoked_writer_and_users_of_an_interrupted_run_do_not_count(cluster) -> None:
    revoked = cluster.directory / "pki/revoked/old-shop-20270101T000000Z"
    revoked.mkdir(parents=True)
    (revoked / "application.json").touch()
    cluster.writers = ["old-shop"]
    cluster.users = {"root": [], auth.RESCUE_USER: []}
    add(cluster.run, "shop", "/shop/")
    assert cluster.is_on


def test_password_is_kept_and_removes_the_common_name(cluster: Cluster) -> None:
    add(cluster.run, "shop", "/shop/", with_password=True)
    directory = cluster.directory / "pki/clients/shop"
    password = (directory / "password").read_text()
    add(cluster.run, "shop")
    assert (directory / "password").read_text() == password
    assert not inspect((directory / "client.pem").read_bytes()).common_name


def test_grpc_program_cannot_get_a_password(cluster: Cluster) -> None:
    with pytest.raises(UsageError, match="--password"):
        add(cluster.run, "coredns", with_password=True)


@pytest.mark.parametrize(
    ("module", "query", "task"),
    [
        (auth, "inspect_healthy_cluster", partial(add, name="shop", prefix="/shop/")),
        (users_and_roles, "read", write_monitoring),
    ],
)
def test_flag_is_offered_while_members_are_down(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, module, query: str, task
) -> None:
    if task is write_monitoring:
        task = partial(task, directory=str(cluster.directory / "monitoring"))
    down = HostError("etcd is not running", hint="`inv status`")
    monkeypatch.setattr(module, query, Mock(side_effect=down))
    with pytest.raises(HostError) as caught:
        task(cluster.run)
    assert "--unenforced" in caught.value.hint and not cluster.files
    task(cluster.run, unenforced=True)
    assert cluster.files and not cluster.is_on
