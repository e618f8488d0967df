"""Podman and Docker as the lab's engine, for any user, on Linux and macOS.

Without root, and on a Mac, this machine has no route to a container. So each host
publishes its sshd at a port on 127.0.0.1.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import shutil
import socket
import time
from abc import abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from etcdops import paths
from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd.releases import architecture
from etcdops.tasks.lab import archives, debian
from etcdops.tasks.lab.cache import CACHE
from etcdops.tasks.lab.engine import Engine, LabHost, Power, ProgressReporter
from etcdops.tasks.lab.process import ENVIRONMENT, run

RECIPE = paths.FILES / "lab"  # the Containerfile, and the files that it copies
BUILD_TIMEOUT = 1800  # with the downloads, on a slow line
# Where the storage driver is vfs, a new container is a copy of the whole image.
COMMAND_TIMEOUT = 300
NAME = "etcdops-lab"  # of the network, the images, and the label with the release
IPV4 = "198.18.41"  # beside the network of systemd-nspawn, so that both can be up
FIRST_PORT = 22101
PORT_RELEASE_TIMEOUT = 5  # a host that has just ended keeps its port for a moment
HOST_KEY = "/etc/ssh/ssh_host_ed25519_key.pub"  # start.sh makes it

_FLAGS = (
    "--tty",  # systemd writes its messages only to a console
    "--cgroupns=private",
    "--tmpfs=/run",
    "--tmpfs=/run/lock",
    # For the mounts of start.sh, and for the sandbox of etcd's unit. The profiles of
    # AppArmor and SELinux would still forbid them.
    "--cap-add=SYS_ADMIN",
    "--security-opt=apparmor=unconfined",
    "--security-opt=label=disable",
    "--cap-add=SYS_PTRACE",  # lets root see which process has a port
    # Where the kernel audits, sshd and pam_loginuid end each session without these.
    "--cap-add=AUDIT_WRITE",
    "--cap-add=AUDIT_CONTROL",
    # For a reboot, see set-up.sh. The limit ends the tries of a host that cannot boot.
    "--restart=on-failure:99",
)
_AUTHORIZE_KEY_SCRIPT = """
for file in /root/.ssh/authorized_keys /home/*/.ssh/authorized_keys; do
    grep -qxF "$1" "$file" || printf '%s\\n' "$1" >>"$file"
done
"""


class ContainerEngine(Engine):
    """What Podman and Docker have in common, which is nearly all of their commands."""

    start_hint: str
    network_flags: tuple[str, ...] = ()
    container_flags: tuple[str, ...] = ()

    def __init__(self) -> None:
        self.directory = CACHE / self.name

    def run(
        self,
        *args: str | Path,
        log: Path | None = None,
        seconds: float = COMMAND_TIMEOUT,
    ) -> str:
        """The output of one of its commands."""
        return run([self.name, *args], log=log, seconds=seconds)

    @abstractmethod
    def _parse_info(self, info: Any) -> tuple[str, str]:
        """The version of control groups and the processor, from its ``info``."""

    def is_available(self) -> bool:
        return shutil.which(self.name, path=ENVIRONMENT["PATH"]) is not None

    def require_usable(self) -> None:
        try:
            # without a daemon, `docker info` ends with 0 in some releases
            self.run("version", seconds=60)
            info = json.loads(self.run("info", "--format={{json .}}", seconds=60))
        except OpsError as error:
            raise Refused(
                error.message, kind="engine-does-not-answer", hint=self.start_hint
            ) from None
        cgroups, processor = self._parse_info(info)
        if cgroups != "2":
            raise Refused(
                f"{self.name} runs with cgroup v1, and the lab's hosts need cgroup v2",
                kind="cgroup-v1",
                hint="boot Linux with the option cgroup_no_v1=all",
            )
        if architecture(processor) != archives.local_architecture():
            raise Refused(
                f"{self.name} runs on {processor}, and this Python on"
                f" {archives.local_architecture()}",
                kind="python-for-other-processor",
                hint="use a Python for this machine's processor, without Rosetta",
            )

    def default_release(self) -> str:
        return debian.FALLBACK_RELEASE

    def hosts(self) -> list[ContainerHost]:
        names = self.run("ps", "--all", f"--filter=label={NAME}", "--format={{.Names}}")
        return [
            ContainerHost(int(name.removeprefix(f"{NAME}-etcd")), self)
            for name in sorted(names.split())
        ]

    def prepare(self, report: ProgressReporter) -> None:
        if not self._has_network():
            subnet = f"--subnet={IPV4}.0/24"
            self.run("network", "create", subnet, *self.network_flags, NAME)

    def create(
        self, number: int, release: str, kind: str, report: ProgressReporter
    ) -> None:
        """Every host is of the kind ``plain``: the others need systemd-nspawn."""
        host = ContainerHost(number, self)
        address, port = host.sshd
        host.require_free_port()  # before minutes of building
        self.run(
            "create",
            f"--name={host.container}",
            f"--hostname={host.name}",
            f"--label={NAME}={release}",
            f"--network={NAME}",
            f"--ip={host.address}",
            f"--publish={address}:{port}:22",
            _platform_flag(),
            *_FLAGS,
            *self.container_flags,
            self._image(release, report),
        )

    def clean_up(self) -> None:
        if self._has_network():
            self.run("network", "rm", NAME)

    def _has_network(self) -> bool:
        return NAME in self.run("network", "ls", "--format={{.Name}}").split()

    def _image(self, release: str, report: ProgressReporter) -> str:
        """The name of the image with this release. If there is none, it is built.

        The name has the digest of the recipe, so another recipe makes another image.
        """
        recipe = b"".join(path.read_bytes() for path in sorted(RECIPE.iterdir()))
        name = f"localhost/{NAME}:{release}-{hashlib.sha256(recipe).hexdigest()[:12]}"
        if not self.run("images", "--quiet", name).strip():
            report(f"building the image of the hosts ({release}; once)")
            self.run(
                "build",
                f"--tag={name}",
                f"--build-arg=RELEASE={release}",
                f"--file={RECIPE / 'Containerfile'}",
                "--force-rm",
                _platform_flag(),
                RECIPE,
                log=self.directory / "build.log",
                seconds=BUILD_TIMEOUT,
            )
        return name


def _is_port_in_use(address: tuple[str, int]) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex(address) == 0


def _platform_flag() -> str:
    """Many Macs are set to emulate amd64, in which systemd hangs or crashes."""
    return f"--platform=linux/{archives.local_architecture()}"


class Podman(ContainerEngine):
    name = "podman"
    start_hint = (
        "on a Mac: `podman machine init`; `podman machine start`; on Linux, install"
        " the package uidmap if it is missing"
    )
    network_flags = ("--disable-dns",)  # its DNS server is a package of its own
    container_flags = ("--systemd=always",)

    def _parse_info(self, info: Any) -> tuple[str, str]:
        return info["host"]["cgroupVersion"].removeprefix("v"), info["host"]["arch"]


class Docker(ContainerEngine):
    name = "docker"
    start_hint = (
        "start Docker; on Linux, your account must also be in the group docker. Or"
        " install Podman, which needs neither"
    )

    def _parse_info(self, info: Any) -> tuple[str, str]:
        return info.get("CgroupVersion", "1"), info["Architecture"]


@dataclass(frozen=True)
class ContainerHost(LabHost):
    """A host that Podman or Docker runs. Its files stay while it is off."""

    engine: ContainerEngine

    @property
    def container(self) -> str:
        """Its name for the engine, such as ``etcdops-lab-etcd01``."""
        return f"{NAME}-{self.name}"

    @property
    def address(self) -> str:
        return f"{IPV4}.{100 + self.number}"

    @property
    def sshd(self) -> tuple[str, int]:
        return "127.0.0.1", FIRST_PORT + self.number - 1

    @property
    def known_host(self) -> str:
        address, port = self.sshd
        key = self.engine.run("exec", self.container, "cat", HOST_KEY)
        return " ".join([f"[{address}]:{port}", *key.split()[:2]])

    @property
    def power(self) -> Power:
        if self._inspect("State.Status") != "running":
            return "off"
        return "on" if self._is_connected() else "cut"

    @property
    def release(self) -> str:
        return str(self._inspect("Config.Labels")[NAME])

    @property
    def kind(self) -> str:
        return "plain"

    @property
    def console_hint(self) -> str:
        return f"{self.engine.name} logs {self.container}"

    def authorize_key(self, public_key: str) -> None:
        self.engine.run(
            "exec", self.container, "sh", "-c", _AUTHORIZE_KEY_SCRIPT, "sh", public_key
        )

    def start(self) -> None:
        self.set_cable(plugged=True)
        if self.power == "off":
            self.require_free_port()
            self.engine.run("start", self.container)

    def require_free_port(self) -> None:
        """``Refused`` if another program has the port for its SSH.

        If Podman 4.3 finds that out itself, it keeps the host's address taken, even
        after the container is deleted.
        """
        deadline = time.monotonic() + PORT_RELEASE_TIMEOUT
        while _is_port_in_use(self.sshd):
            if time.monotonic() > deadline:
                address, port = self.sshd
                raise Refused(
                    f"another program listens at {address}:{port}, which its SSH needs",
                    host=self.name,
                    kind="port-taken",
                    hint="stop that program; it may be the lab of another user",
                )
            time.sleep(0.2)

    def is_ready(self) -> bool:
        # first: the port of a host that has ended may be another program's
        if self._inspect("State.Status") != "running":
            raise self._start_error(self.engine.run("logs", self.container))
        return self._sshd_responds()

    def power_off(self) -> None:
        if self._inspect("State.Running"):
            self.engine.run("kill", self.container)
            self.engine.run("wait", self.container)

    def set_cable(self, *, plugged: bool) -> None:
        if plugged != self._is_connected():
            args = ["connect", f"--ip={self.address}"] if plugged else ["disconnect"]
            self.engine.run("network", *args, NAME, self.container)

    def remove(self) -> None:
        # Podman would wait for a shutdown. A host that cannot boot may end by itself.
        with contextlib.suppress(OpsError):
            self.power_off()
        self.engine.run("rm", "--force", self.container)

    def _is_connected(self) -> bool:
        return NAME in (self._inspect("NetworkSettings.Networks") or {})

    def _inspect(self, field: str) -> Any:
        """What the engine knows of the container now, such as ``State.Status``."""
        template = "--format={{json ." + field + "}}"
        output = self.engine.run("container", "inspect", template, self.container)
        return json.loads(output)
