"""Helpers for tests that add, remove, replace and move members."""

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator

from tests.support.hosts import LISTING, NAMES, Held, Hosts, Project
from tests.support.process import Process

FIVE = (*NAMES, "etcd04", "etcd05")

# Lists what a removed member left on its host. Only its set-aside data may remain, and
# nothing that could start etcd.
REMAINS = r"""
systemctl is-active etcd etcdops-backup.timer
ls -A /etc/etcd /etc/systemd/system/etcd.service /etc/systemd/system/*/etcd* /var/lib/etcd/default.etcd 2>/dev/null
ls -d /etc/systemd/system/etcdops-* 2>/dev/null
ls /var/lib/etcd/aside-*
pgrep -x etcd
true
"""
KEPT = "/root/former-certificates"  # a host's former certificates
CLEAN = "inactive\ninactive\ndefault.etcd\netc"


def address(name: str) -> str:
    return f"198.18.40.10{FIVE.index(name) + 1}"


def reread(project: Project) -> None:
    """Reload ``project.config`` from config.yaml, which tasks keep in JSON form."""
    project.config = json.loads((project.directory / "config.yaml").read_text())


def members(project: Project, name: str) -> dict[str, int]:
    """Return the member IDs by name, according to the member on host ``name``."""
    rows = json.loads(project.etcdctl(name, "member list --write-out=json"))["members"]
    return {row.get("name", ""): row["ID"] for row in rows}


def listed(project: Project, name: str) -> set[str]:
    """Return the member names, according to the member on host ``name``."""
    return set(members(project, name))


def is_whole(project: Project, hosts: Hosts, *names: str) -> None:
    """Assert that the cluster and config.yaml have exactly these members.

    Each member must be healthy, have a matching identity file, and need no change from
    a deploy.
    """
    reread(project)
    assert {member["name"] for member in project.config["members"]} == set(names)
    where = {
        member["name"]: host_at(member["address"])
        for member in project.config["members"]
    }
    project.inv("health").ok()
    for name in names:
        project.etcdctl(where[name], f"put /whole/{name} {name}")
    read = "\n".join(
        line for name in sorted(names) for line in (f"/whole/{name}", name)
    )
    assert {
        project.etcdctl(host, "get --prefix /whole/") for host in where.values()
    } == {read}
    project.etcdctl(where[names[0]], "del --prefix /whole/")
    for name in names:
        ids = members(project, where[name])
        assert set(ids) == set(names)
        identity = json.loads(hosts.sh(where[name], "cat /etc/etcd/identity.json"))
        assert (identity["name"], identity["member_id"]) == (name, f"{ids[name]:x}")
    on = sorted(where.values())
    before = hosts.each(LISTING, on)
    assert project.inv("deploy", "--json").ok().json()["changes"] == []
    assert hosts.each(LISTING, on) == before


@contextlib.contextmanager
def cut_off(hosts: Hosts, name: str) -> Iterator[None]:
    """Prevent a host from reaching any member, while SSH to it still works."""
    routes = [f"ip route {{}} unreachable {address(member)}" for member in NAMES]
    hosts.sh(name, "; ".join(routes).format(*["add"] * 3))
    try:
        yield
    finally:
        hosts.sh(name, "; ".join(routes).format(*["del"] * 3))


def keep_certificates(hosts: Hosts, name: str) -> None:
    """Save a host's current /etc/etcd/ssl, as a copy of its disk would."""
    hosts.sh(name, f"rm -rf {KEPT}; cp -a /etc/etcd/ssl {KEPT}")


def give_certificate(project: Project, name: str, application: str) -> None:
    """Install an application's certificate for ``let_in`` to try in every role."""
    directory = project.directory / "pki/clients" / application
    pem = "".join(
        (directory / file).read_text() for file in ("client.pem", "client-key.pem")
    )
    for file in ("client.pem", "client-key.pem", "server.pem", "peer.pem"):
        project.hosts.put(name, f"{KEPT}/{file}", pem, 0o600)
    project.hosts.put(name, f"{KEPT}/ca.pem", (directory / "ca.pem").read_text())


def let_in(project: Project, name: str, directory: str = KEPT) -> list[str]:
    """Return the ports that accept the certificates in ``directory`` on host ``name``.

    The connections originate from that host.
    """
    hosts, ports = project.hosts, []
    for member in project.config["members"]:
        tls = (
            f"--cacert={directory}/ca.pem --cert={directory}/client.pem"
            f" --key={directory}/client-key.pem"
        )
        ask = (
            f"/usr/local/bin/etcdctl --endpoints=https://{member['address']}:2379 {tls}"
            " get / && echo let in"
        )
        if "let in" in hosts.sh(name, f"ETCDCTL_API=3 {ask} 2>/dev/null; true"):
            ports.append(f"{member['name']} etcdctl")
        for port, path, pairs in (
            (2379, "/version", ("server", "client")),
            (2380, "/members", ("peer", "client")),
        ):
            for pair in pairs:
                at = f"{member['address']}:{port}"
                if _answers(
                    hosts.pid(name),
                    at,
                    path,
                    f"/proc/{hosts.pid(name)}/root{directory}/{pair}",
                ):
                    ports.append(f"{member['name']} {port} {pair}")
    return ports


def _answers(pid: int, at: str, path: str, pair: str) -> bool:
    """Return whether an HTTPS request succeeds from the host whose init is ``pid``."""
    argv = [
        "nsenter",
        f"--net=/proc/{pid}/ns/net",
        "openssl",
        "s_client",
        "-quiet",
        "-connect",
        at,
    ]
    argv += ["-cert", f"{pair}.pem", "-key", f"{pair}.pem"]
    request = f"GET {path} HTTP/1.0\r\n\r\n".encode()
    done = subprocess.run(argv, input=request, capture_output=True, timeout=20)
    return b" 200 OK" in done.stdout


def killed_at(project: Project, held: Held, program: str, run: Process) -> None:
    """Kill a run and its host script once it reaches ``held``.

    As after a power cut, the blocked command never executes.
    """
    held.reached()
    run.signal(signal.SIGKILL)
    run.end()
    wrapper = f"pgrep -o -f '^/bin/sh /usr/local/sbin/{program}'"
    kill = f"kill -9 -- -$(ps -o pgid= -p $({wrapper}) | tr -d ' ')"
    project.hosts.sh(
        held.name, f"{kill}; rm /usr/local/sbin/{program} /run/etcdops-hold"
    )


def host_at(where: str) -> str:
    """Return the name of the host that has this address."""
    return f"etcd0{where[-1]}"
