"""A control machine and an SFTP server, on which tests type the manual's commands."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from etcdops.tasks.lab.machine import Machine
from tests.support import tutorial
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, PATCH, PLACE, Hosts, install
from tests.support.machines.operators_host import OPERATOR, install_program, send
from tests.support.services.notifications import Listener, add_program

BACKUP_HOST = "etcd05"
STORE = "/srv/etcd-backup/prod"


class Reader:
    """A reader who runs commands as root on the control machine, with lab addresses."""

    def __init__(self, hosts: Hosts, listener: Listener) -> None:
        self.hosts = hosts
        self.in_lab = {f"10.0.0.1{name[-1]}": address(name) for name in NAMES}
        self.in_lab["https://hc-ping.com"] = listener.url
        self.shown_wrongly: list[str] = []

    def follows(self, commands: list[tutorial.Command]) -> None:
        for command in commands:
            done = self.types(command.typed)
            print(f"$ {command.typed}\n{done.stdout}", flush=True)
            assert (done.returncode != 0) == command.fails, command.typed
            if not command.shows(done.stdout):
                self.shown_wrongly.append(command.typed)

    def uses_local_archive(self) -> None:
        """Configure the project for the lab, which cannot download etcd."""
        archive = f"/opt/{self.hosts.archive(PATCH).name}"
        self.types(f"./inv config release.archive {archive}").check_returncode()

    def types(self, line: str) -> subprocess.CompletedProcess[str]:
        for example, real in self.in_lab.items():
            line = line.replace(example, real)
        enter = ["nsenter", "--target", str(self.hosts.pid(OPERATOR)), "--all"]
        # Each command runs in a new shell, so a file records the working directory.
        script = f'exec 2>&1; cd "$(cat ~/.folder)"; {line} && pwd >~/.folder'
        return subprocess.run(
            [*enter, "bash", "-c", script],
            env={
                "HOME": "/root",
                "USER": "root",
                "LANG": "C.UTF-8",
                "PATH": "/usr/local/bin:/usr/bin",
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=300,
        )


def prepare_control_machine(hosts: Hosts) -> None:
    install(["age"])
    install_program(hosts, "/opt/etcdops")
    hosts.sh(
        OPERATOR,
        "ln -s /opt/etcdops/inv /usr/local/bin/etcdops; mkdir -p /root/.ssh;"
        " echo /root >/root/.folder;"
        f" echo {address(BACKUP_HOST)} backup.example.net >>/etc/hosts",
    )
    send(hosts, Path("/usr/bin"), ["age-keygen"], "/usr/local/bin")
    send(hosts, hosts.directory / "lab", ["id_ed25519"], "/root/.ssh")
    archive = hosts.archive(PATCH)
    send(hosts, archive.parent, [archive.name], "/opt")


def prepare_backup_host(hosts: Hosts) -> None:
    """Set up the SFTP account that docs/stores.md recommends."""
    section = (
        (ROOT / "docs/stores.md")
        .read_text()
        .partition("## Store backups on an SFTP server\n")[2]
    )
    sshd_config, account, *_ = re.findall(r"(?m)(?:^ {7}.*\n)+", section)
    hosts.sh(BACKUP_HOST, f"echo '{sshd_config}' >>/etc/ssh/sshd_config")
    hosts.sh(BACKUP_HOST, f"set -e\n{account}\nsystemctl reload ssh")
    key = hosts.sh(OPERATOR, "ssh-keygen -yf /root/.ssh/id_ed25519")
    hosts.put(BACKUP_HOST, "/home/etcd-backup/.ssh/authorized_keys", key, 0o644)


def replace_members_hosts(hosts: Hosts) -> None:
    for number in range(1, len(NAMES) + 1):
        Machine(number, PLACE).remove()
    hosts.lab.up(len(NAMES))
    add_program(hosts, "curl")


@pytest.fixture
def reader(hosts: Hosts, listener: Listener) -> Iterator[Reader]:
    hosts.bare(releases=False)
    add_program(hosts, "curl")
    with hosts.more(5, kinds=["plain"]):
        prepare_control_machine(hosts)
        prepare_backup_host(hosts)
        yield Reader(hosts, listener)
