"""The access that applications get from the files that client.add writes."""

import re
import shlex
from collections.abc import Iterator

import pytest

from tests.support.clients.application import DENIED, shop
from tests.support.clients.gateway import Gateway
from tests.support.cluster import kept
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

PROCESS = "systemctl show etcd --property=MainPID"


@pytest.fixture
def open_(cluster: Project) -> Iterator[Project]:
    """Yield the shared cluster, then disable authentication and delete its users."""
    yield cluster
    cluster.inv("auth-disable", "--yes").ok()
    cluster.inv("etcdctl", "--", "del", "--prefix", "/service/").ok()
    for name in ("patroni", "shop", "root"):
        cluster.inv("etcdctl", "--", "user", "delete", name)
        cluster.inv("etcdctl", "--", "role", "delete", name)


def test_writes_are_attributed_to_their_clients(open_: Project, hosts: Hosts) -> None:
    """This includes writes through the JSON gateway, and writes that etcd denied."""
    open_.inv("client.add", "shop", "--prefix=/shop/", "--for=env", "--unenforced").ok()
    open_.inv("client.add", "patroni", "--unenforced").ok()
    hosts.each("systemctl start etcdops-times.service")
    since = f"--since={kept.revision(open_) + 1}"
    patroni = Gateway(open_.directory / "pki/clients/patroni")
    shop(open_, hosts, "put /shop/a 1")
    shop(open_, hosts, "del /shop/nothing")
    patroni.put("/service/a")
    open_.inv("put", "/service/b", "1").ok()
    open_.inv("auth-enable", "--yes").ok()
    patroni.log_in()
    patroni.put("/service/c")
    for key in ("/service/d", "/service/e"):
        assert DENIED in shop(open_, hosts, f"put {key} 1")
    for key in ("/service/d", "/service/e", "/service/f"):
        patroni.put(key)
    open_.inv("backup").ok()
    assert DENIED in shop(open_, hosts, "put /service/f 1")
    document = open_.inv("snapshot.changes", since, "--json").ok().json()
    writers = {
        change["prefix"]: [
            (writer["kind"], writer["client"]) for writer in change["by"]
        ]
        for change in document["changes"]
    }
    (gateway,) = writers.pop("/service/a")
    assert gateway in {("gateway", name) for name in NAMES}
    assert writers == {
        "/shop/a": [("application", "shop")],
        "/service/b": [("operator", "root")],
        "/service/c": [("application", "patroni")],
        # Both clients sent the same request.
        "/service/d": [("unknown", "")],
        "/service/e": [("unknown", "")],
        "/service/f": [("application", "patroni")],
    }
    clients = open_.inv("who", "/service/", "--json").ok().json()["clients"]
    # On a busy machine, the address of a slow request is listed as well.
    writes = {
        client["client"]: client["writes"]
        for client in clients
        if client["kind"] != "address"
    }
    # A deletion by root before this test may be counted.
    assert writes.pop("root") in (1, 2)
    assert writes == {"patroni": 4, "shop": 3, gateway[1]: 1}


def test_an_application_reaches_its_own_keys_only(open_: Project, hosts: Hosts) -> None:
    """One application uses a certificate, the other the JSON gateway and a password."""
    done = open_.inv(
        "client.add", "shop", "--prefix=/shop/", "--for=env", "--unenforced"
    ).ok()
    assert phrase("has full access, like every client") in done.lines[-1]
    open_.inv("client.add", "patroni", "--unenforced").ok()
    directory = open_.directory / "pki/clients"
    assert Gateway(directory / "patroni").put("/other") == ""
    assert "password" not in (directory / "patroni/patroni.yaml").read_text()
    open_.inv("auth-enable", "--yes").ok()
    summary = open_.inv("client.add", "patroni").ok().lines[-1]
    assert "/service/" in summary
    assert phrase("has full access") not in summary
    assert (directory / "patroni/password").read_text().strip() in (
        directory / "patroni/patroni.yaml"
    ).read_text()
    patroni = Gateway(directory / "patroni")
    assert patroni.put("/service/a") != ""  # not logged in yet
    patroni.log_in()
    assert (patroni.put("/service/demo/leader"), DENIED in patroni.put("/shop/a")) == (
        "",
        True,
    )
    assert not any(
        patroni.put(f"/service/demo/{key}") for key in ("initialize", "config")
    )
    assert " pause demo" in open_.inv("restart", "--dry-run").ok().stderr
    assert shop(open_, hosts, "put /shop/a 1") == "OK"
    assert DENIED in shop(open_, hosts, "get /service/a")
    document = open_.inv("client.list", "--json").ok().json()
    assert [(row["name"], row["agrees"]) for row in document["clients"]] == [
        ("patroni", True),
        ("shop", True),
    ]
    moved = ("client.add", "shop", "/service/")
    refusal = open_.inv(*moved).failed(3, "access to /shop/").stderr
    (grant,) = re.findall(r"inv (etcdctl [^;]*)", refusal)
    open_.inv(*shlex.split(grant)).ok()
    open_.inv("client.add", "shop").ok()
    assert shop(open_, hosts, "put /shop/a 1") == "OK"
    assert DENIED not in shop(open_, hosts, "get /service/a")
    open_.inv(*moved, "--yes").ok()
    assert DENIED in shop(open_, hosts, "get /shop/a")
    open_.inv("client.add", "shop", "/shop/", "--yes").ok()
    open_.inv("etcdctl", "--", "user", "delete", "shop").ok()
    assert "inv client.add shop" in open_.inv("client.list").ok().stdout
    assert "client.renew" not in open_.inv("doctor").stdout


@pytest.mark.slow
def test_a_revoked_application_is_refused_by_every_member(
    project: NewProject, hosts: Hosts
) -> None:
    """Revocation needs no restart, and cannot be undone by accident.

    A stale copy of pki/ is refused, and a missing revocation list is reported and
    replaced.
    """
    new = project()
    new.inv("deploy").ok()
    directory = new.directory / "pki/clients"
    for name in ("shop", "blog", "good"):
        new.inv("client.add", name, f"--prefix=/{name}/", "--unenforced").ok()
    revoked = {name: Gateway(directory / name) for name in ("shop", "blog", "good")}
    new.refuses(3, "--yes", task=["client.revoke", "shop"], kind="no-terminal")
    new.inv("backup").ok()
    before = hosts.each(PROCESS)
    new.inv("client.revoke", "shop", "--yes").ok()
    older = (new.directory / "pki/revoked.crl").read_bytes()
    done = new.inv("client.revoke", "blog", "--yes").ok()
    assert phrase(f"its certificate is rejected by {', '.join(NAMES)}") in done.stdout
    # The store lists all of its certificates, so none can have been missed.
    assert phrase("new one is not revoked") not in done.stdout
    assert hosts.each(PROCESS) == before
    for name in ("shop", "blog"):
        with pytest.raises(OSError, match=r"(?i)revoked|alert|reset|closed|eof|pipe"):
            revoked[name].put("/x")
    assert revoked["good"].put("/x") == ""
    assert new.inv("deploy", "--json").ok().json()["changes"] == []
    new.inv("verify", "--", "-k", "test_folder").ok()
    newest = (new.directory / "pki/revoked.crl").read_bytes()
    (new.directory / "pki/revoked.crl").write_bytes(older)
    for task in (
        ["deploy"],
        ["restore", "latest"],
        ["replace-member", "etcd02"],
        ["remove-member", "etcd02"],
    ):
        new.refuses(3, task=task, kind="revocation-list-lost")
    (new.directory / "pki/revoked.crl").write_bytes(newest)
    hosts.sh("etcd02", "rm /etc/etcd/ssl/revoked.crl")
    assert "/etc/etcd/ssl/revoked.crl" in new.inv("doctor").failed(5).stdout
    new.inv("distribute").ok()
    new.healthy()
