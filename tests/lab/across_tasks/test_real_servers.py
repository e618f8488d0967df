"""Hosts with slow logins, and clusters with many users or connections."""

import re
import socket
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from tests.support.cluster.directories import HOST, run_all
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide, installations
from tests.support.scenarios.layouts import shape

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SETTING = "ssh.connect_timeout"
REQUESTS = "/run/test-requests"
LOGGING_ETCDCTL = f"""#!/bin/sh
case $* in *'user get '* | *'role get '*) echo "$*" >>{REQUESTS} ;; esac
exec /usr/local/bin/etcdctl "$@"
"""
OLD_PORT = 4001
# This uses the JSON gateway, which then keeps a connection of its own to etcd.
STATUS_REQUEST = (
    b"POST /v3/maintenance/status HTTP/1.1\r\nHost: etcd\r\nContent-Length: 2\r\n\r\n{}"
)


@contextmanager
def slow_pam(hosts: Hosts, service: str, seconds: int) -> Iterator[None]:
    path = f"/etc/pam.d/{service}"
    line = f"account optional pam_exec.so /bin/sleep {seconds}"
    hosts.sh(HOST, f"sed -i.kept '1a {line}' {path}")
    try:
        yield
    finally:
        hosts.sh(HOST, f"mv {path}.kept {path}")


def test_slow_sudo_names_the_setting_that_helps(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members(HOST), ssh={"user": "ops", "command_timeout": 120})
    run_all(ours, "deploy")
    with slow_pam(hosts, "sudo", 11):
        ours.inv("start").failed(4, SETTING)
        done = ours.inv("move-leader").failed(5, SETTING)
        assert phrase("has no leader") not in done.stderr
        with ours.changed("ssh", connect_timeout=30):
            run_all(ours, "move-leader --to=etcd01")


def test_slow_login_hides_the_hosts_backups_only_by_default(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members(HOST))
    run_all(ours, "deploy", "snapshot.schedule")
    hosts.sh(HOST, "systemctl start etcdops-backup.service")
    del ours.config["ssh"]["connect_timeout"]
    ours.write()
    assert ours.inv("snapshot.list", "--json").ok().json()["on_hosts"]
    with slow_pam(hosts, "sshd", 4):
        by_default = ours.inv("snapshot.list", "--json").ok()
        assert not by_default.json()["on_hosts"]
        assert SETTING in by_default.stderr
        with ours.changed("ssh", connect_timeout=60):
            assert ours.inv("snapshot.list", "--json").ok().json()["on_hosts"]


def requests_of(project: Project, *task: str) -> Counter[str]:
    """Run a task, and count its requests for each user and role on all hosts."""
    project.hosts.each(f": >{REQUESTS}")
    project.inv(*task).ok()
    log = "\n".join(project.hosts.each(f"cat {REQUESTS}").values())
    return Counter(map(" ".join, re.findall("(user|role) get (?:-- )?(.*)", log)))


def test_users_and_roles_are_queried_at_most_once(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    run_all(
        ours,
        "deploy",
        "client.add shop /shop/ --unenforced",
        "client.add blog /blog/ --unenforced",
    )
    others = ["anna", "two words"]
    for name in others:
        ours.etcdctl(HOST, f"user add '{name}' --no-password")
        ours.etcdctl(HOST, f"role add '{name}'")
    ours.etcdctl(HOST, "role revoke-permission --prefix blog /blog/")
    for name in NAMES:
        hosts.put(name, "/usr/local/sbin/etcdctl", LOGGING_ETCDCTL)

    listed = ours.inv("client.list", "--json").ok()
    differences = {row["name"]: row["difference"] for row in listed.json()["clients"]}
    assert differences == {"shop": "", "blog": phrase("permissions are missing")}
    assert listed.json()["other_users"] == others
    assert phrase("etcd has users that are not recorded") in listed.stderr

    shop, blog = (Counter([f"user {n}", f"role {n}"]) for n in ("shop", "blog"))
    assert requests_of(ours, "client.list") == shop + blog
    assert requests_of(ours, "client.add", "blog") == blog
    assert requests_of(ours, "client.revoke", "blog", "--dry-run") == blog
    assert not requests_of(ours, "auth-enable", "--dry-run")

    # With the keys of a known program, the permissions of every user matter.
    ours.etcdctl(HOST, "put /skydns/a 1")
    ours.refuses(3, task=("auth-enable", "--yes"), kind="keys-without-role")
    ours.etcdctl(HOST, "role grant-permission --prefix anna read /skydns/")
    ours.etcdctl(HOST, "user grant-role anna anna")
    everyone = requests_of(ours, "auth-enable", "--dry-run")
    assert [*everyone.values()] == [1] * 8  # four users and four roles
    run_all(ours, "auth-enable --yes")
    assert requests_of(ours, "client.list") == shop + blog


@pytest.fixture
def adopted(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    """An etcd that also listens on ``OLD_PORT``, for both IPv4 and IPv6."""
    urls = f"http://0.0.0.0:{OLD_PORT},http://0.0.0.0:2379"
    service = "Type=notify", "LimitNOFILE=65536"
    kind = shape({"listen-client-urls": urls}, version=VERSION, service=service)
    ours = installations.built(project, hosts, kind, [HOST])
    run_all(ours, f"adopt {address(HOST)}")
    yield ours
    hosts.each(installations.CLEAN + guide.CLEAN)
    hosts.bare()


@contextmanager
def connections(count: int) -> Iterator[str]:
    """Keep connections to ``OLD_PORT`` open, and yield their source address."""
    with ExitStack() as stack:
        for _ in range(count):
            client = socket.create_connection((address(HOST), OLD_PORT), timeout=30)
            stack.enter_context(client)
            client.sendall(STATUS_REQUEST)
            assert client.recv(4096).startswith(b"HTTP/1.1 200")
        yield client.getsockname()[0]


def test_clients_are_told_from_the_gateway_among_many_connections(
    adopted: Project, hosts: Hosts
) -> None:
    def warning() -> str:
        lines = adopted.inv("deploy", "--dry-run").ok().stderr.splitlines()
        return next(line for line in lines if f":{OLD_PORT}, " in line)

    def restart_and_find_gateway() -> str:
        hosts.sh(HOST, "systemctl reset-failed etcd; systemctl restart etcd")
        with connections(1):
            return hosts.sh(HOST, f"ss -Htn state established dport = :{OLD_PORT}")

    hosts.eventually(restart_and_find_gateway)  # it picks a listener at random
    connected = phrase("(connected now: ")
    with connections(500) as source:
        assert f"{connected}{source})" in warning()
    assert f"{connected}none)" in warning()
