"""Consult the known applications before a plan affects clients, and after the task.

cli/task.py creates an ``ApplicationHooks`` when a run first announces a relevant
effect.
"""

import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from etcdops.errors import Reason, Refused
from etcdops.remote.hosts import connected_clients, preflight
from etcdops.remote.runs.client_impact import ClientImpact, Effect, KeyEdit, NewLogin
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.base import KnownApplication, RecoveryStatus
from etcdops.tasks.applications.kubernetes import Kubernetes
from etcdops.tasks.applications.patroni.patroni import Patroni
from etcdops.tasks.clients.application import read_all

KNOWN_APPLICATIONS: Sequence[type[KnownApplication]] = (Patroni, Kubernetes)
LOCKED_OUT_CLIENTS: dict[Effect, str] = {
    ClientImpact.CLOSED_PORT: "that does not know the new client_port yet",
    ClientImpact.CLOSED_HTTP: "that uses http",
    ClientImpact.CLOSED_HTTPS: "that uses https",
    ClientImpact.NEW_CA: "that does not get the new CA and a new certificate in time",
}


@dataclass
class ApplicationHooks:
    """The application checks of one run.

    Attributes:
        applications: Their state before the change, or None if it is not yet known.
        announced: The effects that have already been assessed.
    """

    applications: list[KnownApplication] | None = None
    announced: set[Effect] = field(default_factory=set)

    def announce(self, run: Run, effects: set[Effect]) -> None:
        """Warn about or refuse each of ``effects`` that has not been announced yet."""
        new = sorted(effects - self.announced, key=str)
        if not new:
            return
        # Skip detection for a plain start: there is nothing to warn about, and querying
        # a stopped cluster would be slow.
        if self.applications is None and new != [ClientImpact.START]:
            self.applications = _detect_applications(run)
        self.announced |= effects
        impacts = {effect: list(self._assess_impact(run, effect)) for effect in new}
        all_impacts = [
            impact for effect_impacts in impacts.values() for impact in effect_impacts
        ]
        preflight.refuse(
            impact for impact in all_impacts if isinstance(impact, Refused)
        )
        for warning in dict.fromkeys(map(str, all_impacts)):
            run.ui.warn(warning)
        if sys.stdin.isatty():
            _confirm_harmful_effects(run, {effect for effect in new if impacts[effect]})

    def _assess_impact(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        if who := LOCKED_OUT_CLIENTS.get(effect):
            connected = connected_clients.describe(run.fleet)
            yield Reason(f"this locks out every client {who}; {connected}")
        for application in self.applications or ():
            yield from application.assess_impact(run, effect)

    def report(self, run: Run) -> None:
        """Wait for the applications to recover, and report whether they have."""
        if run.dry_run or ClientImpact.OUTAGE in self.announced:
            return
        if not any(map(_interrupts_clients, self.announced)):
            return
        applications = self.applications
        if applications is None:
            applications = _detect_applications(run)
        for application in applications or ():
            run.left_to_do += report_recovery(run, application.wait(run))


def _confirm_harmful_effects(run: Run, harmful: set[Effect]) -> None:
    """Ask for confirmation on behalf of tasks that have no prompt of their own."""
    if harmful & {ClientImpact.RESTARTS, ClientImpact.CLOSED_PORT}:
        run.confirm("The members will now restart", otherwise="no member was restarted")
    if any(isinstance(effect, KeyEdit) and not effect.is_prefix for effect in harmful):
        run.confirm("This changes a key of that application")


def _interrupts_clients(effect: Effect) -> bool:
    """Return whether to wait for the applications to recover from ``effect``.

    The other effects either interrupt no client, or last until the operator acts, for
    example by passing on a new password.
    """
    if isinstance(effect, ClientImpact):
        return effect is not ClientImpact.COMPACTION
    return effect == NewLogin()


def _detect_applications(run: Run) -> list[KnownApplication] | None:
    reading = state_keys.read_from_cluster(run)
    if reading is None:
        return None
    return [
        application
        for application_type in KNOWN_APPLICATIONS
        if (application := application_type.find(reading.keys))
    ]


def gateway_clients(run: Run) -> list[str]:
    """Return the JSON gateway's clients, judging by the keys or else by pki.dir."""
    if any(isinstance(known, Patroni) for known in _detect_applications(run) or ()):
        return ["Patroni"]
    return [added.name for added in read_all(run.keystore) if added.kind.uses_gateway]


def report_recovery(run: Run, outcomes: Iterable[RecoveryStatus]) -> list[Reason]:
    """Print each status, and return the steps that remain for the operator."""
    to_do: list[Reason] = []
    for outcome in outcomes:
        if not outcome.works:
            run.ui.warn(outcome.words)
        elif run.json:
            run.ui.line(outcome.words)
        else:
            run.ui.result(outcome.words)
        to_do += outcome.to_do
    return to_do
