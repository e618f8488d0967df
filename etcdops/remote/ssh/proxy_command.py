"""Connect through the ProxyCommand in ~/.ssh/config.

paramiko's own class does not notice that the command has exited, and spins until the
connection times out. It also never reads the command's stderr, which explains the
failure and can fill its pipe.
"""

import os
import re
import select
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from fabric.connection import Connection
from paramiko import ProxyCommandFailure

from etcdops.errors import UsageError
from etcdops.remote.ssh.command_result import output_suffix
from etcdops.remote.ssh.ssh_config import expand

# Ctrl-C signals every foreground process, so it would kill the proxy and break the
# connection in the middle of a change. Running the proxy in its own session would also
# prevent that, but it could then not prompt for a passphrase.
_IGNORE_CTRL_C = "trap '' INT HUP; exec "
EXIT_TIMEOUT = 1.0  # seconds


def proxy_command(value: str, tokens: Mapping[str, str]) -> str:
    """Return the command for a ProxyCommand setting, with its tokens expanded."""
    for name in "hnr":
        if re.search(r"""[\s'"`$\\;&<>|(){}]""", tokens[name]):
            raise UsageError(
                f"{tokens[name]}: contains a shell metacharacter, which is unsafe in"
                " ProxyCommand",
                hint="check the host's name and the user in config.yaml",
            )
    return expand(value, tokens)


class ProxyConnection(Connection):  # type: ignore[misc]
    """A Fabric connection that runs its ProxyCommand, if any, as a ``ProxyProcess``."""

    def open_gateway(self) -> Any:
        if isinstance(self.gateway, str):
            return ProxyProcess(self.gateway)
        return super().open_gateway()


class ProxyProcess:
    """A running ProxyCommand, with the socket methods that paramiko uses."""

    def __init__(self, command: str) -> None:
        self._command = command
        self._timeout: float | None = None
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", _IGNORE_CTRL_C + command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._stderr,
            bufsize=0,
        )

    def settimeout(self, seconds: float | None) -> None:
        self._timeout = seconds

    def send(self, data: bytes) -> int:
        assert self._process.stdin
        try:
            return self._process.stdin.write(data)
        except BrokenPipeError:
            raise self._failure() from None

    def recv(self, size: int) -> bytes:
        assert self._process.stdout
        try:
            if not select.select([self._process.stdout], [], [], self._timeout)[0]:
                raise TimeoutError
            if data := self._process.stdout.read(size):
                return data
            raise self._failure()
        except ValueError:
            if self._process.stdout.closed:  # by another thread
                return b""
            raise

    def close(self) -> None:
        assert self._process.stdin and self._process.stdout
        self._process.terminate()
        for file in (self._process.stdin, self._process.stdout, self._stderr):
            file.close()
        self._wait_for_exit()

    @property
    def _closed(self) -> bool:  # paramiko reads this attribute of a socket
        return self._process.returncode is not None

    def _wait_for_exit(self) -> None:
        # A proxy that keeps running must not block the task.
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT)

    def _failure(self) -> ProxyCommandFailure:
        self._wait_for_exit()  # it may print the reason after closing its output
        file = self._stderr.fileno()
        stderr = os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")
        reason = f"ProxyCommand closed the connection{output_suffix(stderr)}"
        return ProxyCommandFailure(self._command, reason)
