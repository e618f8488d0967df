"""A limited certificate is issued only if etcd enforces its limit."""

import json
import re
import shlex
import socket
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from tests.support.clients import application
from tests.support.clients.certificate_login import HOST, may
from tests.support.clients.gateway import Gateway
from tests.support.cluster.directories import run_all
from tests.support.cluster.members import address
from tests.support.hosts import Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject

SHOP = ("client.add", "shop", "/shop/")
IS_OFF = phrase("authentication is off, so ")
# etcdctl as the guide runs it, with the member's own certificate.
AS_MEMBER = (
    "cd /etc/etcd/ssl; /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379"
    " --cacert=ca.pem --cert=server.pem --key=server-key.pem"
)
ETCD3GW = """
import json, sys, etcd3gw
host, directory, password = sys.argv[1:]
client = etcd3gw.client(
    host=host, protocol="https", api_path="/v3/", ca_cert=f"{directory}/ca.pem",
    cert_cert=f"{directory}/client.pem", cert_key=f"{directory}/client-key.pem",
)
client.session.trust_env = False
if password:
    login = {"name": "shop", "password": password}
    reply = client.post(client.get_url("/auth/authenticate"), json=login)
    client.session.headers["Authorization"] = reply["token"]
results = {}
for key in ("/shop/a", "/billing/card"):
    try:
        client.put(key, "new")
        results[key] = client.get(key)[0].decode()
    except etcd3gw.exceptions.Etcd3Exception:
        results[key] = None
print(json.dumps(results))
"""


def one_member(project: NewProject, **settings: object) -> Project:
    new = project(members=members(HOST), **settings)
    new.inv("deploy").ok()
    return new


def is_on(project: Project) -> bool:
    return bool(project.inv("client.list", "--json").ok().json()["authentication"])


def refuses(project: Project, *names: str, task: tuple[str, ...] = SHOP) -> Done:
    """Assert that the task is refused, names these clients and leaves etcd alone."""
    users = project.etcdctl(HOST, "user list")
    done = project.refuses(
        3, *names, "--unenforced", task=task, kind="limit-not-enforced"
    )
    assert project.etcdctl(HOST, "user list") == users
    return done


def access_check(project: Project) -> str:
    checks = project.inv("doctor", "--json").json()["checks"]
    return str(next(row["state"] for row in checks if row["check"] == "access"))


def test_first_limited_certificate_enables_authentication(
    project: NewProject, hosts: Hosts
) -> None:
    new = one_member(project)
    new.inv("put", "/billing/card", "secret").ok()
    assert (
        hosts.sh(HOST, f"{AS_MEMBER} get --print-value-only /billing/card") == "secret"
    )

    done = new.as_planned(*SHOP, "--read-only")
    assert phrase("authentication is now on") in done.stdout
    assert "--password" in done.stdout
    assert may(new, "shop", "get /shop/a")
    for command in ("put /shop/a 1", "get /billing/card", "del --prefix /"):
        assert not may(new, "shop", command)
    assert phrase("nothing to do") in new.inv("auth-enable").ok().stdout
    for command in ("endpoint health", "endpoint status", "member list"):
        hosts.sh(HOST, f"{AS_MEMBER} {command}")
    assert IS_OFF not in new.inv("status").ok().stderr
    assert access_check(new) == "ok"


@pytest.mark.slow
def test_prometheus_gets_the_metrics_and_no_keys(project: NewProject) -> None:
    new = one_member(project)
    files = new.files()
    assert "etcdctl auth enable" in new.inv("monitoring", "--dry-run").ok().stdout
    assert new.files() == files and not is_on(new)
    assert phrase("authentication is now on") in new.inv("monitoring").ok().stdout
    assert not may(new, "prometheus", "put /billing/card 1")
    assert not may(new, "prometheus", "get /billing/card")
    directory = new.directory / "monitoring"
    tls = ssl.create_default_context(cafile=directory / "ca.pem")
    tls.load_cert_chain(directory / "prometheus.pem", directory / "prometheus-key.pem")
    url = f"https://{address(HOST)}:2379/metrics"
    with urllib.request.urlopen(url, context=tls, timeout=10) as response:
        assert b"etcd_server_has_leader 1" in response.read()

    # The operator's decision stands, and is reported.
    run_all(new, "auth-disable --yes", "monitoring")
    assert f"{IS_OFF}prometheus can" in new.inv("status").ok().stderr
    assert access_check(new) == "warning"


@pytest.mark.slow
def test_each_sign_of_another_client_is_refused(
    project: NewProject, hosts: Hosts
) -> None:
    """Each sign is removed again, after which the same command is accepted."""
    new = one_member(project)
    with socket.create_connection((address(HOST), 2379), timeout=5) as connection:
        refuses(new, connection.getsockname()[0], task=(*SHOP, "--yes"))

    hosts.sh(HOST, f"systemd-run --unit=test-reader sh -c '{AS_MEMBER} watch /a'")
    try:
        hosts.eventually(lambda: new.inv(*SHOP, "--dry-run").code == 3)
        refuses(new, "127.0.0.1")
    finally:
        hosts.sh(HOST, "systemctl stop test-reader")

    new.etcdctl(HOST, "user add school --no-password")
    refuses(new, "school")
    new.etcdctl(HOST, "user delete school")

    new.etcdctl(HOST, "put /skydns/a 1")
    refuses(new, "coredns")
    new.inv("client.add", "coredns", "--dry-run").ok()
    new.etcdctl(HOST, "del /skydns/a")
    new.inv(*SHOP, "--dry-run").ok()

    # This writer has disconnected, and predates the first record of the WAL's times.
    hosts.sh(HOST, f"{AS_MEMBER} put /billing/card 1")
    hosts.sh(
        HOST, "rm -f /var/lib/etcdops/times*; systemctl start etcdops-times.service"
    )
    refuses(new, f"the certificate of {HOST}")
    done = refuses(new, "docs/monitoring.md", task=("monitoring",))
    assert not is_on(new)
    (command,) = re.findall(r"inv (auth-enable)", done.stderr)
    run_all(new, f"{command} --yes", shlex.join(SHOP))
    assert not may(new, "shop", "get /billing/card")


@pytest.mark.slow
def test_migration_is_reported_until_authentication_is_on(project: NewProject) -> None:
    new = one_member(project)
    new.inv("client.add", "patroni").ok()
    assert Gateway(new.directory / "pki/clients/patroni").put("/service/a") == ""
    assert IS_OFF not in new.inv("status").ok().stderr
    assert access_check(new) == "ok"

    refuses(new, "patroni")
    refuses(new, "patroni", task=("monitoring",))
    run_all(new, "client.add kubernetes", "client.add shop /shop/ --unenforced")
    new.inv("client.add", "shop").ok()  # as after a change of the members
    refuses(new, task=("client.add", "shop", "--read-only", "--yes"))
    assert may(new, "shop", "put /billing/card 1")
    assert f"{IS_OFF}patroni, shop can" in new.inv("status").ok().stderr
    assert access_check(new) == "warning"

    new.inv("auth-enable", "--yes").ok()
    assert may(new, "shop", "put /shop/a 1") and may(new, "kubernetes", "put /a 1")
    assert not may(new, "shop", "get /billing/card")
    assert access_check(new) == "ok"


@pytest.mark.slow
def test_etcd_3_4_is_never_switched_automatically(project: NewProject) -> None:
    new = one_member(project, version="3.4.23")
    refuses(new, "3.4")
    new.inv("client.add", "kubernetes").ok()
    assert not is_on(new)


@pytest.mark.third_party
def test_http_client_logs_in_with_its_password(
    project: NewProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    library = tmp_path_factory.mktemp("etcd3gw")
    install = ["pip", "install", f"--target={library}", f"--python={sys.executable}"]
    with hosts.outside():
        uv = Path(sys.executable).with_name("uv")
        subprocess.run([uv, *install, "etcd3gw==2.7.0"], check=True, timeout=120)
    new = one_member(project)
    directory = new.directory / "pki/clients/shop"

    def values(password: str = "") -> list[str | None]:
        words = [sys.executable, "-c", ETCD3GW, address(HOST), directory, password]
        output = subprocess.check_output(words, cwd=library, timeout=60)
        return [*json.loads(output).values()]

    run_all(new, "put /billing/card secret", "client.add shop /shop/ --for=env")
    assert values() == [None, None]
    run_all(new, "client.add shop --password", "client.add shop", "client.renew shop")
    password = (directory / "password").read_text().strip()
    assert values(password) == ["new", None]
    assert values() == [None, None]
    assert not may(new, "shop", "get /shop/a")
    assert Gateway(directory).put("/shop/a") != ""
    assert application.shop(new, hosts, "put /shop/b 1", HOST) == "OK"

    new.inv("client.renew", "shop", "--password").ok()
    assert values((directory / "password").read_text().strip()) == ["new", None]
    assert new.inv("get", "/billing/card").ok().stdout.strip() == "secret"
