"""CoreDNS on a lab host, built from its Go module."""

import shutil
import socket
import tempfile
from pathlib import Path

from dev import go_modules
from etcdops.atomic_file import file_lock
from etcdops.tasks.lab.cache import CACHE
from tests.support.cluster.members import address
from tests.support.hosts import Hosts, Project, mirrors

MODULE, VERSION = "github.com/coredns/coredns", "1.14.7"
PROGRAM = CACHE / "programs" / f"coredns-{VERSION}"
# Including the other plugins would make the build ten times slower.
MAIN = f"""
package main

import (
	"{MODULE}/core/dnsserver"
	"{MODULE}/coremain"
	_ "{MODULE}/plugin/errors"
	_ "{MODULE}/plugin/etcd"
)

func main() {{
	dnsserver.Directives = []string{{"errors", "etcd"}}
	coremain.Run()
}}
"""


def build() -> None:
    """Build CoreDNS unless it is cached."""
    PROGRAM.parent.mkdir(parents=True, exist_ok=True)
    with (
        mirrors(),
        file_lock(
            PROGRAM.parent / "lock",
            go_modules.BUILD_TIMEOUT,
            f"another run has been building it for {go_modules.BUILD_TIMEOUT:.0f} s",
        ),
    ):
        if not PROGRAM.exists():
            with tempfile.TemporaryDirectory(dir=PROGRAM.parent) as name:
                directory = Path(name)
                (directory / "main.go").write_text(MAIN)
                built = go_modules.build(
                    directory, {MODULE: VERSION}, ["."], log=PROGRAM.with_suffix(".log")
                )
                next(built.iterdir()).rename(PROGRAM)


def start(project: Project, hosts: Hosts, host: str, zone: str) -> None:
    """Start CoreDNS with the Corefile section and certificates from client.add."""
    build()
    directory = project.directory / "pki/clients/coredns"
    for name in ("ca.pem", "client.pem", "client-key.pem"):
        hosts.put(host, f"/etc/coredns/{name}", (directory / name).read_text(), 0o600)
    hosts.put(
        host,
        "/etc/coredns/Corefile",
        f"{zone} {{\n{(directory / 'Corefile').read_text()}\n}}",
    )
    shutil.copy(PROGRAM, f"/proc/{hosts.pid(host)}/root/usr/local/bin/coredns")
    hosts.sh(
        host,
        "systemd-run --quiet --unit=test-coredns /usr/local/bin/coredns -conf"
        " /etc/coredns/Corefile",
    )


def resolve(host: str, name: str) -> str:
    """Return the IPv4 address that CoreDNS on ``host`` gives for ``name``, or ''."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    # A DNS query with one question, of type A.
    question = b"\0\1\1\0\0\1" + bytes(6) + labels + b"\0\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(2)
        client.sendto(question, (address(host), 53))
        try:
            answer = client.recv(512)
        except OSError:  # CoreDNS is not listening yet
            return ""
    # Byte 7 is the answer count.
    return socket.inet_ntoa(answer[-4:]) if answer[7] else ""
