"""One run of a task: its options, the configuration, the hosts and the output."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from getpass import getpass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from etcdops import paths
from etcdops.config.load import load_config
from etcdops.config.settings import Config, Member
from etcdops.errors import (
    HostsFailed,
    OpsError,
    Reason,
    Refused,
    Unreachable,
    UsageError,
)
from etcdops.formats.etcd import credentials
from etcdops.formats.etcd.credentials import Credentials
from etcdops.host_results import HostResults
from etcdops.output import Reporter, spinner
from etcdops.remote.hosts.facts import HostFacts, changes_since, read_facts
from etcdops.remote.runs import local_state
from etcdops.remote.runs.client_impact import Effect
from etcdops.remote.runs.interrupts import Interrupts
from etcdops.remote.runs.operation import Operation
from etcdops.remote.runs.sync_state import SyncState
from etcdops.remote.runs.upkeep_record import forget_followed_advice
from etcdops.remote.ssh import Clock, Fleet

if TYPE_CHECKING:
    from etcdops.pki.keystore import Keystore


class EffectListener(Protocol):
    def announce(self, run: Run, effects: set[Effect]) -> None:
        """Warn of these effects before they happen, or refuse them."""


@dataclass
class Run:
    """What a task works with.

    It connects to the hosts when it runs the first command on them.
    """

    path: Path  # of config.yaml
    ui: Reporter = field(default_factory=Reporter)
    dry_run: bool = False
    yes: bool = False
    json: bool = False
    trusts_wal: bool = False  # a replay goes on although a witness contradicts it
    takes_over: bool = False  # a restore replaces a stored cluster that may still run
    is_cluster_named: bool = True  # False while the name in ``config`` is a placeholder
    # the members to leave out, with commas between them; None: the task needs them all
    without: str | None = None
    words: tuple[str, ...] = ()  # of the command line, after `--`
    command: str = ""  # as the operator typed it, for hints
    task: str = ""  # its row in hosts/runtime_support.py
    # seconds that the canary's writes may wait; 0: there is no canary
    max_gap: float = 0.0
    # raises if the canary's writes have waited for longer
    check_canary: Callable[[], None] = lambda: None
    # what the last canary has measured, for --json
    canary_report: Mapping[str, object] | None = None
    # tells what a plan does to applications
    listener: EffectListener | None = None
    interrupts: Interrupts = field(default_factory=Interrupts)
    sync: SyncState = field(default_factory=SyncState)
    # the lock and the record, if this run changes something
    operation: Operation | None = None
    # the passwords that somebody has typed, by their prompts
    entered_passwords: dict[str, str] = field(default_factory=dict, repr=False)
    # for the operator, at the end; also of the runs that are made from this one
    left_to_do: list[Reason] = field(default_factory=list)
    _previous_passwords: dict[str, str] = field(default_factory=dict, repr=False)
    _clock: Clock = field(default_factory=Clock)
    _fleet: Fleet | None = None
    # also those of the runs that are made from this one
    _fleets: list[Fleet] = field(default_factory=list)
    _loaded: Config | None = None  # what was read from the file
    _base: Run | None = None  # the run whose connections this one uses

    @cached_property
    def config(self) -> Config:
        """The configuration; the file is read and checked on first use."""
        self._loaded = load_config(self.path)
        return self._loaded

    @property
    def has_config(self) -> bool:
        """Tasks that are given a file work without one."""
        return "config" in vars(self) or self.path.exists()

    def reload_config(self) -> None:
        """Call this when the run itself has changed the file: another change would be
        refused."""
        self.config = self._loaded = load_config(self.path)

    @property
    def fleet(self) -> Fleet:
        return self._fleet or self.connect()

    def connect(self) -> Fleet:
        """Make connections possible. If this run changes something, it takes the lock
        here, on all hosts that answer.

        ``fleet`` calls this when a task first needs a host. So no task can forget it,
        and none takes the lock before it has checked what the operator gave it.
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
        )
        self._fleets.append(fleet)
        if operation and not shared:
            # A run that reconnects after Ctrl-C has the lock already, and may have
            # changed the file itself.
            is_reconnecting = operation.lock.taken
            if not is_reconnecting and self.is_cluster_named:
                # which one: the file may be that of another folder
                file = config.display_path(self.path.name)
                self.ui.heading(f"Cluster {config.cluster.name}, described by {file}")
            operation.take_lock(fleet, self.names)
            local_state.delete_unfinished(config)
            self.sync.on_lock()
            if self._loaded is config and not is_reconnecting:
                self._refuse_changed_config(
                    "was changed while this run waited for the lock"
                )
        self._fleet = fleet
        return fleet

    def now(self) -> datetime:
        """The time by the clocks of the hosts; by that of the control machine until a
        host has answered.

        It dates certificates, and tells how old something is.
        """
        return self._clock.now()

    @cached_property
    def credentials(self) -> Credentials:
        """The etcd user; its password is asked for once."""
        return credentials.get_credentials(
            self.config.auth.user, self._password_prompt()
        )

    def _password_prompt(self) -> Callable[[str], str] | None:
        """After ``fresh``, each prompt first gets the answer that it got before."""
        ask = password_prompt()
        if ask is None:
            return None

        def answer(prompt: str) -> str:
            self.entered_passwords[prompt] = self._previous_passwords.pop(
                prompt, ""
            ) or ask(prompt)
            return self.entered_passwords[prompt]

        return answer

    @cached_property
    def keystore(self) -> Keystore:
        # also loads `cryptography`: a seventh of the time of a task without hosts
        from etcdops.pki.keystore import Keystore

        return Keystore(self.config.resolve(self.config.pki.dir), self.config.pki)

    @cached_property
    def excluded(self) -> list[str]:
        """The members that this run does not touch, because their hosts are away."""
        excluded = self.config.selected_names(self.without or "")
        if excluded and set(excluded) == set(self.config.names):
            raise UsageError("--without names every member, so nothing is left to do")
        return excluded

    @property
    def names(self) -> list[str]:
        """The members that this run works with."""
        return [name for name in self.config.names if name not in self.excluded]

    @property
    def timeout(self) -> int:
        """Seconds to wait until etcd has started, or the cluster is healthy."""
        return int(self.config.cluster.start_timeout or self.config.ssh.command_timeout)

    @property
    def cache(self) -> Path:
        """The folder that keeps downloads between runs."""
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
        """Ask the operator to type ``answer`` before something destructive, unless
        --yes was given; else ``Refused``.

        ``what`` is a sentence without its full stop; ``otherwise`` says how things are
        without the change. ``facts``: what the question is based on, if that is not
        read again afterwards. The answer counts only if it still holds. ``hint``: what
        to do without a terminal.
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
            "Go on? [yes/no]" if answer == "yes" else f"Type '{answer}' to go on:"
        )
        # Nothing may follow a marked command on its line.
        separator = "\n" if what.endswith("`") else ". "
        with self.interrupts.prompting():
            reply = self.ui.ask(f"{what}{separator}{question}") or ""
        accepted = {"y", "yes"} if answer == "yes" else {answer.lower()}
        if reply.strip().lower() not in accepted:
            raise Refused(f"not confirmed; {otherwise}", kind="not-confirmed")
        self._refuse_changed_config("was changed since you were asked")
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

    def set_canary(self, wanted: bool, max_gap: float) -> None:
        """Use a canary if it is ``wanted``; the run stops when its writes wait for more
        than ``max_gap`` seconds."""
        if max_gap <= 0:
            raise UsageError("--max-gap must be a number of seconds above 0")
        self.max_gap = max_gap if wanted else 0.0

    @contextmanager
    def locked_operation(
        self, task: str, *, break_lock: bool = False
    ) -> Iterator[None]:
        """Keep a record of the block, and take the lock when the hosts are first
        needed.

        ``break_lock``: take it from a run that has it.
        """
        self.operation = Operation(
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
            with self.interrupts:
                yield
            if self._loaded:
                with suppress(OpsError):  # not everybody may write beside config.yaml
                    forget_followed_advice(self._loaded, task)
        except BaseException as caught:
            error = caught
            raise
        finally:
            self.operation.close(error)
            self.close()

    @property
    def cluster_name(self) -> str:
        """Its name, '?' if config.yaml cannot be read."""
        with suppress(OpsError):
            return self.config.cluster.name
        return "?"

    def announce_inspection(self) -> None:
        """Say that every host is looked at now, which takes a moment."""
        self.ui.step(f"Look at {', '.join(self.names)}")

    def announce(self, *effects: Effect) -> None:
        """Call this before clients are affected, also in a dry run. The operator is
        warned once of each effect; ``Refused`` if an application would take harm."""
        if self.listener and effects:
            self.listener.announce(self, {*effects})

    def warn_and_continue(self, warning: str, to_do: Reason) -> None:
        """Something has failed that the task can do without. Warn of it once, and list
        it at the end."""
        if to_do not in self.left_to_do:
            self.ui.warn(warning)
            self.left_to_do.append(to_do)

    def show_left_to_do(self) -> None:
        if self.left_to_do:
            self.ui.step("Left to do")
        for reason in self.left_to_do:
            self.ui.line(": ".join(filter(None, (reason.message, reason.hint))))

    def explain_interrupt(self, error: BaseException) -> OpsError:
        """Say how far the run had come when Ctrl-C stopped it, and which command
        continues."""
        if self.operation is None:
            return OpsError("interrupted", hint="run the same command again")
        message, hint = self.interrupts.explain(error, self.command)
        return OpsError(message, hint=hint)

    def record_plan(
        self, lines: Iterable[str], document: Mapping[str, object] = {}
    ) -> None:
        """Print the plan in a dry run, with --json beside ``document``; otherwise write
        it to the run's record, before anything is changed."""
        lines = list(lines)
        if self.dry_run:
            self.emit({**document, "plan": lines}, "\n".join(lines) or "nothing to do")
        elif self.operation:
            self.operation.record_plan(lines)

    def emit(self, value: Any, show: str | Callable[[], None]) -> None:
        """Print the result: ``value`` with --json, else the text ``show``, or what that
        function shows."""
        if self.json:
            self.ui.json(value)
        elif isinstance(show, str):
            self.ui.result(show)
        else:
            show()

    def explain_unreachable(self, error: OpsError) -> OpsError:
        """Add a hint to ``error`` if hosts do not answer: which file has their
        addresses."""
        unreachable = [
            failure for failure in error.reasons if isinstance(failure, Unreachable)
        ]
        if not unreachable or error.hint:
            return error
        hint = f"the addresses are in {self.path}"
        is_lab = self.path == paths.LAB / "config.yaml"
        if is_lab and len(unreachable) == len(self.config.members):
            hint += ", and the lab seems to be down: `inv lab.up`"
        return HostsFailed(error.reasons, hint=hint)

    def only(self, names: Sequence[str]) -> Run:
        """The same run for a cluster that has only these members."""
        return self.with_members(
            [member for member in self.config.members if member.name in names]
        )

    def with_members(self, members: Sequence[Member]) -> Run:
        """The same run for a cluster of ``members``, which need not be in
        config.yaml."""
        return self.with_config(self.config.with_members(members))

    def without_password(self) -> Run:
        """The same run for a cluster that was just restored, whose users have the
        passwords of that time.

        With TLS, each host has a certificate for root, which needs none.
        """
        if not (self.config.cluster.tls and self.config.auth.user):
            return self
        other = self.with_config(self.config)
        other.credentials = Credentials()
        return other

    def with_config(self, config: Config) -> Run:
        """The same run with another configuration.

        It uses the connections of this run to the hosts that both have.
        """
        other = replace(self, _fleet=None, _base=self)
        other.config = config
        other.credentials = self.credentials
        return other

    def fresh(self, config: Config) -> Run:
        """The same run as after a new start with ``config``: it reads the SSH keys, the
        known hosts and the clocks again."""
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
        """Allow new connections after Ctrl-C, which has closed all of them for good."""
        if self._fleet is None or not self._fleet.closed:
            return
        self._fleet = None
        if self._base:
            self._base.reconnect()

    def close(self) -> None:
        for fleet in self._fleets:
            fleet.close()


def password_prompt() -> Callable[[str], str] | None:
    """A function that asks for a password on the terminal; None if there is no
    terminal."""
    if not sys.stdin.isatty():
        return None

    def ask(prompt: str) -> str:
        try:
            with spinner.paused():
                return getpass(prompt)
        except EOFError:  # Ctrl-D
            return ""

    return ask
