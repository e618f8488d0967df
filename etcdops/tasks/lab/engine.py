"""The interface between the lab and an engine, the container tool that runs its hosts.

nspawn.py and machine.py implement it for systemd-nspawn, and containers.py for Podman
and Docker.
"""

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
Power = Literal["on", "off", "cut"]  # "cut": running, but disconnected


@dataclass(frozen=True)
class LabHost(ABC):
    """A lab host, identified by a number that starts at 1."""

    number: int

    @property
    def name(self) -> str:
        """The host name, such as ``etcd01``."""
        return f"etcd{self.number:02d}"

    @property
    @abstractmethod
    def address(self) -> str:
        """The IP address at which the other hosts reach this one."""

    @property
    @abstractmethod
    def sshd(self) -> tuple[str, int]:
        """The address and port at which the control machine reaches the host's sshd."""

    @property
    def is_forwarded(self) -> bool:
        """Whether the control machine reaches the host through a forwarded port."""
        return self.sshd != (self.address, 22)

    @property
    @abstractmethod
    def known_host(self) -> str:
        """The host's known_hosts line. The host must be on."""

    @property
    @abstractmethod
    def power(self) -> Power: ...

    @property
    @abstractmethod
    def release(self) -> str:
        """The host's Debian release, such as ``bookworm``."""

    @property
    @abstractmethod
    def kind(self) -> str:
        """The kind of host, as defined in host_kind.py."""

    @property
    @abstractmethod
    def console_hint(self) -> str:
        """A hint that tells the user where to find the host's console output."""

    @abstractmethod
    def authorize_key(self, public_key: str) -> None:
        """Allow this key to log in to every account. The host must be on."""

    @abstractmethod
    def start(self) -> None:
        """Power the host on and connect it to the network, as needed.

        This does not wait for the boot to finish; poll ``is_ready`` for that.
        """

    @abstractmethod
    def is_ready(self) -> bool:
        """Return whether sshd responds. Raise ``OpsError`` if the container exited."""

    @abstractmethod
    def power_off(self) -> None:
        """Simulate a power failure by killing all of the host's processes at once.

        The host may already be off.
        """

    @abstractmethod
    def set_cable(self, *, plugged: bool) -> None:
        """Connect the running host to the network, or disconnect it."""

    @abstractmethod
    def remove(self) -> None:
        """Power the host off, and delete it with all its data."""

    def _sshd_responds(self) -> bool:
        with (
            contextlib.suppress(OSError),  # sshd is not up yet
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
    """A container tool that runs the lab's hosts and their network."""

    name: str  # the value of ``--engine``
    directory: Path  # holds the lab's lock and other state

    @property
    def owner_file(self) -> Path:
        """The file that records which project created the lab, while the lab exists."""
        return self.directory / "project"

    @abstractmethod
    def is_available(self) -> bool:
        """Return whether the engine is available to this user. It may be unusable."""

    @abstractmethod
    def require_usable(self) -> None:
        """Raise ``Refused`` if the engine cannot run hosts. Do not change anything."""

    @abstractmethod
    def default_release(self) -> str:
        """Return the default Debian release for new hosts."""

    @abstractmethod
    def hosts(self) -> Sequence[LabHost]:
        """Return the existing hosts, ordered by number."""

    @abstractmethod
    def prepare(self, report: ProgressReporter) -> None:
        """Set up whatever the hosts share, such as the network, if it is missing."""

    @abstractmethod
    def create(
        self, number: int, release: str, kind: str, report: ProgressReporter
    ) -> None:
        """Create a host without starting it, building its image if necessary."""

    @abstractmethod
    def clean_up(self) -> None:
        """Remove what remains after the hosts are deleted, except for the images."""
