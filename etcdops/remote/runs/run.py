"""The context object that every task receives."""

import os
import sys
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from getpass import getpass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from etcdops import local_files, paths
from etcdops.config.load import load_config
from etcdops.config.settings import Config, Member
from etcdops.errors import (
    HostsFailed,
    OpsError,
    Reason,
    Refused,
    Unreachable,
    UsageError,
    reason_lines,
)
from etcdops.formats.etcd import credentials
from etcdops.formats.etcd.credentials import Credentials
from etcdops.host_results import HostResults
from etcdops.output import Reporter, spinner
from etcdops.remote.hosts.facts import HostFacts, changes_since, read_facts
from etcdops.remote.runs import local_state
from etcdops.remote.runs.client_impact import ClientImpact, Effect
from etcdops.remote.runs.dependents import Dependents
from etcdops.remote.runs.interrupts import Interrupts
from etcdops.remote.runs.operation import Operation
from etcdops.remote.runs.sync_state import SyncState
from etcdops.remote.runs.upkeep_record import forget_followed_advice
from etcdops.remote.ssh import Clock, Fleet
from etcdops.remote.ssh.background import Activity
from etcdops.remote.ssh.cluster_check import ClusterCheck, Policy
from etcdops.task_spec import NO_TASK, TaskSpec
from etcdops.tolerated import tolerate

if TYPE_CHECKING:
    from etcdops.pki.keystore import Keystore

BRIEF_CONNECT_TIMEOUT = 3  # seconds


class EffectListener(Protocol):
    def announce(self, run: Run, effects: set[Effect]) -> None:
        """Warn about these effects before they happen, or refuse them."""

    def gateway_clients(self, run: Run) -> list[str]:
        """Return the applications that are known to use etcd's JSON gateway."""


class OpenStore(Protocol):
    """The part of ``recovery.store.Store`` that a run needs in order to own one."""

    activity: Activity

    def close(self) -> None: ...


@dataclass
class Run:
    """One invocation of a task: its options, configuration, hosts and output.

    Connections are opened on first use. Methods such as ``with_config`` return a
    *derived run*, which has a different configuration but shares the lock, the output
    and, where possible, the connections. The options are final; ``derive`` returns a
    run with different ones.
    """

    path: Final[Path]  # the path of config.yaml
    ui: Final[Reporter] = field(default_factory=Reporter)
    dry_run: Final[bool] = False
    diff: Final[bool] = False  # a dry run shows the changed lines of files
    yes: Final[bool] = False
    json: Final[bool] = False
    asks_for_passwords: Final[bool] = True
    on_other_cluster: Final[Policy] = "refuse"
    # The comma-separated members to skip, or None if the task does not support
    # --without.
    without: Final[str | None] = None
    words: Final[tuple[str, ...]] = ()  # the command-line arguments after `--`
    command: Final[str] = ""  # as the operator typed it, for hints
    task: Final[TaskSpec] = NO_TASK
    # How many seconds the canary's writes may stall. 0 disables the canary.
    max_gap: Final[float] = 0.0
    # Raises if the canary's writes have stalled for longer than that.
    check_canary: Callable[[], None] = lambda: None
    # The measurements of the last canary, for --json.
    canary_report: Mapping[str, object] | None = None
    # Warns about a plan's effects on applications.
    listener: EffectListener | None = None
    interrupts: Interrupts = field(default_factory=Interrupts)
    sync: SyncState = field(default_factory=SyncState)
    # The lock and the run record. None unless this run changes something.
    operation: Operation | None = None
    # The passwords that the operator has entered, keyed by prompt.
    entered_passwords: dict[str, str] = field(default_factory=dict, repr=False)
    # Follow-up actions to show the operator at the end. Shared with derived runs.
    left_to_do: list[Reason] = field(default_factory=list)
    # The open stores, by location (see ``store_of``). Shared with derived runs.
    stores: dict[Hashable, OpenStore] = field(default_factory=dict)
    # The members that this run has restarted. Shared with derived runs.
    restarted: set[str] = field(default_factory=set)
    # The snapshot that this run has restored, which its next backup mostly repeats.
    restored_file: Path | None = None
    _previous_passwords: dict[str, str] = field(default_factory=dict, repr=False)
    dependents: Dependents = field(default_factory=Dependents)
    _is_cluster_named: bool = True  # False while a draft has a placeholder name
    _clock: Clock = field(default_factory=Clock)
    _fleet: Fleet | None = None
    # All fleets to close at the end, including those of derived runs.
    _fleets: list[Fleet] = field(default_factory=list)
    _loaded: Config | None = None  # the configuration as read from the file
    _base: Run | None = None  # the run whose connections this one shares

    @cached_property
    def config(self) -> Config:
        """The configuration, which is loaded and validated on first use."""
        self._loaded = load_config(self.path)
        return self._loaded

    @property
    def has_config(self) -> bool:
        """Whether there is a configuration. Tasks that take a file do not need one."""
        return "config" in vars(self) or local_files.exists(self.path)

    def reload_config(self) -> None:
        """Reload config.yaml after this run has edited it.

        Otherwise the edit would be mistaken for a concurrent change and be refused.
        """
        self.config = self._loaded = load_config(self.path)

    def use_draft(self, config: Config, *, is_named: bool) -> None:
        """Use the ``config`` that this run is about to write to config.yaml."""
        self.config = config
        self._is_cluster_named = is_named

    @property
    def fleet(self) -> Fleet:
        self.interrupts.raise_if_swallowed()
        return self._fleet or self.connect()

    def connect(self) -> Fleet:
        """Create the fleet and, if this run changes something, take the cluster lock.

        The ``fleet`` property calls this when a task first needs a host. That way no
        task can forget the lock, and none takes it before validating its input.
        """
        config = self.config
        operation = self.operation
        shared = self._base.fleet if self._base else None
        fleet = Fleet(
            [member for member in config.members if member.name in self.names],
            config.ssh,
            config.resolve,
            ask=self._password_prompt(),
            credentials=self.credentials,
            hooks=operation,
            shared=shared,
            clock=self._clock,
            task=self.task,
            on_facts=self.dependents.observe,
            cluster_check=self._cluster_check,
            is_rolling_back=lambda: self.interrupts.is_rolling_back,
        )
        self._fleets.append(fleet)
        self.interrupts.raise_if_swallowed()  # loading config.yaml imports modules
        if operation and not shared:
            # A run that reconnects after Ctrl-C already holds the lock, and may have
            # edited config.yaml itself.
            is_reconnecting = operation.lock.taken
            if cluster := self._introduce_cluster():
                self.ui.heading(f"Lock {cluster}")
            operation.take_lock(fleet, self.names)
            local_state.delete_unfinished(config)
            self.sync.on_lock()
            if self._loaded is config and not is_reconnecting:
                self._refuse_changed_config(
                    "was changed while this run waited for the lock"
                )
        self._fleet = fleet
        return fleet

    @cached_property
    def _cluster_check(self) -> ClusterCheck | None:
        if self._base:  # a derived run may have the name of a backup's cluster
            return self._base._cluster_check
        if not self._is_cluster_named:
            return None
        return ClusterCheck(self.config, self.on_other_cluster, self.ui.warn)

    def now(self) -> datetime:
        """Return the current time according to the hosts' clocks.

        The local clock is used until a host has reported its time. Use this to date
        certificates and to calculate ages.
        """
        return self._clock.now()

    @cached_property
    def credentials(self) -> Credentials:
        """The etcd user and password. The operator is prompted at most once."""
        return credentials.get_credentials(
            self.config.auth.user, self._password_prompt()
        )

    def _password_prompt(self) -> Callable[[str], str] | None:
        """Return a function that prompts for passwords, or None without a terminal.

        In a run created by ``fresh``, the first call for each prompt reuses the
        password that was entered earlier.
        """
        ask = password_prompt()
        if ask is None or not self.asks_for_passwords:
            return None

        def answer(prompt: str) -> str:
            self.entered_passwords[prompt] = self._previous_passwords.pop(
                prompt, ""
            ) or ask(prompt)
            return self.entered_passwords[prompt]

        return answer

    @cached_property
    def keystore(self) -> Keystore:
        # Imported lazily, because loading `cryptography` takes a seventh of the run
        # time of a task that uses no hosts.
        from etcdops.pki.keystore import Keystore

        return Keystore(self.config.resolve(self.config.pki.dir), self.config.pki)

    @cached_property
    def excluded(self) -> list[str]:
        """The members that this run skips because of ``--without``."""
        excluded = self.config.selected_names(self.without or "")
        if excluded and set(excluded) == set(self.config.names):
            raise UsageError(
                "--without excludes every member, so there is nothing to do"
            )
        return excluded

    @property
    def names(self) -> list[str]:
        """The members that this run operates on."""
        return [name for name in self.config.names if name not in self.excluded]

    @property
    def timeout(self) -> int:
        """Seconds to wait for etcd to start or for the cluster to become healthy."""
        return int(self.config.cluster.start_timeout or self.config.ssh.command_timeout)

    @property
    def cache(self) -> Path:
        """The directory in which downloads are cached between runs."""
        home = os.environ.get("XDG_CACHE_HOME")
        return (Path(home) if home else Path.home() / ".cache") / "etcdops"

    @property
    def can_confirm(self) -> bool:
        return self.yes or self.dry_run or sys.stdin.isatty()

    def confirm(
        self,
        what: str,
        facts: HostResults[HostFacts] | None = None,
        *,
        answer: str = "yes",
        otherwise: str = "nothing was changed",
        hint: str = "add --yes",
    ) -> None:
        """Ask the operator to confirm a destructive action, or raise ``Refused``.

        Do nothing with ``--yes`` or in a dry run.

        Args:
            what: A sentence that describes the action, without the final period.
            facts: The host facts that the question is based on. The confirmation is
                rejected if they have changed meanwhile. Omit this if the caller reads
                them again anyway.
            answer: What the operator must type.
            otherwise: Describes the resulting state if the operator declines.
            hint: What to do if there is no terminal.
        """
        if self.yes or self.dry_run:
            return
        if not self.can_confirm:
            raise Refused(
                f"this must be confirmed, but there is no terminal: {what}",
                hint=hint,
                kind="no-terminal",
            )
        question = (
            "Continue? [yes/no]" if answer == "yes" else f"Type '{answer}' to continue:"
        )
        # A marked command must be the last thing on its line.
        separator = "\n" if what.endswith("`") else ". "
        with self.interrupts.prompting():
            reply = self.ui.ask(f"{what}{separator}{question}") or ""
        accepted = {"y", "yes"} if answer == "yes" else {answer.lower()}
        if reply.strip().lower() not in accepted:
            raise Refused(f"not confirmed; {otherwise}", kind="not-confirmed")
        self._refuse_changed_config("has changed since you were asked")
        if facts is None:
            return
        current = self.fleet.try_all(read_facts)
        if changes := list(changes_since(facts, current)):
            raise Refused(
                f"the hosts have changed since you were asked: {'; '.join(changes)}",
                hint="`inv status`; then run the same command again",
                kind="hosts-changed",
            )

    def _refuse_changed_config(self, what: str) -> None:
        if self._loaded and load_config(self.path) != self._loaded:
            raise Refused(
                f"{self.path.name} {what}",
                hint="run the same command again",
                kind="config-changed",
            )

    @contextmanager
    def locked_operation(
        self, task: str, *, break_lock: bool = False
    ) -> Iterator[None]:
        """Record the block as a run, and take the lock when it first needs a host.

        ``break_lock`` takes the lock even if another run holds it.
        """
        operation = self.operation = Operation(
            task,
            self.command,
            self.path,
            lambda: self.cluster_name,
            self.ui,
            self.interrupts,
            break_lock=break_lock,
        )
        error: BaseException | None = None
        try:
            with self.interrupts, self._refusal_after_restart_as_error():
                yield
            if self._loaded:
                # The user may not be allowed to write to the project directory.
                with tolerate(OpsError):
                    forget_followed_advice(self._loaded, task)
        except BaseException as caught:
            error = caught
            raise
        finally:
            operation.close(error)
            self.close()

    def unlock(self) -> None:
        """Release the lock early, and continue like a task that does not take it."""
        if self.operation:
            self.operation.unlock()
            self.operation = None

    @contextmanager
    def _refusal_after_restart_as_error(self) -> Iterator[None]:
        """Keep a late preflight check from claiming that nothing was changed."""
        try:
            yield
        except Refused as refusal:
            if not (self.restarted and refusal.reasons):
                raise
            names = ", ".join(sorted(self.restarted))
            message = f"the run stopped after it had restarted {names}"
            raise OpsError(message, reasons=refusal.reasons) from None

    @property
    def cluster_name(self) -> str:
        """The cluster's name, or '?' if config.yaml cannot be read."""
        with tolerate(OpsError):
            return self.config.cluster.name
        return "?"

    def announce_inspection(self) -> None:
        """Report that the hosts are being inspected, which takes a moment."""
        title = f"Inspect {', '.join(self.names)}"
        cluster = self._introduce_cluster()
        self.ui.step(f"{title} of {cluster}" if cluster else title)

    def _introduce_cluster(self) -> str:
        """Return the cluster's description for the first heading, and afterward ''.

        A run that changes something names its cluster, because the operator may have
        several, and config.yaml may be in a different directory.
        """
        operation = self.operation
        if not operation or operation.has_named_cluster or not self._is_cluster_named:
            return ""
        operation.has_named_cluster = True
        cluster = f"cluster {self.config.cluster.name}"
        file = self.config.display_path(self.path.name)
        return cluster if file == "config.yaml" else f"{cluster} ({file})"

    def announce(self, *effects: Effect) -> None:
        """Warn the operator, once per effect, about the impact on clients.

        Call this before clients are affected, even in a dry run. Raise ``Refused`` if
        an application would be harmed.
        """
        # A task that has not named the members that stop affects all of them.
        stops = ClientImpact.RESTARTS in effects or ClientImpact.OUTAGE in effects
        if stops and not self.dependents.announced:
            self.announce_stop([*self.dependents.states])
        if self.listener and effects:
            self.listener.announce(self, {*effects})

    def announce_stop(self, names: Iterable[str]) -> None:
        """Name the services that stop together with the members ``names``."""
        for line in reason_lines(self.dependents.warnings(names)):
            self.ui.warn(line)

    def note_dependents(self, names: Iterable[str], *, reboots: bool = False) -> None:
        """Note the services that are running on members that are about to go down."""
        if names := list(names):
            self.dependents.note(self.fleet, names, reboots=reboots)

    def resume_dependents(self, *, is_final: bool = False) -> None:
        """Start the services that went down with etcd, wherever it is ready again.

        Only a run that holds the lock does so, and a failure is merely a warning. The
        final call, which follows every task, also reports the services that stay down.
        It does nothing unless the task has stopped or started a member.
        """
        names = [name for name in self.dependents.to_resume if name in self.names]
        is_unrelated = is_final and not self.dependents.touched
        if not names or not self.operation or is_unrelated:
            return
        with tolerate(OpsError):
            # The task may have changed the members since it connected.
            fleet = self.with_config(self.config).fleet
            for line in reason_lines(self.dependents.start(fleet, names)):
                self.ui.line(line)
            if is_final:
                for reason in self.dependents.find_stopped(fleet, names):
                    self.warn_and_continue(reason.message, reason)
                self.dependents.touched.clear()

    def warn_and_continue(self, warning: str, to_do: Reason) -> None:
        """Warn once about a nonfatal failure, and add ``to_do`` to the final list."""
        if to_do not in self.left_to_do:
            self.ui.warn(warning)
            self.left_to_do.append(to_do)

    def show_left_to_do(self) -> None:
        if self.left_to_do:
            self.ui.step("Left to do")
        for reason in self.left_to_do:
            self.ui.line(": ".join(filter(None, (reason.message, reason.hint))))

    def explain_interrupt(self, error: BaseException) -> OpsError:
        """Return an error that shows where Ctrl-C stopped the run and how to resume."""
        if self.operation is None:
            return OpsError("interrupted", hint="run the same command again")
        message, hint = self.interrupts.explain(error, self.command)
        return OpsError(message, hint=hint)

    def record_plan(
        self, lines: Iterable[str], document: Mapping[str, object] = {}
    ) -> None:
        """Print the plan in a dry run, and otherwise write it to the run record.

        Call this before changing anything. ``document`` holds additional fields for the
        output of a dry run with ``--json``.
        """
        lines = list(lines)
        if self.dry_run:
            self.emit({**document, "plan": lines}, "\n".join(lines) or "nothing to do")
        elif self.operation:
            self.operation.record_plan(lines)

    def emit(self, value: Any, show: str | Callable[[], None]) -> None:
        """Print the task's result, as ``value`` with ``--json`` and otherwise as text.

        ``show`` is either the text or a function that prints it.
        """
        if self.json:
            self.ui.json(value)
        elif isinstance(show, str):
            self.ui.result(show)
        else:
            show()

    def explain_unreachable(self, error: OpsError) -> OpsError:
        """Point to config.yaml in the hint if ``error`` is about unreachable hosts."""
        unreachable = [
            failure for failure in error.reasons if isinstance(failure, Unreachable)
        ]
        if not unreachable or error.hint:
            return error
        hint = f"the addresses are in {self.path}"
        is_lab = self.path == paths.LAB / "config.yaml"
        if is_lab and len(unreachable) == len(self.config.members):
            hint += ", and the lab seems to be down: `inv lab.up`"
        explained = HostsFailed(error.reasons, hint=hint)
        explained.procedures = error.procedures
        return explained

    def derive(self, **changes: Any) -> Run:
        """Return a derived run with different options, output or keystore.

        It uses this run's fleet if there is one, and otherwise connects by itself.
        """
        assert changes.keys() <= set(dir(self))
        other = copy(self)
        vars(other).pop("excluded", None)  # cached from ``without``
        vars(other).update(changes)
        return other

    def only(self, names: Sequence[str]) -> Run:
        """Return a derived run whose cluster has only the members ``names``."""
        return self.with_members(
            [member for member in self.config.members if member.name in names]
        )

    def with_members(self, members: Sequence[Member]) -> Run:
        """Return a derived run for ``members``, which need not be in config.yaml."""
        return self.with_config(self.config.with_members(members))

    def without_password(self) -> Run:
        """Return a run that logs in to etcd by certificate instead, if possible.

        After a restore, users have the passwords from the time of the backup. With TLS,
        each host has a certificate for root, which needs no password.
        """
        if not (self.config.cluster.tls and self.config.auth.user):
            return self
        other = self.with_config(self.config)
        other.credentials = Credentials()
        return other

    def with_config(self, config: Config) -> Run:
        """Return a derived run with a different configuration.

        It reuses this run's connections to the hosts that both have in common.
        """
        other = replace(self, _fleet=None, _base=self)
        other.config = config
        other.credentials = self.credentials
        return other

    def best_effort(self) -> Run:
        """Return a run for optional queries, which never prompts and waits briefly.

        A run that needs the hosts anyway returns itself, to avoid a second login.
        """
        if self._fleet or self.operation:
            return self
        ssh = self.config.ssh.with_brief_wait(BRIEF_CONNECT_TIMEOUT)
        other = replace(self, asks_for_passwords=False, _base=None)
        other.config = self.config.model_copy(update={"ssh": ssh})
        other._cluster_check = self._cluster_check
        if not os.environ.get(credentials.PASSWORD_ENV_VAR):
            other.credentials = Credentials()
        return other

    @contextmanager
    def looking_up(self) -> Iterator[Run]:
        """Yield a run that queries all hosts in order to interpret an argument.

        It takes no lock, waits only briefly, and leaves the cluster check to this run,
        which reuses the passwords that were entered meanwhile.
        """
        other = replace(self, without=None, operation=None, _fleet=None, _base=None)
        ssh = self.config.ssh.with_brief_wait(BRIEF_CONNECT_TIMEOUT)
        other.config = self.config.model_copy(update={"ssh": ssh})
        other.credentials = self.credentials
        other.dependents = Dependents()
        other._cluster_check = None
        yield other
        self._previous_passwords.update(self.entered_passwords)

    def fresh(self, config: Config) -> Run:
        """Return a run that behaves as if the program had restarted with ``config``.

        It reads the SSH keys, the known hosts and the hosts' clocks again. It shares
        the open stores, so closing it also disconnects this run from them.
        """
        other = replace(
            self,
            _previous_passwords=dict(self.entered_passwords),
            left_to_do=[],
            _clock=Clock(),
            _fleet=None,
            _fleets=[],
            _loaded=None,
        )
        other.config = config
        return other

    def reconnect(self) -> None:
        """Allow new connections after Ctrl-C has closed the fleet."""
        if self._fleet is None or not self._fleet.closed:
            return
        self._fleet = None
        if self._base:
            self._base.reconnect()

    def close(self) -> None:
        for fleet in self._fleets:
            fleet.close()
        self.close_stores()

    def close_stores(self) -> None:
        """Disconnect from the stores. Their next user logs in again."""
        while self.stores:
            _, store = self.stores.popitem()
            store.close()


def password_prompt() -> Callable[[str], str] | None:
    """Return a function that prompts for a password, or None without a terminal."""
    if not sys.stdin.isatty():
        return None

    def ask(prompt: str) -> str:
        try:
            with spinner.paused():
                return getpass(prompt)
        except EOFError:  # Ctrl-D
            return ""

    return ask
