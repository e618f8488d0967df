"""Run shell scripts as root on the host of one member."""

from __future__ import annotations

import copy
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Protocol, TypeVar

from etcdops import host_scripts
from etcdops.config.settings import Member
from etcdops.errors import CommandTimeout, ConnectionLost, HostError
from etcdops.formats.etcd.credentials import Credentials
from etcdops.host_scripts import HostScript
from etcdops.remote.ssh import echo
from etcdops.remote.ssh.clock import Clock
from etcdops.remote.ssh.command_result import CommandResult, last_lines, output_suffix
from etcdops.remote.ssh.sudo import Session, become_root
from etcdops.remote.ssh.timeouts import Timeout, TimeoutPolicy

if TYPE_CHECKING:
    from etcdops.remote.ssh.connection import Relay, SshConnection

T = TypeVar("T")

COMMAND_TIMEOUT_HINT = "ssh.command_timeout in config.yaml sets the limit for a command"
# for a limit that no setting changes
SLOW_HOST_HINT = (
    "the host hangs, or its processor or disk is too busy; see docs/hosts.md#slow-hosts"
)


class CommandKilled(HostError):
    """A command that was killed on the host, by its timeout or by a signal.

    The message is ``why``, followed by the last lines of ``stderr``.
    """

    def __init__(self, why: str, stderr: str, *, hint: str) -> None:
        super().__init__(f"{why}{output_suffix(stderr)}", hint=hint)
        self.why = why
        self.stderr = stderr


class CommandHooks(Protocol):
    """What a changing run does around each command on a host: it holds the lock there,
    and keeps its record."""

    def run(
        self,
        host: Host,
        session: Session,
        program: HostScript,
        args: Sequence[str],
        execute: Callable[[str], CommandResult],
    ) -> CommandResult:
        """Call ``execute`` with the program while this run has locked ``host``."""

    def record_call(self, host: str, what: str) -> AbstractContextManager[object]:
        """Record the beginning and the end of another action on a host, such as a new
        connection."""

    def record_event(self, event: str, **fields: object) -> None:
        """Record what else happened, such as that facts were gathered about a host."""

    def stop_if_interrupted(self) -> None:
        """Called between two rounds of commands: raises if the operator has pressed
        Ctrl-C."""


class Stream(Protocol):
    """A connection, as a socket is one."""

    def recv(self, nbytes: int, /) -> bytes:
        """Up to so many bytes; none at its end."""

    def sendall(self, s: bytes, /) -> None:
        """All of the bytes."""

    def close(self) -> None:
        """End it."""


@dataclass(frozen=True)
class HostAccess:
    """What all hosts of a fleet share. ``Fleet`` says what each part is."""

    connect: Callable[[Member], SshConnection]
    sudo_password: Callable[[str, str], str]  # by host and user
    command_timeout: float
    credentials: Credentials
    hooks: CommandHooks | None
    clock: Clock
    task: str


class Host:
    """The host of a member.

    It connects when it is first used, and again if the connection was lost.
    """

    def __init__(
        self, member: Member, dns_names: frozenset[str], access: HostAccess
    ) -> None:
        self.member = member
        self.name = member.name
        # identifies the machine if two members of different names share it
        self.key = f"{member.ssh or member.address}:{member.port}"
        # of all members, which this host must be able to resolve
        self.dns_names = dns_names
        self.credentials = access.credentials
        self.task = access.task
        self._access = access
        self._hooks = access.hooks
        self._lock = threading.Lock()
        self._open: Session | None = None
        # when to try again, and why the last attempt to connect failed
        self._last_failure: tuple[float, HostError] | None = None

    def run(
        self,
        script: HostScript | str,
        *args: str,
        stdin: bytes | Iterable[bytes] = b"",
        timeout: Timeout = None,
        check: bool = True,
        relay: Relay | None = None,
    ) -> CommandResult:
        """Run ``sh -c SCRIPT etcdops ARGS...`` as root and wait for its end.

        ``stdin`` is sent while output is read, so neither blocks the other. An iterable
        is read on another thread. If the connection breaks, the script sees the end of
        its stdin as if the data were complete. So it must know the size or a digest
        before it puts a file in place.

        ``relay`` gets stdout and stderr as they arrive, and the result has neither.

        After the ``timeout`` (default: ssh.command_timeout) the host ends the script
        and its children. If this run is interrupted, the script goes on there until
        then. The script of a transfer must end when its input or output does.

        ``HostError``: the host cannot be reached, root is refused, the connection
        breaks, or time runs out. With ``check`` also for an exit status other than 0,
        with the last lines that the script wrote.
        """
        timeout = timeout or TimeoutPolicy()
        limit, stall_timeout = self._resolve_timeouts(timeout)
        is_fixed = not isinstance(timeout, TimeoutPolicy)
        program = HostScript().then(script) if isinstance(script, str) else script
        with self._tag_errors_with_host():
            session = self.open()
            echo.announce(self.name, program, args)
            execute = partial(
                session.execute,
                args=args,
                stdin=stdin,
                limit=limit,
                relay=relay,
                stall_timeout=stall_timeout,
            )
            try:
                if self._hooks:
                    output = self._hooks.run(self, session, program, args, execute)
                else:
                    output = execute(program.text)
            except CommandTimeout as error:
                if is_fixed:
                    error.hint = SLOW_HOST_HINT
                raise
            if output.was_killed and output.seconds >= limit and not stall_timeout:
                raise CommandKilled(
                    f"stopped, because it took longer than {limit:g} s",
                    output.stderr,
                    hint=SLOW_HOST_HINT if is_fixed else COMMAND_TIMEOUT_HINT,
                )
            if output.rc < 0:
                raise CommandKilled(
                    "the command was killed by a signal",
                    output.stderr,
                    hint="on the host: `journalctl -e`",
                )
            if check and output.rc != 0:
                message = last_lines(output.stderr) or last_lines(output.stdout)
                fallback = (
                    f"a command ended with exit status {output.rc} and no message"
                )
                raise HostError(message or fallback)
            return output

    def _resolve_timeouts(
        self, timeout: TimeoutPolicy | float
    ) -> tuple[float, float | None]:
        """The ``limit`` and the ``stall_timeout`` for ``Session.execute``."""
        if not isinstance(timeout, TimeoutPolicy):
            return timeout, None
        command_timeout = self._access.command_timeout
        return (
            command_timeout + timeout.extra,
            command_timeout if timeout.is_transfer else None,
        )

    def run_with_credentials(
        self,
        script: HostScript | str,
        *args: str,
        user: Credentials | None = None,
        stdin: bytes | Iterable[bytes] = b"",
        timeout: Timeout = None,
        check: bool = True,
        relay: Relay | None = None,
    ) -> CommandResult:
        """``run`` a script that talks to the member on this host.

        client.sh defines ``client`` and logs in to etcd as ``user`` (default: the
        user of this run). A program includes it; other commands are put after it.
        """
        return self.run(
            host_scripts.CLIENT.then(script) if isinstance(script, str) else script,
            *args,
            stdin=(user or self.credentials).prepend_to(stdin),
            timeout=timeout,
            check=check,
            relay=relay,
        )

    def open(self) -> Session:
        """The open connection.

        Connects if that is not done yet, or if the connection was lost.
        """
        with self._lock:
            if self._open is None or not self._open.link.is_alive:
                if self._last_failure and time.monotonic() < self._last_failure[0]:
                    raise copy.copy(self._last_failure[1])
                self._open = self._open_session()
            return self._open

    def retry_open(self) -> Session:
        """``open``, also if an attempt has failed only a moment ago."""
        self._last_failure = None
        return self.open()

    @property
    def is_connected(self) -> bool:
        """Whether a command can run here without a new connection."""
        return self._open is not None and self._open.link.is_alive

    def disconnect(self) -> None:
        """End the connection with its commands. The next command makes a new one."""
        if self._open:
            self._open.link.close()

    def connect(self, address: str, port: int, timeout: float) -> Stream:
        """Connect from this host to ``address``, such as to a port of its loopback
        interface.

        No wait on the connection takes longer than ``timeout`` seconds. ``HostError``
        if it cannot be made.
        """
        link = self.open().link
        with (
            self._tag_errors_with_host(),
            self._record_call(f"tunnel {address}:{port}"),
        ):
            return link.tunnel(address, port, timeout)

    @contextmanager
    def _tag_errors_with_host(self) -> Iterator[None]:
        try:
            yield
        except HostError as error:
            error.host = error.host or self.name
            raise

    def record_facts(self, digest: str) -> None:
        """Write to the record of the run, if there is one, which facts were found
        here."""
        if self._hooks:
            self._hooks.record_event("saw", host=self.name, digest=digest)

    def record_clock_offset(self, offset: float) -> None:
        """Tell the run by how many seconds the clock here is ahead of ours."""
        self._access.clock.record_offset(self.name, offset)

    def _record_call(self, what: str) -> AbstractContextManager[object]:
        if self._hooks:
            return self._hooks.record_call(self.name, what)
        return nullcontext()

    def _open_session(self) -> Session:
        try:
            with self._record_call("connect"):
                link = self._access.connect(self.member)
        except HostError as error:
            self._last_failure = time.monotonic() + error.retry_after, error
            raise
        try:
            password = partial(self._access.sudo_password, self.name)
            return become_root(link, password, self._access.command_timeout)
        except BaseException:
            link.close()
            raise


def retry_if_lost(work: Callable[[], T]) -> T:
    """Call ``work``, and call it once more if the connection is lost meanwhile.

    It must be safe to repeat.
    """
    try:
        return work()
    except ConnectionLost:
        return work()
