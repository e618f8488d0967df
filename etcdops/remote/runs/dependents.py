"""Keep track of the services that systemd stops together with etcd.

A *dependent* has ``Requires=etcd.service`` or a similar setting. The host scripts
record the running ones before they stop etcd (see dependents.sh). This module names
them beforehand, starts the recorded ones once, and reports any others that are down.
It never starts those, because the operator may have stopped them on purpose.

A host reports each one as "running", "stopped", "idle" if it is not expected to run, or
"waiting" if a task has stopped it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Literal

from etcdops import host_scripts
from etcdops.errors import Reason
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Fleet, Host

START = host_scripts.DEPENDENTS.then('find_member; start_dependents "$@"')
START_TIMEOUT = 90  # seconds; dependents.sh waits for up to 30
CHECK = host_scripts.DEPENDENTS.then(
    'find_member; member_runs || exit 0; report_dependents "$@"'
)
WANTS_HINT = (
    "to prevent that, use Wants=etcd.service instead of Requires=, BindsTo= or PartOf="
)
BINDS_TO_HINT = "a restore stops a service only if it has BindsTo=etcd.service"


@dataclass
class Dependents:
    """The dependents that one run has seen.

    Attributes:
        scope: Which recorded units the run may start: those that any task has stopped,
            those that a restore has stopped, or none. After a restore, applications
            such as Patroni may have to start in a particular order.
        states: The state of each unit before its member was stopped, by member name.
        stopped: The members that this run stops or restarts.
        started: The members that this run starts.
    """

    scope: Literal["any", "restore", "none"] = "any"
    states: dict[str, dict[str, str]] = field(default_factory=dict)
    stopped: set[str] = field(default_factory=set)
    started: set[str] = field(default_factory=set)
    _left_running: dict[str, set[str]] = field(default_factory=dict)
    _boot_ids: dict[str, str] = field(default_factory=dict)

    @property
    def affected(self) -> set[str]:
        return self.stopped | self.started

    def observe(self, facts: HostFacts) -> None:
        # replace-member also inspects the old host, under the same name.
        boot_id = self._boot_ids.setdefault(facts.name, facts.boot_id)
        if boot_id == facts.boot_id and facts.name not in self.affected:
            self.states[facts.name] = dict(facts.dependents)

    def leave_running(self, hosts: Iterable[HostFacts]) -> None:
        """Note the units that are running just before a restore stops only etcd.

        If one exits in the meantime, systemd cannot restart it, because the restore
        blocks etcd. The hosts do not record these units: a later run could not tell
        such an exit from a stop by the operator.
        """
        for facts in hosts if self.scope != "none" else ():
            self._left_running.setdefault(facts.name, set()).update(
                unit for unit, state in facts.dependents.items() if state == "running"
            )

    def _units(self, name: str, *states: str) -> list[str]:
        return [unit for unit, state in self.states[name].items() if state in states]

    def warnings(self, names: Iterable[str]) -> Iterator[Reason]:
        """Note that the members ``names`` will stop, and name their dependents once."""
        for name in sorted(names):
            if name in self.stopped or name not in self.states:
                continue
            self.stopped.add(name)
            units = ", ".join(self._units(name, "running"))
            if units and self.scope == "any":
                message = f"systemd stops {units} together with etcd"
                yield Reason(message, WANTS_HINT, name)
            elif units:
                message = f"etcd will be unavailable to {units}"
                yield Reason(message, BINDS_TO_HINT, name)

    @property
    def to_resume(self) -> list[str]:
        """The members whose dependents may be down because etcd was."""
        return [
            name
            for name, units in self.states.items()
            if (units and name in self.affected) or self._units(name, "waiting")
        ]

    def start(self, fleet: Fleet, names: list[str]) -> Iterator[Reason]:
        """Start the recorded units wherever etcd is ready, and name them."""

        def start_units(host: Host) -> str:
            units = sorted(self._left_running.pop(host.name, ()))
            result = host.run(START, self.scope, *units, timeout=START_TIMEOUT)
            return ", ".join(sorted(dict(Report(result.stdout).of_kind("started"))))

        self.started.update(names)
        for name, units in fleet.try_all(start_units, names).items():
            if units:
                yield Reason(f"started {units}, which had stopped with etcd", host=name)

    def find_stopped(self, fleet: Fleet, names: list[str]) -> Iterator[Reason]:
        """Yield the units that are down although etcd is running."""

        def stopped_units(host: Host) -> list[str]:
            expected = self._units(host.name, "running", "waiting")
            report = Report(host.run(CHECK, *expected).stdout)
            return [
                unit
                for unit, state in dict(report.of_kind("dependent")).items()
                if state == "stopped" or (unit in expected and state != "running")
            ]

        results = fleet.try_all(stopped_units, names)
        for name in results.errors:
            yield Reason(f"could not check {', '.join(self.states[name])} on {name}")
        for name, units in results.items():
            for unit in units:
                yield Reason(
                    f"{unit} depends on etcd, and is not running on {name}",
                    f"on that host: `systemctl start {shlex.quote(unit)}`",
                )
