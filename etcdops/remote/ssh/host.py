"""Run shell scripts as root on the host of one member."""

import copy
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from etcdops import host_scripts
from etcdops.config.settings import Member
from etcdops.errors import CommandTimeout, ConnectionLost, HostError, Unreachable
from etcdops.formats.etcd.credentials import Credentials
from etcdops.host_scripts import HostScript
from etcdops.remote.ssh import echo
from etcdops.remote.ssh.clock import Clock
from etcdops.remote.ssh.cluster_check import ClusterCheck
from etcdops.remote.ssh.command_result import CommandResult, last_lines, output_suffix
from etcdops.remote.ssh.sudo import Session, become_root
from etcdops.remote.ssh.timeouts import Timeout, TimeoutPolicy
from etcdops.task_spec import TaskSpec
from etcdops.tolerated import report_tolerated

if TYPE_CHECKING:
    from etcdops.remote.ssh.connection import Relay, SshConnection


COMMAND_TIMEOUT_HINT = "ssh.command_timeout in config.yaml sets the limit for a command"
# The hint for timeouts that are not configurable.
SLOW_HOST_HINT = (
    "the host is hung, or its CPU or disk is too busy; see docs/hosts.md#slow-hosts"
)


class CommandKilled(HostError):
    """A command that was killed on the host, by its timeout or by a signal.

    The message is ``why``, followed by the last lines of ``stderr``.
    """

    def __init__(
        self, why: str, stderr: str = "", *, hint: str = "", host: str = ""
    ) -> None:
        super().__init__(f"{why}{output_suffix(stderr)}", hint=hint, host=host)
        self.why = why
        self.stderr = stderr


class CommandHooks(Protocol):
    """Callbacks through which a run holds the lock and records each host command."""

    def run(
        self,
        host: Host,
        session: Session,
        program: HostScript,
        args: Sequence[str],
        execute: Callable[[str], CommandResult],
    ) -> CommandResult:
        """Call ``execute`` with the script while holding the lock on ``host``."""

    def record_call(self, host: str, what: str) -> AbstractContextManager[object]:
        """Record the start and end of any other action, such as connecting."""

    def record_event(self, event: str, **fields: object) -> None:
        """Record an event, such as that a host's facts were read."""

    def stop_if_interrupted(self) -> None:
        """Raise if Ctrl-C was pressed. This is called between rounds of commands."""


class Stream(Protocol):
    """A socket-like connection."""

    def recv(self, nbytes: int, /) -> bytes:
        """Receive up to ``nbytes`` bytes, or b'' at EOF."""

    def sendall(self, s: bytes, /) -> None:
        """Send all of ``s``."""

    def close(self) -> None:
        """Close the connection."""


@dataclass(frozen=True)
class HostAccess:
    """The settings and callbacks that all hosts of a ``Fleet`` share."""

    connect: Callable[[Member], SshConnection]
    sudo_password: Callable[[str, str], str]  # takes a host and a user
    command_timeout: float
    credentials: Credentials
    hooks: CommandHooks | None
    clock: Clock
    task: TaskSpec
    cluster_check: ClusterCheck | None
    is_rolling_back: Callable[[], bool]
    on_facts: Callable[[Any], None]


class Host:
    """The host of one member.

    It connects on first use, and reconnects if the connection was lost.
    """

    def __init__(
        self, member: Member, dns_names: frozenset[str], access: HostAccess
    ) -> None:
        self.member = member
        self.name = member.name
        # Identifies the machine even if two members with different names share it.
        self.key = f"{member.ssh or member.address}:{member.port}"
        # The DNS names of all members, which this host must be able to resolve.
        self.dns_names = dns_names
        self.credentials = access.credentials
        self.task = access.task
        self.on_facts = access.on_facts
        self.cluster_check = access.cluster_check
        self.retries_if_unreachable = True
        self._access = access
        self._hooks = access.hooks
        self._lock = threading.Lock()
        self._open: Session | None = None
        # After a failed connection attempt, the earliest time to retry and the error.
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
        """Run ``sh -c SCRIPT etcdops ARGS...`` as root and wait for it to exit.

        Raise ``HostError`` if the host is unreachable, root access is denied, the
        connection breaks, or the script is killed or times out. During a rollback, the
        script is retried once if the connection breaks.

        Args:
            stdin: Sent on a separate thread while the output is read, so that neither
                blocks the other. A broken connection looks like a normal EOF to the
                script, so it must check a size or digest before installing a file.
            timeout: When the host kills the script and its children. The default is
                ssh.command_timeout. If this run is interrupted, the script keeps
                running until then. A transfer's script must exit when its input or
                output closes.
            check: Also raise for a nonzero exit status, with the script's last lines of
                output as the message.
            relay: Receives the output as it arrives. The result omits relayed output.
        """
        timeout = timeout or TimeoutPolicy()
        limit, stall_timeout = self._resolve_timeouts(timeout)
        is_fixed = not isinstance(timeout, TimeoutPolicy)
        program = HostScript().then(script) if isinstance(script, str) else script

        def execute(session: Session, text: str) -> CommandResult:
            if self.cluster_check:
                text = self.cluster_check.guard(text, is_relayed=bool(relay))
            return session.execute(text, args, stdin, limit, relay, stall_timeout)

        def attempt() -> CommandResult:
            session = self.open()
            echo.announce(self.name, program, args)
            send = partial(execute, session)
            if self._hooks:
                return self._hooks.run(self, session, program, args, send)
            return send(program.text)

        is_streamed = relay or not isinstance(stdin, bytes)
        may_retry = self._access.is_rolling_back() and not is_streamed
        with self._tag_errors_with_host():
            try:
                output = retry_if_lost(attempt) if may_retry else attempt()
            except CommandTimeout as error:
                if is_fixed:
                    error.hint = SLOW_HOST_HINT
                raise
            if self.cluster_check:
                output = self.cluster_check.evaluate(self.name, output)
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
                    f"a command failed with exit status {output.rc} and no message"
                )
                raise HostError(message or fallback)
            return output

    def _resolve_timeouts(
        self, timeout: TimeoutPolicy | float
    ) -> tuple[float, float | None]:
        """Return ``limit`` and ``stall_timeout`` for ``Session.execute``."""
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
        """Run a script that talks to etcd as ``user`` (default: the run's user).

        The credentials are prepended to stdin for client.sh, which defines the
        ``client`` function. A ``HostScript`` must already include client.sh, whereas a
        string is appended to it. The other arguments are as for ``run``.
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
        """Return the session, connecting first if there is no live connection.

        Shortly after a failed attempt, raise the same error again without retrying.
        """
        with self._lock:
            if self._open is None or not self._open.link.is_alive:
                if self._last_failure and not self._may_retry(*self._last_failure):
                    raise copy.copy(self._last_failure[1])
                self._open = self._open_session()
            return self._open

    def _may_retry(self, earliest: float, error: HostError) -> bool:
        is_dead = self._open is None and isinstance(error, Unreachable)
        if is_dead and not self.retries_if_unreachable:
            return False
        return time.monotonic() >= earliest

    def retry_open(self) -> Session:
        """Call ``open``, retrying even if an attempt has just failed."""
        self._last_failure = None
        return self.open()

    @property
    def is_connected(self) -> bool:
        """Whether the host has a live connection."""
        return self._open is not None and self._open.link.is_alive

    def disconnect(self) -> None:
        """Close the connection and its channels. The next command reconnects."""
        if self._open:
            self._open.link.close()

    def connect(self, address: str, port: int, timeout: float) -> Stream:
        """Open a TCP connection from this host, for example to its loopback interface.

        Each operation on it times out after ``timeout`` seconds. Raise ``HostError`` if
        the connection fails.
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
        """Write a digest of this host's facts to the run record, if there is one."""
        if self._hooks:
            self._hooks.record_event("saw", host=self.name, digest=digest)

    def record_clock_offset(self, offset: float) -> None:
        """Record that this host's clock is ``offset`` seconds ahead of ours."""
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


def retry_if_lost[T](work: Callable[[], T]) -> T:
    """Call ``work``, and retry once if the connection is lost.

    ``work`` must be safe to repeat.
    """
    try:
        return work()
    except ConnectionLost as error:
        report_tolerated(error)
        return work()
