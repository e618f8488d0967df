"""All hosts of a cluster, on which work runs in parallel."""

from __future__ import annotations

import contextlib
import os
import queue
import threading
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Self, TypeVar

from etcdops.config.settings import Member, SshSection
from etcdops.errors import HostError, LockLost, OpsError, WrongRuntime
from etcdops.formats.etcd.credentials import Credentials, Denied
from etcdops.host_results import HostResults
from etcdops.remote.ssh.clock import Clock
from etcdops.remote.ssh.host import CommandHooks, Host, HostAccess

if TYPE_CHECKING:
    from etcdops.remote.ssh.connect import Connector
    from etcdops.remote.ssh.connection import SshConnection

CLUSTER_WIDE_ERRORS = (
    Denied,
    LockLost,
    WrongRuntime,
)  # errors that all hosts have, if one has

T = TypeVar("T")
Call = Callable[[], None]
PASSWORD = "ETCDOPS_SUDO_PASSWORD"  # the name of the variable  # noqa: S105


class Fleet:
    """The hosts of ``members``. As a context manager, it closes every connection at its
    end.

    Work runs on daemon threads, one for each host. A thread pool would delay Ctrl-C,
    because Python waits for its threads.

    ``resolve``: turns a path in config.yaml into an absolute one.
    ``ask``: shows a prompt and returns a password; None if nobody can answer. It runs
        on the thread that waits for the work, so that it can restore the terminal.
    ``credentials``: the login at etcd.
    ``hooks``: called around each command of a run that changes something.
    ``shared``: another fleet, whose connections are used for the hosts that both have.
        They stay open when this one is closed.
    ``clock``: is told the time of the hosts.
    ``task``: what the run does, as hosts/runtime_support.py names it.
    """

    def __init__(
        self,
        members: Sequence[Member],
        ssh: SshSection,
        resolve: Callable[[str], Path],
        *,
        ask: Callable[[str], str] | None,
        credentials: Credentials = Credentials(),  # noqa: B008 - frozen
        hooks: CommandHooks | None = None,
        shared: Fleet | None = None,
        clock: Clock | None = None,
        task: str = "",
    ) -> None:
        self.ssh = ssh
        self.credentials = credentials
        self.hooks = hooks
        self.password = SudoPasswords(ask)
        self.dns_names = frozenset(
            name for member in members for name in member.dns_names
        )
        self.closed = False  # every connection, for good
        self._shared = shared
        self._resolve = resolve
        self._connector: Connector | None = None
        self._lock = threading.Lock()
        self._access = HostAccess(
            self.connect,
            self.password.of,
            ssh.command_timeout,
            credentials,
            hooks,
            clock or Clock(),
            task,
        )
        self._hosts = {member.name: self._host(member) for member in members}

    def __getitem__(self, name: str) -> Host:
        return self._hosts[name]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def try_all(
        self,
        work: Callable[[Host], T],
        names: Collection[str] | None = None,
        stop_when: Callable[[object], bool] = lambda result: False,
    ) -> HostResults[T]:
        """Run ``work`` on all hosts, or on those in ``names``, in parallel. Answers are
        in the order of config.yaml.

        Each ``OpsError`` is among the errors of the result. But those in ``CLUSTER_WIDE_ERRORS`` are
        raised, because they are the same for all hosts. Any other exception is a bug,
        and is raised when all work has ended. Ctrl-C closes every connection and is
        raised at once. Once a result is ``stop_when``, the other hosts are not waited for,
        and are not in the result.
        """
        if self.hooks:
            self.hooks.stop_if_interrupted()
        hosts = list(self._hosts.values())
        if names is not None:
            chosen = [self[name] for name in names]
            hosts = [host for host in hosts if host in chosen]
        calls: queue.SimpleQueue[Call] = queue.SimpleQueue()
        results: dict[str, T | BaseException] = {}

        def run_on_host(host: Host) -> None:
            self.password.calls.queue = calls
            try:
                result: T | BaseException = work(host)
            except BaseException as error:
                result = error
            calls.put(lambda: results.update({host.name: result}))

        try:
            for host in hosts:
                threading.Thread(
                    target=run_on_host, args=(host,), name=host.name, daemon=True
                ).start()
            while len(results) < len(hosts) and not any(
                map(stop_when, results.values())
            ):
                # A wait without a timeout would miss a Ctrl-C that arrives just before
                # it.
                with contextlib.suppress(queue.Empty):
                    calls.get(timeout=0.2)()
        except BaseException:
            fleet: Fleet | None = self
            while fleet:
                fleet.close()
                fleet = fleet._shared
            raise
        return HostResults(
            {
                host.name: _raise_if_fatal(host, results[host.name])
                for host in hosts
                if host.name in results
            }
        )

    def all(
        self,
        work: Callable[[Host], T],
        names: Collection[str] | None = None,
    ) -> HostResults[T]:
        """Like ``try_all``, but raise ``HostsFailed`` with the errors of all hosts if
        any host fails."""
        answers = self.try_all(work, names)
        answers.raise_errors()
        return answers

    def on(self, name: str, work: Callable[[Host], T]) -> T:
        """Like ``all``, for one host."""
        return self.all(work, [name])[name]

    def close(self) -> None:
        """Close every connection at once, even while work is running."""
        with self._lock:
            self.closed = True
        if self._connector:
            self._connector.close()

    def _host(self, member: Member) -> Host:
        """The host of the shared fleet if it is reached in the same way, else a new
        one."""
        shared = self._shared
        if shared and shared.ssh == self.ssh and shared.credentials == self.credentials:
            host = shared._hosts.get(member.name)
            if host and host.member == member:
                host.dns_names |= self.dns_names  # it must resolve new ones, too
                return host
        return Host(member, self.dns_names, self._access)

    def connect(self, member: Member) -> SshConnection:
        """Connect to a member; ``HostError`` says why that is not possible."""
        with self._lock:
            if self.closed:
                raise HostError("the run has ended")
            if self._connector is None:
                # Fabric and paramiko take a fifth of a second to import. A task without
                # hosts does not need them.
                from etcdops.remote.ssh.connect import Connector

                self._connector = Connector(self.ssh, self._resolve)
        return self._connector.connect(member)


class CallQueue(threading.local):
    """The queue of calls for the thread that waits for this one.

    None on other threads.
    """

    queue: queue.SimpleQueue[Call] | None = None


class SudoPasswords:
    """The sudo passwords.

    Each is asked for once for a user, and used on every host where sudo wants it.
    """

    def __init__(self, ask: Callable[[str], str] | None) -> None:
        self.calls = CallQueue()
        self._ask = ask
        self._lock = threading.Lock()
        self._values: dict[str, str] = {}  # by user

    def of(self, host: str, user: str) -> str:
        """Take the password from the environment, or ask for it.

        ``HostError`` if there is none.
        """
        with self._lock:
            if user not in self._values:
                prompt = f"[sudo] password for {user} on {host}: "
                self._values[user] = os.environ.get(PASSWORD) or self._prompt(prompt)
            if not self._values[user]:
                raise HostError(
                    f"sudo wants a password for {user}",
                    hint=(
                        f"run this in a terminal, or set {PASSWORD}, or allow sudo"
                        " without a password (NOPASSWD)"
                    ),
                )
            return self._values[user]

    def _prompt(self, prompt: str) -> str:
        ask = self._ask
        calls = self.calls.queue
        if ask is None:
            return ""
        if calls is None:
            return ask(prompt)
        answer: queue.SimpleQueue[str] = queue.SimpleQueue()
        calls.put(lambda: answer.put(ask(prompt)))
        return answer.get()


def _raise_if_fatal(host: Host, result: T | BaseException) -> T | OpsError:
    if isinstance(result, CLUSTER_WIDE_ERRORS):
        result.host = ""
        raise result
    if isinstance(result, OpsError):
        result.host = result.host or host.name
    elif isinstance(result, BaseException):
        result.add_note(f"on {host.name}")
        raise result
    return result
