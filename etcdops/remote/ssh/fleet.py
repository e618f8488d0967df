"""Run work on the hosts of a cluster in parallel."""

import contextlib
import os
import queue
import threading
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from etcdops.config.settings import Member, SshSection
from etcdops.errors import HostError, LockLost, LoginFailed, OpsError, WrongRuntime
from etcdops.formats.etcd.credentials import Credentials, Denied
from etcdops.host_results import HostResults
from etcdops.remote.ssh.clock import Clock
from etcdops.remote.ssh.cluster_check import ClusterCheck
from etcdops.remote.ssh.host import CommandHooks, Host, HostAccess
from etcdops.task_spec import NO_TASK, TaskSpec

if TYPE_CHECKING:
    from etcdops.remote.ssh.connect import Connector
    from etcdops.remote.ssh.connection import SshConnection

# Errors that concern the entire cluster, even if only one host raises them.
CLUSTER_WIDE_ERRORS = (
    Denied,
    LockLost,
    WrongRuntime,
)

Call = Callable[[], None]
PASSWORD = "ETCDOPS_SUDO_PASSWORD"  # a variable name  # noqa: S105


class Fleet:
    """The hosts of ``members``, and a context manager that closes their connections.

    Work runs on one daemon thread per host. A thread pool would delay Ctrl-C, because
    Python waits for its threads at exit.

    Args:
        resolve: Converts a path from config.yaml into an absolute path.
        ask: Prompts for a password, or is None if there is no terminal. It is called on
            the thread that waits for the work, so that it can restore the terminal.
        credentials: The etcd user and password.
        hooks: Called around each command of a run that changes something.
        shared: Another fleet, whose connections are reused for the hosts that both have
            in common. They stay open when this fleet is closed.
        clock: Receives the hosts' clock offsets.
        task: The properties of the running task.
        cluster_check: Protects the hosts of other clusters.
        is_rolling_back: Returns whether the run is undoing a change.
        on_facts: Receives a host's facts whenever they are read.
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
        task: TaskSpec = NO_TASK,
        cluster_check: ClusterCheck | None = None,
        is_rolling_back: Callable[[], bool] = lambda: False,
        on_facts: Callable[[Any], None] = lambda facts: None,
    ) -> None:
        self.ssh = ssh
        self.credentials = credentials
        self.hooks = hooks
        self.cluster_check = cluster_check
        self.password = SudoPasswords(ask)
        self.dns_names = frozenset(
            name for member in members for name in member.dns_names
        )
        self.closed = False  # once True, no new connections are allowed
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
            cluster_check,
            is_rolling_back,
            on_facts,
        )
        self._hosts = {member.name: self._host(member) for member in members}

    def __getitem__(self, name: str) -> Host:
        return self._hosts[name]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def try_all[T](
        self,
        work: Callable[[Host], T],
        names: Collection[str] | None = None,
        stop_when: Callable[[object], bool] = lambda result: False,
    ) -> HostResults[T]:
        """Run ``work`` in parallel on the hosts ``names`` (default: all).

        Return each host's result or ``OpsError``, in the order of config.yaml. As soon
        as ``stop_when`` is true for a result, return without the unfinished hosts.

        ``CLUSTER_WIDE_ERRORS`` are raised instead of returned, as is any exception
        other than ``OpsError`` (a bug). Both are raised only after waiting for the
        other hosts, whereas Ctrl-C closes every connection and propagates immediately.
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
                # Without a timeout, this would miss a Ctrl-C that arrives just before
                # the wait starts.
                with contextlib.suppress(queue.Empty):
                    calls.get(timeout=0.2)()
        except BaseException:
            fleet: Fleet | None = self
            while fleet:
                fleet.close()
                fleet = fleet._shared
            raise
        answers = HostResults(
            {
                host.name: _raise_if_fatal(host, results[host.name])
                for host in hosts
                if host.name in results
            }
        )
        if self.cluster_check:
            self.cluster_check.refuse(answers.errors.values())
        return answers

    def all[T](
        self,
        work: Callable[[Host], T],
        names: Collection[str] | None = None,
    ) -> HostResults[T]:
        """Run ``work`` like ``try_all``, but raise ``HostsFailed`` on any failure."""
        answers = self.try_all(work, names)
        answers.raise_errors()
        return answers

    def on[T](self, name: str, work: Callable[[Host], T]) -> T:
        """Run ``work`` like ``all``, but on one host, and return its result."""
        return self.all(work, [name])[name]

    def give_up_on_dead_hosts(self) -> None:
        """Stop retrying hosts that are unreachable and have never been connected.

        Each attempt can take ssh.connect_timeout. This is for tasks that work without
        such a host, and not for those that wait for one, such as the archiver.
        """
        for host in self._hosts.values():
            host.retries_if_unreachable = False

    def close(self) -> None:
        """Close every connection immediately, even while work is running."""
        with self._lock:
            self.closed = True
        if self._connector:
            self._connector.close()

    def _host(self, member: Member) -> Host:
        """Return the shared fleet's host if its settings match, or else a new one."""
        shared = self._shared
        if shared and shared.ssh == self.ssh and shared.credentials == self.credentials:
            host = shared._hosts.get(member.name)
            if host and host.member == member:
                host.dns_names |= self.dns_names  # it must also resolve the new names
                return host
        return Host(member, self.dns_names, self._access)

    def connect(self, member: Member) -> SshConnection:
        """Connect to a member, or raise ``HostError``."""
        with self._lock:
            if self.closed:
                raise HostError("the run has ended")
            if self._connector is None:
                # Imported lazily, because Fabric and paramiko take 0.2 s to load and a
                # task that uses no hosts does not need them.
                from etcdops.remote.ssh.connect import Connector

                self._connector = Connector(self.ssh, self._resolve)
        return self._connector.connect(member)


class CallQueue(threading.local):
    """A worker thread's queue for running functions on the thread that waits for it.

    ``queue`` is None on threads that are not workers.
    """

    queue: queue.SimpleQueue[Call] | None = None


class SudoPasswords:
    """A cache of sudo passwords.

    The operator is prompted once per user, and the password is reused on every host
    where sudo requires one.
    """

    def __init__(self, ask: Callable[[str], str] | None) -> None:
        self.calls = CallQueue()
        self._ask = ask
        self._lock = threading.Lock()
        self.by_user: dict[str, str] = {}

    def of(self, host: str, user: str) -> str:
        """Return the password for ``user``, from the environment or from a prompt.

        Raise ``LoginFailed`` if neither provides one.
        """
        with self._lock:
            if user not in self.by_user:
                prompt = f"[sudo] password for {user} on {host}: "
                self.by_user[user] = os.environ.get(PASSWORD) or self._prompt(prompt)
            if not self.by_user[user]:
                raise LoginFailed(
                    f"sudo requires a password for {user}",
                    hint=(
                        f"run this in a terminal, or set {PASSWORD}, or allow sudo"
                        " without a password (NOPASSWD)"
                    ),
                )
            return self.by_user[user]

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


def _raise_if_fatal[T](host: Host, result: T | BaseException) -> T | OpsError:
    if isinstance(result, CLUSTER_WIDE_ERRORS):
        result.host = ""
        raise result
    if isinstance(result, OpsError):
        result.host = result.host or host.name
    elif isinstance(result, BaseException):
        result.add_note(f"on {host.name}")
        raise result
    return result
