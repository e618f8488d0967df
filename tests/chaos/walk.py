"""A random walk over tasks and faults: how it goes, what must be true after each move,
and what it costs clients.

Where it may go is a table (``moves.py``). It takes down one member at a time at most,
so that the cluster must serve all along, but for a restore and for hosts that are lost
until the rest is no quorum.
"""

from __future__ import annotations

import json
import random
import re
import statistics
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp

from tests.chaos import leftovers
from tests.chaos.clients import Clients, Origin, longest
from tests.chaos.folders import copied
from tests.chaos.password_client import PasswordClient
from tests.hosts import BARE, Done, Hosts, Project
from tests.lab import kept
from tests.lab.archiver import ArchiverProcess
from tests.lab.members import FIVE, listed, reread
from tests.phrases import phrase

OLD, NEW = "3.5.16", "3.5.30"
# seconds within which a cluster is healthy again once its fault is gone
PATIENCE = 90.0
LONGEST = 600.0  # seconds for one task
DATA = "/var/lib/etcd"


@dataclass(frozen=True)
class Event:
    """One move: what was done, what came of it, and when, by the clock of this
    machine."""

    name: str
    outcome: str
    began: float
    ended: float
    harm: bool


@dataclass
class Walk:
    """The cluster that is walked on, and what has happened so far."""

    hosts: Hosts
    project: Project
    clients: Clients
    chance: random.Random
    say: Callable[[str], None]
    archiver: ArchiverProcess
    events: list[Event] = field(default_factory=list)
    # of our folder, from before each move
    copies: list[Project] = field(default_factory=list)

    # What is true now

    @property
    def names(self) -> list[str]:
        """The members, each called as its host."""
        return [member["name"] for member in self.project.config["members"]]

    @property
    def spare(self) -> list[str]:
        """Hosts that are no members."""
        return [name for name in FIVE if name not in self.names]

    @property
    def version(self) -> str:
        """What config.yaml asks for."""
        return str(self.project.config["cluster"]["version"])

    @property
    def backups(self) -> list[str]:
        """Their names, newest first. The archiver may also have made one of a restore
        that was then undone."""
        backups = self.inv("snapshot.list", "--json").ok().json()["backups"]
        return [
            backup["name"]
            for backup in backups
            if backup["purpose"] == "backup"
            and self.clients.knows(str(int(backup["cluster_id"], 16)))
        ]

    def inv(self, *words: str) -> Done:
        """./inv to its end; config.yaml may be another afterwards."""
        done = self.project.start(*words).end(LONGEST)
        assert "Traceback" not in done.stderr, done
        reread(self.project)
        return done

    def choose(self, names: Sequence[str]) -> str:
        """One of them."""
        return self.chance.choice(list(names))

    def restored(self, backup: str) -> None:
        """The cluster is one that began with this backup."""
        manifest = json.loads(
            (self.project.folder / "backups" / f"{backup}.json").read_text()
        )
        origin = Origin(str(int(manifest["cluster_id"], 16)), manifest["revision"])
        self.clients.restored(str(kept.cluster_id(self.project, self.names[0])), origin)

    # Moves

    def go(self, seconds: float, moves: Sequence[Move]) -> None:
        """Walk for so long, and look at everything now and then; what was often done
        already is done less."""
        until, done = time.monotonic() + seconds, Counter[str]()
        while time.monotonic() < until:
            able = [move for move in moves if move.may(self)]
            move = self.chance.choices(
                able, [move.weight / (1 + done[move.name]) for move in able]
            )[0]
            done[move.name] += 1
            self.make(move)
            self.kill_archiver_sometimes()
            if len(self.events) % 5 == 0:
                self.nothing_lost()

    def make(self, move: Move) -> None:
        """Make one move; afterwards the cluster is whole and serves."""
        self.copies.append(copied(self.project, f"copy-{len(self.copies)}"))
        began = time.monotonic()
        self.say(f"{len(self.events) + 1:3}  {move.name} ...")
        name, outcome = move.make(self)
        self.whole()
        # this machine's disk has an end
        self.hosts.each(f"rm -rf {DATA}/aside-*", FIVE)
        self.events.append(Event(name, outcome, began, time.monotonic(), move.harm))
        gap = longest(self.clients.times, began, time.monotonic())
        self.say(
            f"{len(self.events):3}  {name}: {outcome}; {time.monotonic() - began:.1f}"
            f" s, {len(self.names)} members of {self.version}, longest wait {gap:.1f} s"
        )

    def kill_archiver_sometimes(self) -> None:
        """It then misses the next move."""
        if not self.archiver.process.runs:
            self.archiver.end()
            self.archiver.start()
        elif self.chance.random() < 0.3:
            self.say("     the archiver is killed")
            self.archiver.end()

    def lose_folder(self) -> None:
        """Only the store and the key are left of it, and init writes it again."""
        self.archiver.end()
        folder = self.project.folder
        store = folder / "backups"
        identity = self.project.config["backup"]["age"]["identity"]
        for path in set(folder.iterdir()) - {store}:
            path.rename(Path(mkdtemp(prefix="lost-", dir=folder.parent), path.name))
        self.inv("init", f"--from={store}", f"--identity={identity}").ok()
        self.archiver.start()

    def everything_burns(self) -> None:
        """The cluster comes back from the store and the key, with exactly what clients
        were told up to some moment after the archiver has last caught up. An
        application gets in with the certificate and the password that it had."""
        self.archiver.end()
        self.archiver.start()
        self.inv("backup").ok()
        application = PasswordClient.added_to(self.project)
        self.inv("auth-enable", "--yes").ok()
        application.put("before the fire")
        old = str(kept.cluster_id(self.project, self.names[0]))
        safe = kept.revision(self.project, self.names[0])
        self.archiver.catches_up()
        self.hosts.each(BARE, FIVE)
        self.lose_folder()
        said = self.inv("restore", "latest", "--yes").ok().stderr
        revision = int(re.findall(rf"{phrase(': revision')} (\d+), ", said)[0])
        assert revision >= safe, said
        new = str(kept.cluster_id(self.project, self.names[0]))
        self.clients.restored(new, Origin(old, revision))
        assert application.get() == "before the fire"
        application.put("after the fire")
        self.inv("auth-disable", "--yes").ok()  # the other clients have no password
        self.nothing_lost()

    def whole(self) -> None:
        """Every member healthy, all of config.yaml and nobody else, and clients are
        served."""
        self.hosts.eventually(lambda: self.inv("health").code == 0, PATIENCE)
        known = {name: listed(self.project, name) for name in self.names}
        assert set(map(frozenset, known.values())) == {frozenset(self.names)}, (
            known,
            self.names,
        )
        self.clients.go_on()
        left = leftovers.left(self.project, FIVE)
        assert not left, left

    def nothing_lost(self) -> None:
        """Every member has all that was acknowledged, and nothing that a restore has
        taken back."""
        wrong = self.clients.lost()
        assert not wrong, {name: (len(keys), keys[:5]) for name, keys in wrong.items()}

    def full_check(self) -> None:
        """At the end: nothing lost, of one mind, nothing left to do, nothing left
        over."""
        self.nothing_lost()
        self.inv("check-data").ok()
        assert self.inv("deploy", "--json").ok().json()["changes"] == []
        doctor = self.inv("doctor")
        assert doctor.code in {0, 5}, doctor
        self.say(
            "\n".join(
                line
                for line in doctor.stdout.splitlines()
                if line.strip() and line.split()[0] != "ok"
            )
        )

    # What it came to

    def table(self) -> list[str]:
        """Each kind of move: how often, how long, and what clients waited at most; then
        the sums."""
        times = self.clients.times
        lines = [
            f"{'move':<44} {'times':>5}  {'median':>7}  {'longest wait':>12}  outcomes"
        ]
        for name in sorted({event.name for event in self.events}):
            events = [event for event in self.events if event.name == name]
            seconds = statistics.median(event.ended - event.began for event in events)
            gap = max(longest(times, event.began, event.ended) for event in events)
            outcomes = sorted({event.outcome for event in events})
            shown = ", ".join(
                f"{sum(event.outcome == one for event in events)} {one}"
                for one in outcomes
            )
            lines.append(
                f"{name:<44} {len(events):>5}  {seconds:>5.1f} s  {gap:>10.2f} s "
                f" {shown}"
            )
        faults = sum(event.harm for event in self.events)
        lost = sum(map(len, self.clients.lost().values()))
        lines.append(
            f"{len(self.events)} moves, {faults} of them with a fault; {len(times)}"
            f" writes acknowledged, {lost} lost"
        )
        return lines


@dataclass(frozen=True)
class Move:
    """What may come next. ``make`` gives what it has become (with the task of a fault)
    and how it ended; ``harm``: something bad happens in it."""

    name: str
    weight: float
    make: Callable[[Walk], tuple[str, str]]
    may: Callable[[Walk], bool] = lambda walk: True
    harm: bool = False
