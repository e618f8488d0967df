"""The random walk's driver, its invariants, and its report on client downtime.

moves.py lists the possible moves. At most one member is down at a time, so the cluster
must keep serving, except during a restore or a deliberate loss of quorum.
"""

import json
import random
import re
import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp

from tests.chaos import leftovers
from tests.chaos.clients import Clients, Origin, longest
from tests.chaos.folders import copied
from tests.chaos.password_client import PasswordClient
from tests.chaos.side_effects import Intentions
from tests.support.cluster import kept
from tests.support.cluster.archiver import ArchiverProcess
from tests.support.cluster.members import FIVE, listed, reread
from tests.support.hosts import BARE, Done, Hosts, Project
from tests.support.phrases import phrase
from tests.support.scenarios.shared_certificate import write_to_each_member

OLD, NEW = "3.5.16", "3.5.30"
# Seconds that a cluster may take to become healthy after a fault has cleared.
PATIENCE = 90.0
LONGEST = 600.0  # timeout for one task, in seconds
DATA = "/var/lib/etcd"


@dataclass(frozen=True)
class Event:
    """A completed move, with its outcome and its monotonic start and end times."""

    name: str
    outcome: str
    began: float
    ended: float
    harm: bool


@dataclass
class Walk:
    """The cluster under test and the history of the walk."""

    hosts: Hosts
    project: Project
    clients: Clients
    chance: random.Random
    say: Callable[[str], None]
    archiver: ArchiverProcess
    # The TLS files of an application that shares the original members' certificate.
    shared_files: Path | None = None
    events: list[Event] = field(default_factory=list)
    # Copies of the project directory, one from before each move.
    copies: list[Project] = field(default_factory=list)
    is_watching: bool = False

    def __post_init__(self) -> None:
        self.intentions = Intentions(self.hosts)

    # Current state

    @property
    def names(self) -> list[str]:
        """The member names, which are also the host names."""
        return [member["name"] for member in self.project.config["members"]]

    @property
    def spare(self) -> list[str]:
        """The hosts that are not members."""
        return [name for name in FIVE if name not in self.names]

    @property
    def version(self) -> str:
        """The etcd release in config.yaml."""
        return str(self.project.config["cluster"]["version"])

    @property
    def backups(self) -> list[str]:
        """The names of the backups, newest first.

        Omits any backup that the archiver took of a restore that was later undone.
        """
        backups = self.inv("snapshot.list", "--json").ok().json()["backups"]
        return [
            backup["name"]
            for backup in backups
            if backup["purpose"] == "backup"
            and self.clients.knows(str(int(backup["cluster_id"], 16)))
        ]

    def inv(self, *words: str) -> Done:
        """Run ./inv, check for side effects, and reload config.yaml."""
        before = self.intentions.read(self.names) if self.is_watching else None
        done = self.project.start(*words).end(LONGEST)
        assert "Traceback" not in done.stderr, done
        if before:
            self.intentions.check_task(before, done.stdout + done.stderr)
        reread(self.project)
        return done

    def choose(self, names: Sequence[str]) -> str:
        """Return one of ``names`` at random."""
        return self.chance.choice(list(names))

    def restored(self, backup: str) -> None:
        """Record that the current cluster was restored from ``backup``."""
        manifest = json.loads(
            (self.project.directory / "backups" / f"{backup}.json").read_text()
        )
        origin = Origin(str(int(manifest["cluster_id"], 16)), manifest["revision"])
        self.clients.restored(str(kept.cluster_id(self.project, self.names[0])), origin)

    # Moves

    def go(self, seconds: float, moves: Sequence[Move], limit: int = 10_000) -> None:
        """Make up to ``limit`` random moves within ``seconds``.

        Check for lost writes after every fifth one. A move becomes less likely each
        time it is chosen.
        """
        until, done = time.monotonic() + seconds, Counter[str]()
        while time.monotonic() < until and len(self.events) < limit:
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
        """Make one move, and assert that the cluster is intact afterwards."""
        self.copies.append(copied(self.project, f"copy-{len(self.copies)}"))
        began = time.monotonic()
        self.say(f"{len(self.events) + 1:3}  {move.name} ...")
        with self.watching(move):
            name, outcome = move.make(self)
        self.whole()
        self.intentions.check(self.intentions.read(self.names))
        # Keep the disk from filling up.
        self.hosts.each(f"rm -rf {DATA}/aside-*", FIVE)
        self.events.append(Event(name, outcome, began, time.monotonic(), move.harm))
        gap = longest(self.clients.times, began, time.monotonic())
        self.say(
            f"{len(self.events):3}  {name}: {outcome}; {time.monotonic() - began:.1f}"
            f" s, {len(self.names)} members of {self.version}, longest wait {gap:.1f} s"
        )

    @contextmanager
    def watching(self, move: Move) -> Iterator[None]:
        """Check each task of ``move`` for side effects, unless it includes a fault.

        A fault stops units too, so such a move is checked only once it has ended.
        """
        self.is_watching = not move.harm
        yield
        self.is_watching = False

    def kill_archiver_sometimes(self) -> None:
        """Occasionally kill the archiver, so that it misses the next move."""
        if not self.archiver.process.runs:
            self.archiver.end()
            self.archiver.start()
        elif self.chance.random() < 0.3:
            self.say("     the archiver is killed")
            self.archiver.end()

    def lose_folder(self) -> None:
        """Lose everything but the store and the age identity, then run init --from."""
        self.archiver.end()
        directory = self.project.directory
        store = directory / "backups"
        identity = self.project.config["backup"]["age"]["identity"]
        for path in set(directory.iterdir()) - {store}:
            path.rename(Path(mkdtemp(prefix="lost-", dir=directory.parent), path.name))
        self.inv("init", f"--from={store}", f"--identity={identity}").ok()
        self.archiver.start()

    def everything_burns(self) -> None:
        """Lose all hosts and the project directory, then restore from the store.

        The cluster must have exactly the writes acknowledged up to some point after the
        archiver last caught up. An application must be able to connect with its old
        certificate and password.
        """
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
        self.application_has_access()
        self.nothing_lost()

    def whole(self) -> None:
        """Assert health, the membership in config.yaml, and no leftovers."""
        self.hosts.eventually(lambda: self.inv("health").code == 0, PATIENCE)
        known = {name: listed(self.project, name) for name in self.names}
        assert set(map(frozenset, known.values())) == {frozenset(self.names)}, (
            known,
            self.names,
        )
        self.clients.go_on()
        self.application_has_access()
        left = leftovers.left(self.project, FIVE)
        assert not left, left

    def application_has_access(self) -> None:
        """Assert that the shared certificate works, unless a move has run rotate-ca."""
        was_rotated = any(self.project.directory.glob("pki/retired-*"))
        if self.shared_files and not was_rotated:
            write_to_each_member(self.project, self.shared_files)

    def nothing_lost(self) -> None:
        """Assert that every member has all acknowledged writes that were not undone."""
        wrong = self.clients.lost()
        assert not wrong, {name: (len(keys), keys[:5]) for name, keys in wrong.items()}

    def full_check(self) -> None:
        """Assert that no write is lost, members agree, and deploy changes nothing."""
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

    # Report

    def table(self) -> list[str]:
        """Return each move's count, duration and longest client wait, plus totals."""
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
        lines.append(
            f"{len(self.events)} moves, {faults} of them with a fault; {len(times)}"
            " writes acknowledged"
        )
        return lines


@dataclass(frozen=True)
class Move:
    """A possible step of the walk.

    Attributes:
        make: Performs the move, and returns its specific name and its outcome.
        may: Returns whether the move is currently possible.
        harm: Whether the move involves a fault.
    """

    name: str
    weight: float
    make: Callable[[Walk], tuple[str, str]]
    may: Callable[[Walk], bool] = lambda walk: True
    harm: bool = False
