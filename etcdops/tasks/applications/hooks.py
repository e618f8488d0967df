"""Asks the known applications before each plan that affects clients, and when the task
has ended. cli/task.py gives every run a ``Watch``."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from etcdops.errors import Reason, Refused
from etcdops.remote.hosts import connected_clients, preflight
from etcdops.remote.runs.client_impact import Effect, KeyEdit, NewLogin, OnClients
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.base import KnownApplication, Recovered
from etcdops.tasks.applications.kubernetes import Kubernetes
from etcdops.tasks.applications.patroni.patroni import Patroni

KNOWN: Sequence[type[KnownApplication]] = (Patroni, Kubernetes)
SHUTS_OUT: dict[Effect, str] = {
    OnClients.CLOSED_PORT: "that does not know the new client_port yet",
    OnClients.CLOSED_HTTP: "that uses http",
    OnClients.CLOSED_HTTPS: "that uses https",
    OnClients.NEW_CA: "that does not get the new CA and a new certificate in time",
}


@dataclass
class Watch:
    """``applications``: as they were before the change; None while that is unknown."""

    applications: list[KnownApplication] | None = None
    announced: set[Effect] = field(default_factory=set)

    def announce(self, run: Run, effects: set[Effect]) -> None:
        """Say once what these effects do, or refuse them."""
        new = sorted(effects - self.announced, key=str)
        if not new:
            return
        # Nothing can be said of it yet, and a cluster that is down would take long.
        if self.applications is None and new != [OnClients.START]:
            self.applications = _in_cluster(run)
        self.announced |= effects
        harms = {effect: list(self._harm(run, effect)) for effect in new}
        every = [harm for of_effect in harms.values() for harm in of_effect]
        preflight.refuse(harm for harm in every if isinstance(harm, Refused))
        for warning in dict.fromkeys(map(str, every)):
            run.ui.warn(warning)
        if sys.stdin.isatty():
            _ask(run, {effect for effect in new if harms[effect]})

    def _harm(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        if who := SHUTS_OUT.get(effect):
            connected = connected_clients.describe(run.fleet)
            yield Reason(f"this shuts out every client {who}; {connected}")
        for application in self.applications or ():
            yield from application.harm(run, effect)

    def report(self, run: Run) -> None:
        """Wait until the applications work again, and say whether they do."""
        if run.dry_run or OnClients.OUTAGE in self.announced:
            return
        if not any(map(_interrupts, self.announced)):
            return
        applications = self.applications
        if applications is None:
            applications = _in_cluster(run)
        for application in applications or ():
            run.left_to_do += show(run, application.wait(run))


def _ask(run: Run, harmful: set[Effect]) -> None:
    """For the tasks that have no question of their own."""
    if harmful & {OnClients.RESTARTS, OnClients.CLOSED_PORT}:
        run.confirm("The members restart now", otherwise="no member was restarted")
    if any(isinstance(one, KeyEdit) and not one.is_prefix for one in harmful):
        run.confirm("This changes a key of that application")


def _interrupts(effect: Effect) -> bool:
    """Whether there is something to wait for. After the others, the operator has yet to
    pass on a password, or no client was interrupted."""
    if isinstance(effect, OnClients):
        return effect is not OnClients.COMPACTION
    return effect == NewLogin()


def _in_cluster(run: Run) -> list[KnownApplication] | None:
    reading = state_keys.in_cluster(run)
    if reading is None:
        return None
    return [application for kind in KNOWN if (application := kind.find(reading.keys))]


def show(run: Run, outcomes: Iterable[Recovered]) -> list[Reason]:
    """Returns what is left to do."""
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
