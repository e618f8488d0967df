"""An open SSH connection, and how commands run over it.

They use a channel of paramiko. Fabric's ``Connection.run`` needs quadratic time for
output and sends only a hundred bytes of stdin a second.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, wait
from functools import partial
from typing import Any

from fabric.connection import Connection
from paramiko import ChannelException, SSHException, Transport
from paramiko.channel import Channel
from paramiko.common import (
    OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED,
    cMSG_CHANNEL_REQUEST,
)
from paramiko.message import Message

from etcdops.errors import CommandTimeout, ConnectionLost, HostError, NoForwarding
from etcdops.remote.ssh.background import in_background
from etcdops.remote.ssh.channel_order import guard_against_late_sends
from etcdops.remote.ssh.command_result import CommandResult

# Bytes that a host may send before we acknowledge them. sshd copies them around while
# they wait: for half a gigabyte it needs 0.5 s of CPU time with 4 MiB, 0.9 s with 8,
# 2.4 s with 16. With a latency of 100 ms, 4 MiB allow 40 MB/s.
WINDOW = 4 << 20
READ_SIZE = (
    512 << 10
)  # bytes of output in one read. They fit into the processor's cache
PACKET = 32 << 10  # bytes of input in one write: sshd takes no more at once
STALL_POLL_INTERVAL = 1.0  # between two looks at whether a transfer moves

# The longest wait for a command to begin once sudo has the password. If sudo asks for
# it again, it takes what follows for passwords, and ends.
PASSWORD_TIMEOUT = 10.0

# What paramiko raises if the connection is broken or closed
CONNECTION_ERRORS = (EOFError, OSError, SSHException)

# Functions that get stdout and stderr. Without the second, stderr is in the result
Relay = tuple[Callable[[bytes], object], Callable[[bytes], object] | None]


class SshConnection:
    """An open connection to a host, which runs commands, also several at once.

    Each command needs a session, and sshd limits the sessions of a connection
    (MaxSessions: 10, and 1 or 2 on hardened hosts). So there may be several
    connections. They count as one: if one is lost, all are closed.
    """

    def __init__(self, connect: Callable[[], Connection]) -> None:
        """``connect`` opens a new connection each time."""
        self._connect = connect
        connection = connect()
        self.user: str = connection.user
        self._transports: list[Transport] = [connection.transport]

    @property
    def is_alive(self) -> bool:
        """Whether the connection is open, as far as we know."""
        return all(transport.is_active() for transport in self._transports)

    def close(self) -> None:
        """Close the connection at once, even if another thread runs a command."""
        for transport in self._transports:
            close(transport)

    def execute(
        self,
        command: str | bytes,
        stdin: bytes | Iterable[bytes],
        limit: float,
        relay: Relay | None = None,
        marker: bytes = b"",
        password: bytes = b"",
        stall_timeout: float | None = None,
    ) -> CommandResult:
        """Run ``command`` in the login shell, send it ``stdin`` and read its output,
        for at most ``limit`` seconds.

        With ``stall_timeout`` it is a transfer, which may take any time. It ends if no byte
        moves for ``stall_timeout`` seconds, or for ``limit`` once all of ``stdin`` is sent.

        ``relay`` gets stdout and stderr as they arrive, and the result has neither. It
        is no error if the command ends before it has read all of ``stdin``.
        ``HostError`` if the connection breaks or time runs out. The connection is
        closed then, because it may still hold old output.

        ``marker`` is what the command prints first, on both streams. All that comes
        before it is left out, because the start-up files of the login shell have
        printed it. ``password`` is a line for sudo, which reads it before the command
        begins.
        """
        start = time.monotonic()
        channel = self._open_session(stall_timeout or limit)
        traffic = ChannelMonitor(channel)
        try:
            self._request(channel, "exec", command)
            out, err = relay or (None, None)
            stdout = OutputReader(traffic.receive, out, marker)
            stderr = OutputReader(traffic.receive_stderr, err, marker)
            chunks = [stdin] if isinstance(stdin, bytes) else stdin
            if password:
                chunks = _after_password(password, stdout.ready, chunks)
            feeding = in_background(partial(self._feed, traffic, chunks))
            deadline = start + limit
            if stall_timeout:
                traffic.wait_for(
                    stdout.output, lambda: limit if feeding.done() else stall_timeout
                )
                deadline = time.monotonic() + limit
            stdout_text = stdout.result(deadline)
            stderr_text = stderr.result(deadline)
            if not channel.status_event.wait(_seconds_until(deadline)):
                raise TimeoutError
        except BaseException as error:
            # before the channel: to close a channel can take for ever if the host does
            # not answer
            self.close()
            if isinstance(error, TimeoutError):
                raise _timeout_error(limit) from None
            if isinstance(error, CONNECTION_ERRORS):
                raise _connection_lost_error() from None
            raise
        finally:
            close(channel)
        # the channel is closed, so it ends with its next chunk
        if wait([feeding], timeout=5).done:
            feeding.result()  # raises the error of an iterable, if any
        if channel.exit_status < 0 and not channel.eof_received:
            # if a signal had ended the command, its output would have been closed
            raise _connection_lost_error()
        return CommandResult(
            channel.exit_status,
            stdout_text,
            stderr_text,
            time.monotonic() - start,
            stdout.has_started or stderr.has_started,
        )

    def _feed(self, traffic: ChannelMonitor, chunks: Iterable[bytes]) -> None:
        """Send ``chunks``, as far as the command reads them."""
        try:
            for chunk in chunks:
                if not traffic.send(chunk):
                    return
        except BaseException:  # from the iterable
            self.close()  # to close only the channel would not wake the readers
            raise
        # the connection may be closed by now
        with contextlib.suppress(*CONNECTION_ERRORS):
            traffic.channel.shutdown_write()

    def subsystem(self, name: str, limit: float) -> Channel:
        """Open a channel to a subsystem, such as sftp. It ends at once if the server
        does not have it.

        No wait on the channel takes longer than ``limit`` seconds.
        """
        channel = self._open_session(limit)
        channel.settimeout(limit)
        self._request(channel, "subsystem", name)
        return channel

    def tunnel(self, address: str, port: int, limit: float) -> Channel:
        """Let the host connect to ``address``. No wait on the connection takes longer
        than ``limit`` seconds.

        ``HostError`` if nothing listens there, ``NoForwarding`` if the host's sshd does
        not allow it.
        """
        try:
            channel = self._transports[0].open_channel(
                "direct-tcpip", (address, port), ("127.0.0.1", 0), timeout=limit
            )
        except ChannelException as error:
            if error.code == OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED:
                raise NoForwarding(
                    "its sshd does not allow forwarding", hint=NoForwarding.HINT
                ) from None
            raise HostError(f"{address}:{port}: {error.text}") from None
        except CONNECTION_ERRORS as error:
            raise HostError(f"{address}:{port}: {error}") from None
        channel.settimeout(limit)
        return channel

    def _open_session(self, limit: float) -> Channel:
        # the oldest has the lock, which keeps its session
        for transport in reversed(self._transports):
            with contextlib.suppress(ChannelException):  # sshd refuses another session
                return self._open_session_on(transport, limit)
        transport = self._connect().transport
        self._transports.append(transport)
        if not self.is_alive:  # closed meanwhile, by another thread
            self.close()
            raise _connection_lost_error()
        try:
            return self._open_session_on(transport, limit)
        except ChannelException as error:
            raise HostError(
                f"sshd allows no session ({error.text})",
                hint="set MaxSessions in its sshd_config to 1 or more",
            ) from None

    def _open_session_on(self, transport: Transport, limit: float) -> Channel:
        start = time.monotonic()
        try:
            return guard_against_late_sends(
                transport.open_session(window_size=WINDOW, timeout=limit)
            )
        except ChannelException:
            raise
        except CONNECTION_ERRORS:
            self.close()
            if time.monotonic() - start >= limit:
                raise _timeout_error(limit) from None
            raise _connection_lost_error() from None

    def _request(self, channel: Channel, kind: str, value: str | bytes) -> None:
        """Like ``Channel.exec_command``, but do not wait for the answer.

        That wait has no limit and takes long.
        """
        transport: Any = channel.transport
        message = Message()
        message.add_byte(cMSG_CHANNEL_REQUEST)
        message.add_int(channel.remote_chanid)
        message.add_string(kind)
        message.add_boolean(True)  # paramiko closes the channel when the answer is no
        message.add_string(value)
        transport._send_user_message(message)


def _after_password(
    password: bytes, ready: threading.Event, chunks: Iterable[bytes]
) -> Iterator[bytes]:
    """The password, and ``chunks`` once the command has begun.

    sudo-rs before 0.2.7 (Debian 13 has 0.2.5) reads all that is there, and drops what
    follows the password.
    """
    yield password
    ready.wait(PASSWORD_TIMEOUT)
    yield from chunks


def _seconds_until(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())


def _connection_lost_error() -> ConnectionLost:
    return ConnectionLost(
        "the connection was lost while a command ran",
        hint=(
            "it is unknown whether that command finished: `inv status`; then run the"
            " same command again"
        ),
    )


def _timeout_error(limit: float) -> HostError:
    return CommandTimeout(
        f"no answer within {limit:g} s",
        hint=(
            "the login has worked, so the host hangs, or its processor or disk is too"
            " busy; raise ssh.command_timeout, or see docs/hosts.md#slow-hosts"
        ),
    )


def _stall_error(seconds: float) -> HostError:
    return CommandTimeout(
        f"no byte has moved for {seconds:g} s",
        hint=(
            "check the network and the host's disk, then run the same command again;"
            " ssh.command_timeout sets how long a transfer may stand still"
        ),
    )


def close(stream: Transport | Channel) -> None:
    """Close a connection or one of its channels, in any state."""
    # The last message cannot be sent if another thread is closing the connection, or
    # if its jump host is closed already.
    with contextlib.suppress(*CONNECTION_ERRORS):
        stream.close()


class ChannelMonitor:
    """Sends and receives on a channel, and notices when no byte moves."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self._has_activity = False

    def send(self, data: bytes) -> bool:
        """False if the command does not read any more; its status and stderr say
        why."""
        sent = 0
        with contextlib.suppress(*CONNECTION_ERRORS):
            while sent < len(data):
                count = self.channel.send(data[sent : sent + PACKET])
                if not count:
                    break
                sent += count
                self._has_activity = True
        return sent == len(data)

    def receive(self, size: int) -> bytes:
        return self._received(self.channel.recv(size))

    def receive_stderr(self, size: int) -> bytes:
        return self._received(self.channel.recv_stderr(size))

    def _received(self, data: bytes) -> bytes:
        self._has_activity = True
        return data

    def wait_for(self, output: Future[bytes], get_timeout: Callable[[], float]) -> None:
        """Wait for the end of ``output``. ``CommandTimeout`` if no byte moves for as
        many seconds as ``get_timeout`` returns."""
        window = self.channel.out_window_size
        idle_seconds = (
            0.0  # not by the clock, which goes on while this process is stopped
        )
        while not wait([output], STALL_POLL_INTERVAL).done:
            # Megabytes may still be on their way when we have sent the last byte. sshd
            # widens the window as they arrive.
            if self._has_activity or window != self.channel.out_window_size:
                self._has_activity = False
                window = self.channel.out_window_size
                idle_seconds = 0.0
            else:
                idle_seconds += STALL_POLL_INTERVAL
            if idle_seconds >= (seconds := get_timeout()):
                raise _stall_error(seconds)


class OutputReader:
    """Reads stdout or stderr to its end on its own thread.

    ``Channel.fileno`` would need no thread, but it misses events when both streams are
    busy.

    The output begins after ``marker``. If that never comes, ``has_started`` stays False,
    and the result is all there was. ``ready`` is set in both cases.
    """

    def __init__(
        self,
        receive: Callable[[int], bytes],
        consume: Callable[[bytes], object] | None = None,
        marker: bytes = b"",
    ) -> None:
        self.has_started = not marker
        self.ready = threading.Event()
        self._receive = receive
        self._marker = marker
        self._chunks: list[bytes] = []
        self._consume = consume or self._chunks.append
        self.output = in_background(self._read)

    def _read(self) -> bytes:
        if not self.has_started:
            self._skip_to_marker()
        self.ready.set()
        while chunk := self._receive(READ_SIZE):
            self._consume(chunk)
        return b"".join(self._chunks)

    def _skip_to_marker(self) -> None:
        preamble = b""
        while chunk := self._receive(READ_SIZE):
            preamble += chunk
            _, marker, rest = preamble.partition(self._marker)
            if marker:
                self.has_started = True
                if rest:
                    self._consume(rest)
                return
        self._chunks.append(preamble)

    def result(self, deadline: float) -> str:
        """Wait for the whole output. ``TimeoutError`` at ``deadline``."""
        output = self.output.result(_seconds_until(deadline))
        return output.decode(errors="replace")
