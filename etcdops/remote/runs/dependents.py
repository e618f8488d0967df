"""Bring back the services that go down together with etcd.

A *dependent* has ``Requires=etcd.service`` or a similar setting. One rule applies to
every task. Just before a member is stopped, restarted, removed or rebooted, the task
notes which dependents are running. Once that member serves again, the task starts those
that are no longer running, once, however they ended. Any other dependent that is down
is only listed, because the operator may have stopped it on purpose.

The note ends with the task. For `stop` and for killed runs, the hosts keep a record of
the units that systemd has stopped with etcd (see dependents.sh).

A host reports each dependent with one of these states:

    running, stopped
    idle             It is not expected to run.
    finished         It is a job that has succeeded since etcd became ready.
    waiting          It is in the record, and may be started.
    recorded         It is in the record, but the operator may have stopped it since.
    stopped-starter  It is down, and would start etcd by itself, as with ``Wants=`` and
                     ``Restart=``. `stop` tells the operator to stop such a unit.
"""

import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Literal

from etcdops import host_scripts
from etcdops.errors import Reason
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Fleet, Host

NOTE = host_scripts.DEPENDENTS.then("find_member; report_running_dependents")
START = host_scripts.DEPENDENTS.then('find_member; start_dependents "$@"')
START_TIMEOUT = 90  # seconds; dependents.sh waits for up to 30
CHECK = host_scripts.DEPENDENTS.then('find_member; check_dependents "$@"')
IN_RECORD = ("waiting", "recorded")
WANTS_HINT = (
    "to prevent that, use Wants=etcd.service instead of Requires=, BindsTo= or PartOf="
)
BINDS_TO_HINT = "a restore stops a service only if it has BindsTo=etcd.service"


@dataclass
class Dependents:
    """The dependents that one run has seen.

    Attributes:
        scope: Which units of the hosts' record the run may start: those that any task
            has stopped, or those that a restore has stopped. With "none", it starts
            nothing, not even what it has noted. After a restore, applications such as
            Patroni may have to start in a particular order.
        states: The state of each unit before its member was touched, by member name.
        announced: The members whose dependents have been named in a warning.
        touched: The members that this run has stopped or started.
    """

    scope: Literal["any", "restore", "none"] = "any"
    states: dict[str, dict[str, str]] = field(default_factory=dict)
    announced: set[str] = field(default_factory=set)
    touched: set[str] = field(default_factory=set)
    _notes: dict[str, set[str]] = field(default_factory=dict)
    _boot_ids: dict[str, str] = field(default_factory=dict)

    def observe(self, facts: HostFacts) -> None:
        # replace-member also inspects the old host, under the same name.
        boot_id = self._boot_ids.setdefault(facts.name, facts.boot_id)
        if boot_id == facts.boot_id and facts.name not in self.touched:
            self.states[facts.name] = dict(facts.dependents)

    def _units(self, name: str, *states: str) -> list[str]:
        return [unit for unit, state in self.states[name].items() if state in states]

    def warnings(self, names: Iterable[str]) -> Iterator[Reason]:
        """Name the dependents of the members that will stop, once per member."""
        for name in sorted((self.states.keys() & names) - self.announced):
            self.announced.add(name)
            units = ", ".join(self._units(name, "running"))
            if units and self.scope == "any":
                message = f"systemd stops {units} together with etcd"
                yield Reason(message, WANTS_HINT, name)
            elif units:
                message = f"etcd will be unavailable to {units}"
                yield Reason(message, BINDS_TO_HINT, name)

    def note(self, fleet: Fleet, names: list[str], *, reboots: bool) -> None:
        """Note the running units of members that are about to go down.

        This adds to the note of a member that has not served since. A reboot ends a
        unit that is not enabled, with or without etcd, so such a unit is only listed.
        """
        self.touched.update(names)
        for name, units in fleet.try_all(_running_units, names).items():
            self.states.setdefault(name, {}).update(dict.fromkeys(units, "running"))
            self._notes.setdefault(name, set()).update(
                unit
                for unit, file_state in units.items()
                if self.scope != "none" and (file_state == "enabled" or not reboots)
            )

    def forget_running(self, fleet: Fleet, name: str) -> None:
        """Keep only the noted units that have ended, because a prompt will follow."""
        if note := self._notes.get(name):
            note.difference_update(*fleet.try_all(_running_units, [name]).values())

    @property
    def to_resume(self) -> list[str]:
        """The members whose dependents may be down because etcd was."""
        return [
            name
            for name, units in self.states.items()
            if (units and name in self.touched) or self._units(name, *IN_RECORD)
        ]

    def start(self, fleet: Fleet, names: list[str]) -> Iterator[Reason]:
        """Start the noted and recorded units wherever etcd is ready, and name them."""

        def start_units(host: Host) -> str:
            units = sorted(self._notes.get(host.name, ()))
            result = host.run(START, self.scope, *units, timeout=START_TIMEOUT)
            report = Report(result.stdout)
            if "ready" in report:
                self._notes.pop(host.name, None)
            return ", ".join(sorted(dict(report.of_kind("started"))))

        self.touched.update(names)
        for name, units in fleet.try_all(start_units, names).items():
            if units:
                yield Reason(f"started {units}, which had stopped with etcd", host=name)

    def find_stopped(self, fleet: Fleet, names: list[str]) -> Iterator[Reason]:
        """Yield the units that are down although etcd is running or was restarted."""
        should_run = ["running", "stopped", *IN_RECORD]
        if self.scope == "any":  # a restore has its own advice for the applications
            should_run.append("stopped-starter")

        def stopped_units(host: Host) -> dict[str, str]:
            expected = self._units(host.name, *should_run)
            report = Report(host.run(CHECK, *expected).stdout)
            return {
                unit: state
                for unit, state in dict(report.of_kind("dependent")).items()
                if state in ("stopped", *IN_RECORD)
                or (state == "idle" and unit in expected)
            }

        results = fleet.try_all(stopped_units, names)
        for name in results.errors:
            yield Reason(f"could not check {', '.join(self.states[name])} on {name}")
        for name, units in results.items():
            for unit, state in units.items():
                hint = f"on that host: `systemctl start {shlex.quote(unit)}`"
                if state in IN_RECORD and self.scope == "any":  # etcd is not ready
                    hint = "once etcd is ready: `inv start`"
                yield Reason(
                    f"{unit} depends on etcd, and is not running on {name}", hint
                )


def _running_units(host: Host) -> dict[str, str]:
    """Return the ``UnitFileState`` of each running dependent."""
    return dict(Report(host.run(NOTE).stdout).of_kind("running"))
