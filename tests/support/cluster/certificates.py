"""Inspect the members' certificates, and replace them with expired ones."""

import socket
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

from etcdops.pki.ca import CA, LeafRequest, Role
from etcdops.pki.read_certificate import inspect
from tests.support.hosts import NAMES, Project

SSL = "/etc/etcd/ssl"
PORTS = {2379: "server", 2380: "peer"}
PID = "systemctl show -P MainPID etcd"
SECOND = timedelta(seconds=1)


def old_authorities(pki: Path) -> None:
    """Create CAs dated two years ago, so that they can sign expired certificates."""
    pki.mkdir(mode=0o700)
    for stem in ("ca", "peer-ca"):
        made = CA.create(
            stem,
            "ecdsa-p256",
            timedelta(days=3650),
            datetime.now(UTC) - timedelta(days=730),
        )
        assert made.key_pem
        for path, pem in (
            (pki / f"{stem}.pem", made.certificate_pem),
            (pki / f"{stem}-key.pem", made.key_pem),
        ):
            path.write_bytes(pem)
            path.chmod(0o600)


def shown(project: Project) -> dict[str, int]:
    """Return the serial number of the certificate that each port presents."""
    serials = {}
    for member in project.config["members"]:
        for port, role in PORTS.items():
            pem = ssl.get_server_certificate((member["address"], port), timeout=5)
            serials[f"{member['name']}/{role}"] = inspect(pem.encode()).serial
    return serials


def issued(project: Project) -> dict[str, int]:
    """Return the serial numbers of the server and peer certificates in pki.dir."""
    directory = project.directory / "pki/members"
    return {
        f"{name}/{role}": serial(directory / name / f"{role}.pem")
        for name in NAMES
        for role in PORTS.values()
    }


def serial(path: Path) -> int:
    return inspect(path.read_bytes()).serial


def expire_cas(project: Project) -> datetime:
    """Put expired CAs in pki.dir and on the hosts, and return their issue time."""
    pki = project.directory / "pki"
    then = datetime.now(UTC) - timedelta(days=2)
    for stem in ("ca", "peer-ca"):
        ca = CA.create(f"etcd {stem}", "ecdsa-p256", timedelta(days=1), then)
        (pki / f"{stem}.pem").write_bytes(ca.certificate_pem)
        (pki / f"{stem}-key.pem").write_bytes(ca.key_pem or b"")
        pem = ca.certificate_pem.decode()
        project.hosts.each(f"cat >{SSL}/{stem}.pem <<'END'\n{pem}END")
    return then


def expire(project: Project, then: datetime | None = None) -> None:
    """Replace all member certificates with expired ones, and restart etcd.

    They are replaced both in pki.dir and on the hosts. ``then`` is their issue time, by
    default two seconds ago.
    """
    pki, then = project.directory / "pki", then or datetime.now(UTC) - 2 * SECOND
    authorities = {
        stem: CA.load(
            (pki / f"{stem}.pem").read_bytes(), (pki / f"{stem}-key.pem").read_bytes()
        )
        for stem in ("ca", "peer-ca")
    }
    roles: dict[str, Role] = {"server": "server", "peer": "peer", "client": "client"}
    for member in project.config["members"]:
        for name, role in roles.items():
            request = LeafRequest(role, member["name"], (member["address"],))
            authority = authorities["peer-ca" if role == "peer" else "ca"]
            leaf = authority.issue(request, "ecdsa-p256", SECOND, then)
            stem = pki / "members" / member["name"] / name
            stem.with_name(f"{name}.pem").write_bytes(leaf.certificate_pem)
            stem.with_name(f"{name}-key.pem").write_bytes(leaf.key_pem)
            path = f"{SSL}/{name}.pem"
            project.hosts.sh(
                member["name"],
                f"cat >{path}.new <<'END'\n{leaf.pem.decode()}END\nchown etcd:"
                f" {path}.new; chmod 600 {path}.new; mv {path}.new {path}",
            )
    before = project.hosts.each(PID)
    project.hosts.each("systemctl restart --no-block etcd")
    project.hosts.eventually(
        lambda: not {*before.values(), "0"} & {*project.hosts.each(PID).values()}
    )


def greet(project: Project, name: str, dialled: str, port: int = 2379) -> None:
    """Connect to a member; raise if its certificate is not valid for ``dialled``."""
    ca = project.directory / "pki" / ("ca.pem" if port == 2379 else "peer-ca.pem")
    address = next(
        member["address"]
        for member in project.config["members"]
        if member["name"] == name
    )
    context = ssl.create_default_context(cafile=str(ca))
    with (
        socket.create_connection((address, port), timeout=5) as link,
        context.wrap_socket(link, server_hostname=dialled),
    ):
        pass


def end(project: Project, name: str, role: str) -> None:
    """Atomically install a certificate from the right CA that expired yesterday."""
    pki = project.directory / "pki"
    stem = "peer-ca" if role == "peer" else "ca"
    authority = CA.load(
        (pki / f"{stem}.pem").read_bytes(), (pki / f"{stem}-key.pem").read_bytes()
    )
    address = next(
        member["address"]
        for member in project.config["members"]
        if member["name"] == name
    )
    leaf = authority.issue(
        LeafRequest(role, name, (address,)),
        "ecdsa-p256",
        timedelta(days=30),
        datetime.now(UTC) - timedelta(days=31),
    )
    path = f"/etc/etcd/ssl/{role}.pem"
    project.hosts.put(name, f"{path}.new", leaf.pem.decode(), 0o600)
    project.hosts.sh(name, f"chown etcd: {path}.new; mv {path}.new {path}")
