"""Run commands over an open SSH connection.

Commands use paramiko channels directly, because Fabric's ``Connection.run`` takes time
quadratic in the size of the output and sends only about 100 bytes of stdin per second.
"""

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

# The SSH window: how many unacknowledged bytes a host may send. A larger window costs
# sshd more copying; sending half a gigabyte takes 0.5 s of CPU time with 4 MiB, 0.9 s
# with 8 MiB and 2.4 s with 16 MiB. At a latency of 100 ms, 4 MiB allows 40 MB/s.
WINDOW = 4 << 20
# Bytes per read, chosen to fit in the CPU cache.
READ_SIZE = 512 << 10
PACKET = 32 << 10  # bytes per write, the most that sshd accepts at once
STALL_POLL_INTERVAL = 1.0  # seconds between checks for a stalled transfer

# Seconds to wait for a command to start after sudo has received the password. If sudo
# is prompting again, it then reads the command's input as passwords and exits.
PASSWORD_TIMEOUT = 10.0

# The exceptions that paramiko raises for a broken or closed connection.
CONNECTION_ERRORS = (EOFError, OSError, SSHException)

# Callbacks for stdout and stderr. If the second is None, stderr goes into the result.
Relay = tuple[Callable[[bytes], object], Callable[[bytes], object] | None]


class SshConnection:
    """An open connection to a host, which can run several commands concurrently.

    Each command needs an SSH session, and sshd limits the sessions per connection
    (MaxSessions is 10 by default, and 1 or 2 on hardened hosts). This class therefore
    opens additional transports as needed. They act as a single connection: if one is
    lost, all are closed.
    """

    def __init__(self, connect: Callable[[], Connection]) -> None:
        """Connect using ``connect``, which must open a new connection on each call."""
        self._connect = connect
        connection = connect()
        self.user: str = connection.user
        self._transports: list[Transport] = [connection.transport]

    @property
    def is_alive(self) -> bool:
        """Whether the connection is open, as far as we know."""
        return all(transport.is_active() for transport in self._transports)

    def close(self) -> None:
        """Close the connection immediately, even if a command is still running."""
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
        """Run ``command`` in the login shell and return its result.

        The command does not have to read all of ``stdin``. If the connection breaks or
        the command times out, raise ``HostError`` and close the connection, since it
        may still have pending output.

        Args:
            limit: The timeout in seconds.
            relay: Receives the output as it arrives. The result omits relayed output.
            marker: What the command prints first on both streams. Anything before it
                comes from the shell's startup files and is discarded.
            password: A line for sudo to read before the command starts.
            stall_timeout: Makes the command a transfer, which has no overall timeout.
                It fails only if no data moves for ``stall_timeout`` seconds, or for
                ``limit`` seconds once all of ``stdin`` has been sent.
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
            # Close the connection first, because closing the channel can block forever
            # if the host is unresponsive.
            self.close()
            if isinstance(error, TimeoutError):
                raise _timeout_error(limit) from None
            if isinstance(error, CONNECTION_ERRORS):
                raise _connection_lost_error() from None
            raise
        finally:
            close(channel)
        # The channel is closed, so the feeding thread exits at its next chunk.
        if wait([feeding], timeout=5).done:
            feeding.result()  # reraises any error from the stdin iterable
        if channel.exit_status < 0 and not channel.eof_received:
            # A command that was killed by a signal would have closed its output.
            raise _connection_lost_error()
        return CommandResult(
            channel.exit_status,
            stdout_text,
            stderr_text,
            time.monotonic() - start,
            stdout.has_started or stderr.has_started,
        )

    def _feed(self, traffic: ChannelMonitor, chunks: Iterable[bytes]) -> None:
        """Send ``chunks`` until they run out or the command stops reading."""
        try:
            for chunk in chunks:
                if not traffic.send(chunk):
                    return
        except BaseException:  # from the iterable
            self.close()  # closing only the channel would not wake the readers
            raise
        # The connection may have been closed in the meantime.
        with contextlib.suppress(*CONNECTION_ERRORS):
            traffic.channel.shutdown_write()

    def subsystem(self, name: str, limit: float) -> Channel:
        """Open a channel to a subsystem such as sftp.

        The channel closes immediately if the server does not have the subsystem. Each
        operation on it times out after ``limit`` seconds.
        """
        channel = self._open_session(limit)
        channel.settimeout(limit)
        self._request(channel, "subsystem", name)
        return channel

    def tunnel(self, address: str, port: int, limit: float) -> Channel:
        """Open a TCP connection from the host to ``address`` and ``port``.

        Each operation on it times out after ``limit`` seconds. Raise ``HostError`` if
        the connection fails, and ``NoForwarding`` if the host's sshd does not allow it.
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
        # Try the newest first, because the cluster lock occupies a session on the
        # oldest.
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
                f"sshd refused to open a session ({error.text})",
                hint="set MaxSessions in its sshd_config to 1 or more, and reload sshd",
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
        """Send a request like ``Channel.exec_command``, without waiting for the reply.

        That wait is slow and has no timeout.
        """
        transport: Any = channel.transport
        message = Message()
        message.add_byte(cMSG_CHANNEL_REQUEST)
        message.add_int(channel.remote_chanid)
        message.add_string(kind)
        message.add_boolean(True)  # want_reply: paramiko closes the channel on refusal
        message.add_string(value)
        transport._send_user_message(message)


def _after_password(
    password: bytes, ready: threading.Event, chunks: Iterable[bytes]
) -> Iterator[bytes]:
    """Yield the password, wait for the command to start, and then yield ``chunks``.

    sudo-rs before 0.2.7 (Debian 13 has 0.2.5) reads all available input and discards
    whatever follows the password.
    """
    yield password
    ready.wait(PASSWORD_TIMEOUT)
    yield from chunks


def _seconds_until(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())


def _connection_lost_error() -> ConnectionLost:
    return ConnectionLost(
        "the connection was lost while a command was running",
        hint=(
            "it is unknown whether that command finished: `inv status`; then run the"
            " same command again"
        ),
    )


def _timeout_error(limit: float) -> HostError:
    return CommandTimeout(
        f"no answer within {limit:g} s",
        hint=(
            "the login succeeded, so the host is hung, or its CPU or disk is too busy;"
            " raise ssh.command_timeout, or see docs/hosts.md#slow-hosts"
        ),
    )


def _stall_error(seconds: float) -> HostError:
    return CommandTimeout(
        f"no data was transferred for {seconds:g} s",
        hint=(
            "check the network and the host's disk, then run the same command again;"
            " ssh.command_timeout sets how long a transfer may stall"
        ),
    )


def close(stream: Transport | Channel) -> None:
    """Close a transport or a channel, whatever state it is in."""
    # Sending the close message fails if another thread is closing the connection or if
    # its jump host is already closed.
    with contextlib.suppress(*CONNECTION_ERRORS):
        stream.close()


class ChannelMonitor:
    """A wrapper around a channel that detects when a transfer stalls."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self._has_activity = False

    def send(self, data: bytes) -> bool:
        """Send ``data``, and return False if the command has stopped reading.

        The command's exit status and stderr then explain why.
        """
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
        """Wait for ``output`` to complete.

        Raise ``CommandTimeout`` if no data moves for ``get_timeout()`` seconds.
        """
        window = self.channel.out_window_size
        # Count polls rather than reading the clock, which keeps running while this
        # process is suspended.
        idle_seconds = 0.0
        while not wait([output], STALL_POLL_INTERVAL).done:
            # Megabytes may still be in flight after we send the last byte. sshd extends
            # the window as they arrive, so that also counts as activity.
            if self._has_activity or window != self.channel.out_window_size:
                self._has_activity = False
                window = self.channel.out_window_size
                idle_seconds = 0.0
            else:
                idle_seconds += STALL_POLL_INTERVAL
            if idle_seconds >= (seconds := get_timeout()):
                raise _stall_error(seconds)


class OutputReader:
    """A thread that reads stdout or stderr until EOF.

    Polling ``Channel.fileno`` would avoid the thread, but misses events when both
    streams are busy.

    Everything up to and including ``marker`` is discarded. If the marker never arrives,
    ``has_started`` stays False and the result contains all that was received. The
    ``ready`` event is set in either case.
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
        """Return the complete output, or raise ``TimeoutError`` at ``deadline``."""
        output = self.output.result(_seconds_until(deadline))
        return output.decode(errors="replace")
