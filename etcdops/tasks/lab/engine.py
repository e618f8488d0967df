"""What the lab needs of an engine, which is the program that runs its hosts.

``nspawn.py`` has this for systemd-nspawn, and ``containers.py`` for Podman and Docker.
"""

from __future__ import annotations

import contextlib
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from etcdops.errors import OpsError
from etcdops.remote.ssh.command_result import last_lines

ProgressReporter = Callable[[str], None]
Power = Literal["on", "off", "cut"]  # cut: it runs without a network


@dataclass(frozen=True)
class LabHost(ABC):
    """The host with this number, from 1."""

    number: int

    @property
    def name(self) -> str:
        """Its name, such as ``etcd01``."""
        return f"etcd{self.number:02d}"

    @property
    @abstractmethod
    def address(self) -> str:
        """Where the other hosts reach it."""

    @property
    @abstractmethod
    def sshd(self) -> tuple[str, int]:
        """The address and the port at which this machine reaches its sshd."""

    @property
    def is_forwarded(self) -> bool:
        """Whether this machine reaches it at another address than the hosts do."""
        return self.sshd != (self.address, 22)

    @property
    @abstractmethod
    def known_host(self) -> str:
        """Its line for a known_hosts file. It must be on."""

    @property
    @abstractmethod
    def power(self) -> Power: ...

    @property
    @abstractmethod
    def release(self) -> str:
        """Its release of Debian, such as ``bookworm``."""

    @property
    @abstractmethod
    def kind(self) -> str:
        """One of the kinds of ``host_kind``."""

    @property
    @abstractmethod
    def console_hint(self) -> str:
        """Tells the user where to read the output of its console."""

    @abstractmethod
    def authorize_key(self, public_key: str) -> None:
        """Let the owner of this key log in to every account. The host must be on."""

    @abstractmethod
    def start(self) -> None:
        """Power it on and connect it to the network, where that is needed.

        ``is_ready`` says when it has booted.
        """

    @abstractmethod
    def is_ready(self) -> bool:
        """Whether sshd answers. ``OpsError`` if the container has ended."""

    @abstractmethod
    def power_off(self) -> None:
        """Cut the power, if it is on: all of its processes end at once."""

    @abstractmethod
    def set_cable(self, *, plugged: bool) -> None:
        """Connect the running host to the network, or disconnect it."""

    @abstractmethod
    def remove(self) -> None:
        """Power it off, and delete it with all its data."""

    def _sshd_responds(self) -> bool:
        with (
            contextlib.suppress(OSError),
            socket.create_connection(self.sshd, timeout=0.2) as connection,
        ):
            connection.settimeout(1)
            return connection.recv(4) == b"SSH-"
        return False

    def _start_error(self, console: str) -> OpsError:
        return OpsError(
            f"did not start: {last_lines(console, 1) or 'its console is empty'}",
            host=self.name,
            hint=self.console_hint,
        )


class Engine(ABC):
    """A program that runs hosts, with their network."""

    name: str  # as ``--engine`` takes it
    directory: Path  # for the lock and the other files of its lab

    @property
    def owner_file(self) -> Path:
        """While there is a lab, this file names the project that has made it."""
        return self.directory / "project"

    @abstractmethod
    def is_available(self) -> bool:
        """Whether this user has it on this machine. It may still be unusable."""

    @abstractmethod
    def require_usable(self) -> None:
        """``Refused`` if it cannot run hosts now. This changes nothing."""

    @abstractmethod
    def default_release(self) -> str:
        """The Debian release of new hosts if nobody names another one."""

    @abstractmethod
    def hosts(self) -> Sequence[LabHost]:
        """The hosts that exist, in the order of their numbers."""

    @abstractmethod
    def prepare(self, report: ProgressReporter) -> None:
        """Make what all hosts need, such as the network, if it is missing."""

    @abstractmethod
    def create(
        self, number: int, release: str, kind: str, report: ProgressReporter
    ) -> None:
        """Make a host that is off, and first its image if that is missing."""

    @abstractmethod
    def clean_up(self) -> None:
        """Remove what is left when the hosts are deleted. Images stay."""
