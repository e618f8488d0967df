"""Switching from plain HTTP to TLS and back while clients write over both."""

import json
import signal
import socket
import ssl
from typing import Any

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import members
from tests.support.cluster.held_commands import AT_RESTART
from tests.support.cluster.releases import written
from tests.support.cluster.restarts import leader, left, one_at_a_time, watched
from tests.support.hosts import NAMES, NEW, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

BOTH = ("http", "https")
ASK = b"GET /version HTTP/1.0\r\n\r\n"
OPEN = {"http", "https with a certificate"}


def let_in(project: Project, address: str, port: int) -> set[str]:
    """Return the kinds of client that get a response from a port over the network.

    The peer port accepts a certificate only from the address that it names, so this
    function cannot test it. The task itself verifies that peers can connect.
    """
    pki = project.directory / "pki"
    trust, pair = (
        ("ca", "client")
        if port == 2379
        else ("peer-ca", f"members/{_name(project, address)}/peer")
    )
    answered = set()
    for who in ("http", "https", "https with a certificate"):
        try:
            with socket.create_connection((address, port), timeout=5) as plain:
                line = plain
                if who != "http":
                    context = ssl.create_default_context(
                        cafile=str(pki / f"{trust}.pem")
                    )
                    if who != "https":
                        context.load_cert_chain(
                            pki / f"{pair}.pem", pki / f"{pair}-key.pem"
                        )
                    line = context.wrap_socket(plain, server_hostname=address)
                line.sendall(ASK)
                if b" 200 OK" in line.recv(4096).partition(b"\r\n")[0]:
                    answered.add(who)
        except OSError:
            pass  # A failed connection or handshake means that the client is rejected.
    return answered


def _name(project: Project, address: str) -> str:
    return next(
        member["name"]
        for member in project.config["members"]
        if member["address"] == address
    )


def doors(project: Project) -> tuple[set[str], set[str]]:
    """Return who can use the client and the peer port, which all members agree on."""
    addresses = [member["address"] for member in project.config["members"]]
    (clients,), (peers,) = (
        {frozenset(let_in(project, address, port)) for address in addresses}
        for port in (2379, 2380)
    )
    return set(clients), set(peers)


def identity(project: Project) -> str:
    """Return the cluster ID."""
    rows = project.inv("status", "--json").ok().json()["members"]
    (id_,) = {row["cluster_id"] for row in rows}
    return str(id_)


def goes(project: Project, hosts: Hosts, *words: str) -> Any:
    """Run a TLS task, and check its plan, canary and restart order.

    Afterward, `deploy` must have nothing to do with the updated config.yaml.
    """
    led = leader(project)
    planned = project.inv(*words, "--dry-run").ok().lines
    done = project.start(*words, "--json", "--yes").end(300)
    project.has_done(planned)
    print(f"{' '.join(words)}: {done.seconds:.0f} s\n{done.stderr}")
    if done.json()["restarts"]:
        watched(done)
    if done.json()["restarts"] == len(NAMES):
        one_at_a_time(hosts, led)
    project.config["cluster"] = written(project)["cluster"]
    listed = project.inv("deploy", "--dry-run").ok()
    assert listed.lines == [phrase("nothing to do")], listed
    return done.json()


def there(project: Project, hosts: Hosts) -> None:
    """Switch from HTTP to TLS only, through the stage that serves both."""
    assert doors(project)[0] == {"http"}
    goes(project, hosts, "enable-tls")
    assert project.config["cluster"]["tls"] is True
    assert doors(project) == (OPEN, set())
    project.inv("backup").ok()
    goes(project, hosts, "enable-tls", "--close-http")
    assert doors(project) == ({"https with a certificate"}, set())


def there_and_back(project: Project, hosts: Hosts) -> None:
    """Switch to TLS and back while a client writes over whichever scheme works."""
    project.inv("put", "kept", "from before").ok()
    before = identity(project)
    with Writer(project, BOTH) as writer:
        there(project, hosts)
        project.inv("get", "kept").ok()
        goes(project, hosts, "disable-tls")
        assert project.config["cluster"]["tls"] is False
        assert doors(project) == (OPEN, {"http"})
        project.inv("backup").ok()
        goes(project, hosts, "disable-tls", "--close-https")
        assert doors(project) == ({"http"}, {"http"})
    print(
        f"{len(writer.acknowledged)} writes: {dict(writer.spoken)},"
        f" {len(writer.failures)} tries failed"
    )
    assert set(writer.spoken) == set(BOTH)
    assert writer.lost() == {}
    assert identity(project) == before
    assert project.inv("get", "kept").ok().stdout == "from before"
    assert left(project) == (0, 0)
    project.healthy()


@pytest.fixture
def plain(project: NewProject) -> Project:
    """Deploy a dedicated cluster without TLS."""
    new = project(tls=False, backup={"schedule": {"every": "24h"}})
    new.inv("deploy").ok()
    return new


@pytest.mark.slow
def test_enable_tls_loses_no_writes(plain: Project, hosts: Hosts) -> None:
    before = identity(plain)
    with Writer(plain, BOTH) as writer:
        there(plain, hosts)
    assert set(writer.spoken) == set(BOTH)
    assert writer.lost() == {}
    assert identity(plain) == before
    plain.healthy()


@pytest.mark.slow
def test_unsafe_tasks_are_refused_before_and_during_a_tls_switch(
    plain: Project, hosts: Hosts
) -> None:
    plain.inv("snapshot.schedule").ok()
    hosts.each("systemctl start etcdops-backup.service")
    with plain.changed("cluster", tls=True):
        plain.refuses(3, "inv enable-tls", kind="other-tls-mode")
    plain.refuses(3, task=("enable-tls", "--close-http"), kind="no-terminal")
    with plain.changed("cluster", settings={"snapshot-count": 9000}):
        plain.refuses(3, "snapshot-count", task=("enable-tls",), kind="other-changes")
    hosts.sh("etcd02", "systemctl stop etcd")
    plain.refuses(3, "etcd02: ", "inv status", task=("enable-tls",), kind="unhealthy")
    plain.inv("start").ok()
    (rest,) = {plain.inv("enable-tls", "--json", "--no-canary").ok().json()["restarts"]}
    assert rest == 2 * len(NAMES)
    plain.config["cluster"] = written(plain)["cluster"]
    hosts.each("systemctl start etcdops-backup.service")
    assert plain.inv("status", "--json").ok().json()["transport"]
    assert plain.inv("enable-tls", "--json").ok().json()["restarts"] == 0
    plain.refuses(3, task=("enable-tls", "--close-http"), kind="no-terminal")
    # `deploy` does not change the TLS stage.
    with plain.changed("cluster", settings={"snapshot-count": 9000}):
        plain.inv("deploy").ok()
        assert doors(plain) == (OPEN, set())
    plain.inv("deploy").ok()
    hosts.sh("etcd01", "systemctl start etcdops-backup.service")
    with plain.changed("cluster", tls=False):
        plain.refuses(3, "inv disable-tls", kind="other-tls-mode")
    plain.inv("auth-enable", "--yes").ok()
    plain.refuses(3, task=("disable-tls", "--yes"), kind="password-needed")
    plain.inv("auth-disable", "--yes").ok()
    plain.refuses(
        3, phrase("others on the network"), task=("disable-tls",), kind="no-terminal"
    )


@pytest.mark.slow
def test_failed_member_is_rolled_back_and_enable_tls_resumes(
    plain: Project, hosts: Hosts
) -> None:
    first = sorted(set(NAMES) - {leader(plain)})[0]
    key = "/etc/etcd/ssl/peer.pem"
    held = hosts.hold(first, "timeout", when=AT_RESTART)
    with Writer(plain, BOTH) as writer:
        run = plain.start("enable-tls")
        held.reached()
        hosts.sh(first, f"chown root {key}")
        held.release()
        failed = run.end(300).failed(4, f"{first}: ", "permission", "inv enable-tls")
        canary = failed.stderr.partition(phrase("canary: "))[2]
        assert " 0 " + phrase("failed") in canary
        assert doors(plain)[0] == {"http"}
        plain.inv("health").ok()
        assert written(plain)["cluster"]["tls"] is False
        hosts.sh(first, "rm -f /usr/local/sbin/timeout")
        goes(plain, hosts, "enable-tls")  # This also repairs the file's owner.
    assert writer.lost() == {}
    assert doors(plain) == (OPEN, set())


@pytest.mark.slow
def test_member_that_a_killed_enable_tls_left_down_is_restored(plain, hosts):
    first = sorted(set(NAMES) - {leader(plain)})[0]
    held = hosts.hold(first, "timeout", when=AT_RESTART)
    run = plain.start("enable-tls")
    held.reached()
    hosts.sh(first, "chown root /etc/etcd/ssl/peer.pem")
    run.signal(signal.SIGKILL)
    run.end()
    held.release()
    hosts.sh(first, "rm -f /usr/local/sbin/timeout")
    hosts.eventually(lambda: plain.inv("health").code == 5)
    assert phrase(f"Return {first} to ") in plain.inv("enable-tls").ok().stderr
    plain.inv("health").ok()
    assert doors(plain) == (OPEN, set())


STEPS = {
    "certificates are copied": ("sync", "true", 1),
    "a restart of the first": ("timeout", AT_RESTART, 0),
    "a restart of the last": ("timeout", AT_RESTART, -1),
    "the member list and etcd.conf": (
        "sync",
        "grep -q 'https://.*:2379' /etc/etcd/etcd.conf",
        0,
    ),
    "a restart of the second pass": (
        "timeout",
        f"grep -q 'PEER_URLS=\"https' /etc/etcd/etcd.conf && {AT_RESTART}",
        1,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("step", STEPS)
def test_disable_tls_reverts_a_killed_enable_tls(
    plain: Project, hosts: Hosts, step: str
) -> None:
    program, when, whose = STEPS[step]
    led = leader(plain)
    name = [*sorted(set(NAMES) - {led}), led][whose]
    before = identity(plain)
    held = hosts.hold(name, program, when=when)
    with Writer(plain, BOTH) as writer:
        run = plain.start("enable-tls")
        held.reached(120)
        run.signal(signal.SIGKILL)
        run.end()
        held.release()
        hosts.sh(name, f"rm -f /usr/local/sbin/{program}")
        hosts.eventually(lambda: plain.inv("health").code == 0)
        plain.config["cluster"] = written(plain)["cluster"]
        print(plain.inv("status").stdout)
        goes(plain, hosts, "disable-tls", "--close-https")
        assert doors(plain) == ({"http"}, {"http"})
    assert writer.lost() == {}
    assert identity(plain) == before


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.5.30", VERSION, NEW])
def test_switch_to_tls_and_back_loses_no_writes(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    new = project(version=version, tls=False)
    new.inv("deploy").ok()
    there_and_back(new, hosts)


@pytest.mark.slow
def test_release_with_unreliable_http_gets_tls_through_a_restore(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(version="3.4.23", tls=False)
    new.inv("deploy").ok()
    new.inv("put", "kept", "from before").ok()
    new.refuses(3, "inv upgrade", task=("enable-tls",), kind="http-unreliable")
    new.inv("backup").ok()
    new.config["cluster"]["tls"] = True
    new.write()
    new.inv("restore", "latest", "--yes").ok()
    assert doors(new) == ({"https with a certificate"}, set())
    assert new.inv("get", "kept").ok().stdout == "from before"


@pytest.mark.slow
def test_member_can_be_replaced_while_both_schemes_are_served(
    plain: Project, hosts: Hosts
) -> None:
    plain.inv("enable-tls", "--no-canary").ok()
    plain.config["cluster"] = written(plain)["cluster"]
    name = sorted(set(NAMES) - {leader(plain)})[0]
    hosts.sh(
        name,
        "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf"
        " /var/lib/etcd/default.etcd",
    )
    members.keep_certificates(hosts, name)
    plain.inv("replace-member", name, "--yes").ok()
    assert doors(plain) == (OPEN, set())
    assert members.let_in(plain, name) == []
    assert plain.inv("deploy", "--json").ok().json()["restarted"] == []
    assert json.loads(
        plain.inv("enable-tls", "--close-http", "--json", "--yes").ok().stdout
    )["restarts"] == len(NAMES)
    assert doors(plain) == ({"https with a certificate"}, set())
