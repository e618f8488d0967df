"""A model of a cluster, on which the printed steps of a repair plan are performed.

It knows what Raft needs and what each task accepts, and shares no decision with the
planner. A step that would fail, hang or do harm on real hosts fails an assertion.
Whether recover accepts a state is decided by the task's own code.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import cache
from types import SimpleNamespace

from etcdops.errors import Reason, Unreachable
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.why_down import ServiceFacts
from etcdops.host_results import HostResults
from etcdops.tasks.monitoring.expiry import RENEW_HINT
from etcdops.tasks.repair.cluster_state import RENEWABLE, ClusterState
from etcdops.tasks.repair.steps import RepairStep
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.recover import quorum_not_lost
from etcdops.tasks.status.other_causes import with_causes
from tests.support.builders import cluster_state

STATES = (
    *("healthy", "stopped", "unreachable", "frozen"),
    *("cut off", "empty", "damaged", "full"),
)
OLD_RELEASE = "3.5.16"  # adds a member only while all voters are up
RUNNING = ServiceFacts(runs=True, active="active")
TIMEOUT = "context deadline exceeded"
VIEWS = {
    "stopped": cluster_state.silent(),
    "frozen": cluster_state.hanging(),
    "empty": cluster_state.silent(lost_data=True),
    "damaged": cluster_state.silent(result="exit-code", failure="invalid database"),
    "full": cluster_state.silent(free_bytes=0),
    "unreachable": Unreachable("no answer"),
}
config, member, status = map(
    cache, (cluster_state.config, cluster_state.member, cluster_state.status)
)
host = cache(cluster_state.cut_short)


def names_in(text: str) -> list[str]:
    return re.findall(r"etcd0\d", text)


def assert_lists_its_hosts(step: RepairStep) -> None:
    """A script runs the command on the hosts, so a task must not have any."""
    if step.command.startswith("inv "):
        assert not step.hosts, step
    else:
        assert {*names_in(str(step))} <= {*step.hosts}, step
        assert len({*step.hosts}) == len(step.hosts), step


@dataclass
class Model:
    """A cluster. Besides ``STATES``, a member can be "unmounted" or "gone"."""

    members: dict[str, str]
    learner: str = ""
    has_no_space: bool = False
    expired: set[str] = field(default_factory=set)
    version: str = cluster_state.VERSION
    outside: set[str] = field(default_factory=set)  # only in config.yaml
    rebuilt_by: str = ""

    @classmethod
    def of(cls, *states: str, **known) -> Model:
        return cls({f"etcd0{n}": state for n, state in enumerate(states, 1)}, **known)

    def those(self, *states: str) -> set[str]:
        return {name for name, state in self.members.items() if state in states}

    @property
    def voters(self) -> set[str]:
        return {*self.members} - {self.learner}

    def is_majority(self, names: set[str]) -> bool:
        return 2 * len(names & self.voters) > len(self.voters)

    @property
    def serving(self) -> set[str]:
        connected = self.those("healthy") - self.expired
        return connected if self.is_majority(connected) else set()

    @property
    def can_keep_every_write(self) -> bool:
        return self.is_majority(self.voters - self.those("empty", "damaged", "gone"))

    @property
    def is_healthy(self) -> bool:
        is_unfinished = self.learner or self.outside or self.has_no_space
        return self.serving == {*self.members} and not is_unfinished

    def observe(self) -> ClusterState:
        """Return what status would collect."""
        reachable = sorted({*self.members} - self.those("unreachable"))
        cut = self.those("cut off")
        closed = []
        for name in reachable:
            peers = [peer for peer in reachable if peer != name and cut & {name, peer}]
            if peers:
                reason = Reason("blocked", host=name)
                closed.append(
                    ClosedPort((name, 2380), reason, True, peers, True, False)
                )
        settings = config(self.version, (*self.members,))
        views = HostResults({name: self._view(name) for name in self.members})
        return ClusterState(
            settings,
            with_causes(settings, views, {}, closed),
            closed_ports=closed,
            expired=[
                Reason("expired", RENEW_HINT, name, kind=RENEWABLE)
                for name in self.expired
            ],
        )

    def refusals_of_recover(self) -> list[str]:
        """Return the kinds of refusal with which the real task would respond."""
        facts = {}
        for name, state in self.members.items():
            if state in {"gone", "unreachable"}:
                facts[name] = VIEWS["unreachable"]
            else:
                data = "" if state == "empty" else "wal"
                facts[name] = replace(host(name), view=self._view(name), data=data)
        run = SimpleNamespace(config=config(self.version, (*self.members,)))
        refusals = quorum_not_lost(run, OldCluster(HostResults(facts)))
        return [refusal.kind for refusal in refusals]

    def _view(self, name: str):
        if self.members[name] in VIEWS:
            return VIEWS[self.members[name]]
        errors = ("alarm NOSPACE",) * self.has_no_space
        is_learner = name == self.learner
        own = status(name, version=self.version, errors=errors, learner=is_learner)
        if is_learner or name not in self.serving:
            return View(False, status=own, error=TIMEOUT, service=RUNNING)
        listed = tuple(member(n, learner=n == self.learner) for n in self.members)
        error = "Active Alarm(s): NOSPACE" * self.has_no_space
        return View(not error, status=own, members=listed, error=error)

    def perform(self, step: str) -> None:
        names = names_in(step)
        if step.startswith("later, "):
            assert self.is_healthy
        elif command := re.search(r"`inv (\S+)(.*)`", step):
            getattr(self, command[1].replace("-", "_"))(command[2])
        elif "back online" in step:
            self._change(names, "unreachable", "healthy")
        elif "new hosts" in step:
            self._change(names, "gone", "empty")
        elif "free some space" in step:
            self._change(names, "full", "stopped")
        elif "mount the data disk" in step:
            self._change(names, "unmounted", "stopped")
        elif "systemctl stop" in step:
            self._change(names, "frozen", "stopped")
        else:
            assert step.startswith("reconnect "), step
            self._change(self.those("cut off") & {*names}, "cut off", "healthy")

    def _change(self, names: Iterable[str], before: str, after: str) -> None:
        for name in names:
            assert self.members[name] == before, name
            self.members[name] = after

    def start(self, arguments: str) -> None:
        names = {*(names_in(arguments) or self.members)}
        assert names & self.those("stopped", "frozen"), "there is nothing to start"
        if self.serving:
            self._change(names & self.those("frozen"), "frozen", "healthy")
        self._change(names & self.those("stopped"), "stopped", "healthy")
        assert names <= self.serving
        assert arguments or self.is_healthy

    def distribute(self, arguments: str) -> None:
        names = {*self.members} - {*names_in(arguments)}
        assert not names & self.those("unreachable", "gone", "empty", "unmounted")
        self.expired -= names

    def remove_member(self, arguments: str) -> None:
        (name,) = names_in(arguments)
        assert self.serving
        if name in self.outside:
            self.outside.remove(name)
            return
        state = self.members.pop(name)
        assert state in {"empty", "damaged", "gone"} or name == self.learner
        self.learner = self.learner.replace(name, "")
        assert self.serving

    def replace_member(self, arguments: str) -> None:
        (name,) = names_in(arguments)
        assert ("ADDRESS" in arguments) == (self.members[name] == "gone")
        self.remove_member(arguments)
        assert not self.learner
        assert self.version != OLD_RELEASE or self.voters <= self.serving
        self._join(name)

    def add_member(self, arguments: str) -> None:
        (name,) = names_in(arguments)
        assert name == self.learner or "--address" in arguments
        assert self.learner in {"", name}
        assert self.voters <= self.serving
        self.learner = ""
        self._join(name)

    def _join(self, name: str) -> None:
        self.members[name] = "healthy"
        self.expired.discard(name)

    def space(self, _: str) -> None:
        assert self.has_no_space
        self.has_no_space = False
        assert self.is_healthy

    def recover(self, _: str) -> None:
        assert {*self.members} - self.those("empty", "gone"), "there is no data"
        assert not self.refusals_of_recover()
        self.outside = self.those("gone")
        self._rebuild("recover")

    def restore(self, _: str) -> None:
        assert self.those("empty") == {*self.members}, "a member has newer data"
        self.has_no_space = False
        self._rebuild("restore")

    def _rebuild(self, task: str) -> None:
        assert not self.can_keep_every_write
        assert not self.those("unreachable", "full", "unmounted")
        staying = {*self.members} - self.outside
        assert len(staying) == 1 or not self.those("cut off")
        self.members = dict.fromkeys(staying, "healthy")
        self.learner, self.expired, self.rebuilt_by = "", set(), task
