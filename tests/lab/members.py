"""Members that come, go and move: what the tests of it look at."""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator

from tests.hosts import LISTING, NAMES, Held, Hosts, Project
from tests.process import Process

FIVE = (*NAMES, "etcd04", "etcd05")

# What must be left of a member on its host: its data, set aside, and nothing that could
# start.
REMAINS = r"""
systemctl is-active etcd etcdops-backup.timer
ls -A /etc/etcd /etc/systemd/system/etcd.service /etc/systemd/system/*/etcd* /var/lib/etcd/default.etcd 2>/dev/null
ls -d /etc/systemd/system/etcdops-* 2>/dev/null
ls /var/lib/etcd/aside-*
pgrep -x etcd
true
"""
KEPT = "/root/former-certificates"  # certificates that a host had once
CLEAN = "inactive\ninactive\ndefault.etcd\netc"


def address(name: str) -> str:
    return f"198.18.40.10{FIVE.index(name) + 1}"


def reread(project: Project) -> None:
    """What the tool has made of config.yaml, which is JSON still."""
    project.config = json.loads((project.folder / "config.yaml").read_text())


def members(project: Project, name: str) -> dict[str, int]:
    """The members, with their ids, as the one on host ``name`` knows them."""
    rows = json.loads(project.etcdctl(name, "member list --write-out=json"))["members"]
    return {row.get("name", ""): row["ID"] for row in rows}


def listed(project: Project, name: str) -> set[str]:
    """Their names alone."""
    return set(members(project, name))


def is_whole(project: Project, hosts: Hosts, *names: str) -> None:
    """The cluster has exactly these members, config.yaml too; each is as deploy would
    have it, and guarded."""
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
    """A host that reaches no member, while we reach it."""
    routes = [f"ip route {{}} unreachable {address(member)}" for member in NAMES]
    hosts.sh(name, "; ".join(routes).format(*["add"] * 3))
    try:
        yield
    finally:
        hosts.sh(name, "; ".join(routes).format(*["del"] * 3))


def keep_certificates(hosts: Hosts, name: str) -> None:
    """Keep what a host has in /etc/etcd/ssl now, as a copy of its disk would."""
    hosts.sh(name, f"rm -rf {KEPT}; cp -a /etc/etcd/ssl {KEPT}")


def give_certificate(project: Project, name: str, application: str) -> None:
    """Put what an application has got where ``let_in`` looks: it tries to come in as a
    client and as a member."""
    folder = project.folder / "pki/clients" / application
    pem = "".join(
        (folder / file).read_text() for file in ("client.pem", "client-key.pem")
    )
    for file in ("client.pem", "client-key.pem", "server.pem", "peer.pem"):
        project.hosts.put(name, f"{KEPT}/{file}", pem, 0o600)
    project.hosts.put(name, f"{KEPT}/ca.pem", (folder / "ca.pem").read_text())


def let_in(project: Project, name: str, folder: str = KEPT) -> list[str]:
    """Which ports let in who has the certificates in ``folder`` of a host, and comes
    from its address."""
    hosts, ports = project.hosts, []
    for member in project.config["members"]:
        tls = (
            f"--cacert={folder}/ca.pem --cert={folder}/client.pem"
            f" --key={folder}/client-key.pem"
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
                    f"/proc/{hosts.pid(name)}/root{folder}/{pair}",
                ):
                    ports.append(f"{member['name']} {port} {pair}")
    return ports


def _answers(pid: int, at: str, path: str, pair: str) -> bool:
    """Whether a port answers an HTTP request that comes from the host whose init is
    ``pid``."""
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
    """The run dies when it has come to ``held``, and the script on the host with it, as
    with a power cut: what it was about to do has not happened."""
    held.reached()
    run.signal(signal.SIGKILL)
    run.end()
    wrapper = f"pgrep -o -f '^/bin/sh /usr/local/sbin/{program}'"
    kill = f"kill -9 -- -$(ps -o pgid= -p $({wrapper}) | tr -d ' ')"
    project.hosts.sh(
        held.name, f"{kill}; rm /usr/local/sbin/{program} /run/etcdops-hold"
    )


def host_at(where: str) -> str:
    """The host with this address."""
    return f"etcd0{where[-1]}"
