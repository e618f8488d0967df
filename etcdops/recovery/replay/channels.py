"""Connect a local socket to a script or a TCP port, either locally or on a host.

This lets the code that drives the temporary etcd work the same way wherever it runs. A
``host`` of None means the control machine.
"""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import wait
from contextlib import AbstractContextManager, contextmanager, suppress

from etcdops.host_scripts import HostScript
from etcdops.output import MIB
from etcdops.remote.hosts.local_binaries import ENVIRONMENT
from etcdops.remote.ssh import Host
from etcdops.remote.ssh.background import in_background
from etcdops.remote.ssh.timeouts import WEEK

STOP_TIMEOUT = 10  # seconds
# Relay the connection through an ordinary command, so that a restore does not depend on
# SSH port forwarding.
CONNECT = """
exec bash -c 'exec 3<>"/dev/tcp/127.0.0.1/$1" || exit
cat <&0 >&3 &
cat <&3 &
wait -n
kill $(jobs -p)' connect "$1"
"""


def connect_to_script(
    host: Host | None, script: HostScript, *args: str
) -> AbstractContextManager[socket.socket]:
    """Start a script and return a socket connected to its stdin and stdout.

    The script must exit when its input is closed.
    """
    return _run_on_host(host, script, *args) if host else _run_locally(script, *args)


def connect_to_port(
    host: Host | None, port: int
) -> AbstractContextManager[socket.socket]:
    """Return a socket connected to a port on the loopback interface."""
    if host:
        return _run_on_host(host, CONNECT, str(port))
    connection = socket.create_connection(("127.0.0.1", port), STOP_TIMEOUT)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


@contextmanager
def _run_locally(script: HostScript, *args: str) -> Iterator[socket.socket]:
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen(
            ["sh", "-c", script.text, "etcdops", *args],
            stdin=theirs.fileno(),
            stdout=theirs.fileno(),
            env=ENVIRONMENT,
            start_new_session=True,
        )
    with ours:
        try:
            yield ours
        finally:
            for number in (signal.SIGTERM, signal.SIGKILL):
                # The script may already have exited, or may not respond to SIGTERM.
                with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, number)
                    process.wait(STOP_TIMEOUT)
                    break


@contextmanager
def _run_on_host(
    host: Host, script: HostScript | str, *args: str
) -> Iterator[socket.socket]:
    ours, theirs = socket.socketpair()

    def stdin_chunks() -> Iterator[bytes]:
        with suppress(OSError):  # a closed socket ends the input
            while data := theirs.recv(MIB):
                yield data

    def receive(data: bytes) -> None:
        with suppress(OSError):  # the reader has closed its end
            theirs.sendall(data)

    def run() -> None:
        with theirs:
            try:
                host.run(
                    script,
                    *args,
                    stdin=stdin_chunks(),
                    relay=(receive, None),
                    timeout=WEEK,
                    check=False,
                )
            finally:
                with suppress(OSError):  # it may already be disconnected
                    theirs.shutdown(socket.SHUT_RDWR)

    running = in_background(run)
    try:
        with ours:
            yield ours
    finally:
        wait([running], STOP_TIMEOUT)
