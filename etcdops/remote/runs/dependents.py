"""Keep track of the services that systemd stops together with etcd.

A *dependent* has ``Requires=etcd.service`` or a similar setting. The host scripts
record the running ones before they stop etcd, and start them once etcd is ready again
(see dependents.sh). This module names them beforehand, and checks them after the task.

A host reports each one as "running", "stopped", "idle" if it is not expected to run, or
"waiting" if a task has stopped it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from etcdops import host_scripts
from etcdops.errors import Reason
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Fleet, Host

RESUME = host_scripts.DEPENDENTS.then(
    'find_member; member_runs || exit 0; start_dependents "$@"; report_dependents "$@"'
)
RESUME_TIMEOUT = 90  # seconds; dependents.sh waits for up to 30
WANTS_HINT = (
    "to prevent that, use Wants=etcd.service instead of Requires=, BindsTo= or PartOf="
)


@dataclass
class Dependents:
    """The dependents that one run has seen.

    Attributes:
        states: The state of each unit before its member was stopped, by member name.
        affected: The members that this run stops or restarts.
    """

    states: dict[str, dict[str, str]] = field(default_factory=dict)
    affected: set[str] = field(default_factory=set)
    _boot_ids: dict[str, str] = field(default_factory=dict)

    def observe(self, facts: HostFacts) -> None:
        # replace-member also inspects the old host, under the same name.
        boot_id = self._boot_ids.setdefault(facts.name, facts.boot_id)
        if boot_id == facts.boot_id and facts.name not in self.affected:
            self.states[facts.name] = dict(facts.dependents)

    def _units(self, name: str, *states: str) -> list[str]:
        return [unit for unit, state in self.states[name].items() if state in states]

    def warnings(self, names: Iterable[str]) -> Iterator[Reason]:
        """Note that the members ``names`` will stop, and name their dependents once."""
        for name in sorted(names):
            if name in self.affected or name not in self.states:
                continue
            self.affected.add(name)
            if units := ", ".join(self._units(name, "running")):
                message = f"systemd stops {units} together with etcd"
                yield Reason(message, WANTS_HINT, name)

    @property
    def to_resume(self) -> list[str]:
        """The members whose dependents this run or an earlier one may have stopped."""
        return [
            name
            for name, units in self.states.items()
            if (units and name in self.affected) or self._units(name, "waiting")
        ]

    def resume(self, fleet: Fleet, names: list[str]) -> Iterator[Reason]:
        """Start the dependents wherever etcd runs, and yield those that are down."""

        def find_stopped(host: Host) -> list[str]:
            states = ["waiting"] + (["running"] if host.name in self.affected else [])
            expected = self._units(host.name, *states)
            report = Report(host.run(RESUME, *expected, timeout=RESUME_TIMEOUT).stdout)
            return [
                unit
                for unit, state in dict(report.of_kind("dependent")).items()
                if state == "stopped" or (unit in expected and state != "running")
            ]

        results = fleet.try_all(find_stopped, names)
        for name in results.errors:
            yield Reason(f"could not check {', '.join(self.states[name])} on {name}")
        for name, units in results.items():
            for unit in units:
                yield Reason(
                    f"{unit} depends on etcd, and is not running on {name}",
                    f"on that host: `systemctl start {shlex.quote(unit)}`",
                )
