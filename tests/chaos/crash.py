"""The crash matrix: kill ./inv at chosen boundaries and check the recovery.

A boundary is a point before, during or after a command on a host, or before a file is
renamed, linked or removed in the project directory. hook/sitecustomize.py logs the
boundaries and performs the kill.
"""

import contextlib
import dataclasses
import json
import random
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.chaos import leftovers
from tests.chaos.clients import Clients, Origin
from tests.chaos.states import (
    Portrait,
    State,
    commit,
    differences,
    members_of,
    portrait,
)
from tests.support.cluster import kept
from tests.support.cluster.members import FIVE, address, host_at, reread
from tests.support.hosts import Project
from tests.support.process import Process

HOOK = Path(__file__).parent / "hook"
LONGEST = 600.0  # timeout for one run, in seconds
TRIES = 3  # maximum attempts to hit one boundary
LONG = 0.15  # seconds; longer commands are also killed midway


@dataclass(frozen=True)
class Boundary:
    """A point at which a run is killed.

    Attributes:
        number: The position of the command in the whole run.
        nth: The position of the command among those of the same step.
        name: The host, or "here" for the control machine, followed by the step.
        delay: For the phase "within", the seconds from the start of the command.
    """

    number: int
    nth: int
    phase: str  # before | after | within
    name: str
    delay: float = 0.0

    @property
    def words(self) -> str:
        """The value for ETCDOPS_CRASH_AT."""
        delay = f" {self.delay:.3f}" if self.phase == "within" else ""
        return f"{self.phase} {self.nth}{delay} {self.what}"

    @property
    def what(self) -> str:
        """The step without its host, or the file operation on the control machine."""
        return self.name.partition(" ")[2]

    @property
    def kind(self) -> str:
        """The phase and step, by which equivalent boundaries are grouped."""
        return f"{self.phase} {self.what}"

    def __str__(self) -> str:
        return f"{self.phase} {self.number} ({self.name})"


def boundaries(log: str, chance: random.Random) -> list[Boundary]:
    """Return all boundaries in ``log``, with a random one inside each slow command."""
    rows = [line.split("\t") for line in log.splitlines()]
    took = {int(row[0]): float(row[2]) for row in rows if row[1] == "took"}
    places = []
    seen: Counter[str] = Counter()
    for number, where, what in [
        (int(row[0]), *row[1:]) for row in rows if row[1] != "took"
    ]:
        name = f"{where} {what}"
        seen[what] += 1
        nth = seen[what]
        places.append(Boundary(number, nth, "before", name))
        if where != "here":
            places.append(Boundary(number, nth, "after", name))
            if took.get(number, 0.0) > LONG:
                places.append(
                    Boundary(
                        number, nth, "within", name, chance.uniform(0.05, took[number])
                    )
                )
    return places


def sample(
    places: Sequence[Boundary], count: int, chance: random.Random
) -> list[Boundary]:
    """Choose ``count`` boundaries, and return them in run order.

    Every kind is chosen once before any is chosen twice, because most commands only
    read.
    """
    if len(places) <= count:
        return list(places)
    kinds: dict[str, list[Boundary]] = {}
    for place in chance.sample(list(places), len(places)):
        kinds.setdefault(place.kind, []).append(place)
    chosen: list[Boundary] = []
    while len(chosen) < count:
        turn = [group.pop() for group in kinds.values() if group]
        chance.shuffle(turn)
        chosen += turn[: count - len(chosen)]
    return sorted(chosen, key=lambda place: (place.number, place.phase))


def instead(at: Boundary, rest: Sequence[Boundary]) -> list[Boundary]:
    """Return the boundaries to try, in order, until a run is killed at one.

    These are ``at``, then others of its kind, then ``at`` again. Each attempt shortens
    the delay, because the command may have been timed while the machine was busier.
    """
    others = [place for place in rest if place.kind == at.kind]
    turns = [at, *others, *[at] * TRIES][:TRIES]
    return [
        dataclasses.replace(place, delay=place.delay / 10**n)
        for n, place in enumerate(turns)
    ]


def death(at: Boundary, log: str) -> Boundary | None:
    """Return ``at`` with the actual host if ``log`` shows a kill there, else None."""
    rows = [line.split("\t") for line in log.splitlines()]
    mine = [row for row in rows if row[1] != "took" and row[2] == at.what]
    if len(mine) < at.nth:
        return None
    number, where, _ = mine[at.nth - 1]
    if at.phase == "within" and any(row[:2] == [number, "took"] for row in rows):
        return None  # the command finished first
    return dataclasses.replace(at, name=f"{where} {at.what}")


@dataclass(frozen=True)
class Task:
    """A task for the crash matrix.

    Attributes:
        state: The name of the saved state that each run starts from.
        words: The arguments for ./inv.
        before: Applied to the state before each run, for example to change a setting.
        interrupts: Whether the task stops the cluster, so that a kill may leave it
            down.
        destroys: Whether the task removes the cluster. `restore latest` must then
            recover every acknowledged write.
        client_files: The directory in the project with the clients' TLS files.
    """

    state: str
    words: tuple[str, ...]
    before: Callable[[Project], object] = lambda project: None
    interrupts: bool = False
    destroys: bool = False
    client_files: str = "pki"


@dataclass
class Matrix:
    """The trials of one task: an undisturbed run, then one for each boundary."""

    name: str
    task: Task
    project: Project
    state: State
    say: Callable[[str], None]
    results: list[tuple[Boundary, str]] = field(default_factory=list)
    # The number of kills at each kind of boundary.
    hits: Counter[str] = field(default_factory=Counter)

    def run(self, count: int, chance: random.Random) -> None:
        """Try up to ``count`` boundaries, and store the outcomes in ``results``.

        Runs vary slightly, so one may miss its boundary. Others of the same kind are
        then tried.
        """
        self._prepare()
        before = portrait(self.project)
        log = self.project.directory.parent / "boundaries"
        log.unlink(missing_ok=True)
        with self._writing() as clients:
            clean = self._start(log).end(LONGEST).ok()
            logged = log.read_text()
            self._after_exit()
            self._bring_back()
        end = self._end(before, clients)
        # This also holds for every trial that ends in the same state.
        assert self.project.inv("deploy", "--json").ok().json()["changes"] == []
        places = [*filter(self._is_candidate, boundaries(logged, chance))]
        chosen = sample(places, count, chance)
        self.say(
            f"{self.name}: {clean.seconds:.1f} s undisturbed, {len(places)} boundaries,"
            f" {len(chosen)} of them tried"
        )
        rest = [place for place in places if place not in chosen]
        for place in chosen:
            for one in instead(place, rest):
                hits = self.hits[place.kind]
                if (
                    self._try(one, before, end).startswith("WRONG")
                    or self.hits[place.kind] > hits
                ):
                    break
        self.say(
            f"{self.name}: {self.hits.total()} of {len(self.results)} runs hit; kinds"
            " of boundaries, and how often:"
        )
        for kind in sorted({*self.hits, *self._tried}):
            self.say(f"{self.name}: {self.hits[kind]:5} {kind}")

    def _try(self, at: Boundary, before: Portrait, end: Mapping[str, str]) -> str:
        """Run one trial, and record and return its outcome."""
        began = time.monotonic()
        self._prepare()
        try:
            result = self._trial(at, before, end)
        except AssertionError as error:
            result = f"WRONG: {error}"
        self.results.append((at, result))
        self.say(f"{self.name}: {at}: {result} ({time.monotonic() - began:.0f} s)")
        return result

    @property
    def wrong(self) -> list[str]:
        """The failed trials, and the boundary kinds that were tried but never hit."""
        killed = [
            f"{place}: {result}"
            for place, result in self.results
            if result.startswith("WRONG")
        ]
        return killed + [
            f"{kind}: never hit" for kind in sorted(self._tried) if not self.hits[kind]
        ]

    @property
    def _tried(self) -> set[str]:
        return {place.kind for place, _ in self.results}

    def _prepare(self) -> None:
        self.state.come_back(self.project)
        self.task.before(self.project)
        reread(self.project)

    def _is_candidate(self, place: Boundary) -> bool:
        return True

    def _after_exit(self) -> None:
        """Inject a further fault after the undisturbed run; by default, none."""

    def _after_kill(self) -> None:
        """Inject a further fault after a killed run; by default, none."""

    def _start(self, log: Path, at: str = "") -> Process:
        hook = {
            "PYTHONPATH": str(HOOK),
            "ETCDOPS_CRASH_LOG": str(log),
            "ETCDOPS_CRASH_AT": at,
        }
        self.project.env |= hook
        self.project.own_python = True
        try:
            return self.project.start(*self._words)
        finally:
            self.project.own_python = False
            for name in hook:
                del self.project.env[name]

    def _trial(self, at: Boundary, before: Portrait, end: Mapping[str, str]) -> str:
        """Kill a run at ``at``, repeat the command, and describe the outcome."""
        log = self.project.directory.parent / "killed"
        log.unlink(missing_ok=True)
        with self._writing() as clients:
            killed = self._start(log, at.words).end(LONGEST)
            assert killed.code in {0, -signal.SIGKILL}, f"was not killed: {killed}"
            died = death(at, log.read_text()) if killed.code else None
            self.hits.update([died.kind] if died else [])
            self._after_kill()
            if clients and not self._is_down_on_purpose():
                clients.go_on()
            again = self.project.start(*self._words).end(LONGEST)
            assert again.code == 0, f"the repeated command failed: {again}"
            reread(self.project)
            self._bring_back()
            if clients:
                clients.go_on()
        wrong = differences(end, self._end(before, clients))
        assert not wrong, f"differs from an undisturbed run: {wrong}"
        how = (
            ("killed" if died else "killed after it") if killed.code else "not reached"
        )
        return f"{how}, the second run took {again.seconds:.1f} s"

    def _bring_back(self) -> None:
        if self.task.destroys:
            self.project.start("restore", "latest", "--yes").end(LONGEST).ok()

    def _end(self, before: Portrait, clients: Clients | None) -> dict[str, str]:
        """Assert that nothing is lost or left over, and return the final state."""
        project = self.project
        reread(project)
        names = [host_at(member["address"]) for member in project.config["members"]]
        commit(project, names)
        if clients:
            self._tell_restored(clients)
            lost = clients.lost()
            assert not lost, {
                name: (len(keys), keys[:3]) for name, keys in lost.items()
            }
        left = leftovers.left(project, FIVE)
        assert not left, ("left over", left)
        lists = {str(members_of(project, name)) for name in names}
        users = (
            project.etcdctl(names[0], "user list"),
            project.etcdctl(names[0], "role list"),
        )
        return portrait(project).lines(before) | {
            "members": "\n".join(sorted(lists)),
            "users and roles": str(users),
        }

    @property
    def _words(self) -> list[str]:
        """The task's arguments, with `latest` replaced by the state's backup.

        A restore that is killed late has already stored a newer backup.
        """
        names = [
            path.stem for path in (self.state.directory / "backups").glob("*.json")
        ]
        return [max(names) if word == "latest" else word for word in self.task.words]

    def _writing(self) -> contextlib.AbstractContextManager[Clients | None]:
        if not self.state.members:
            return contextlib.nullcontext()
        return Clients(
            self.project,
            {name: address(name) for name in FIVE},
            pause=0.2,
            files=self.task.client_files,
        )

    def _tell_restored(self, clients: Clients) -> None:
        """If the cluster was restored, register the state's backup as its origin."""
        now, first = (
            kept.cluster_id(self.project, self.state.members[0]),
            self.state.directory / "backups",
        )
        for path in first.glob("*.json"):
            manifest = json.loads(path.read_text())
            if int(manifest["cluster_id"], 16) != now:
                revision = sys.maxsize if self.task.destroys else manifest["revision"]
                clients.restored(
                    str(now), Origin(str(int(manifest["cluster_id"], 16)), revision)
                )

    def _is_down_on_purpose(self) -> bool:
        """Return whether the killed task may have stopped the cluster on purpose."""
        if self.task.destroys or not self.task.interrupts:
            return self.task.destroys
        mark = (
            "ls -d /var/lib/etcd/restoring /var/lib/etcd/restore-*/swapping"
            " 2>/dev/null; true"
        )
        return any(self.project.hosts.each(mark, FIVE).values())
