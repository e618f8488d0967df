"""Run a task while one host has a fault, and again after the fault has cleared."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tests.chaos.faults import FAULTS, FROZEN, Fault
from tests.chaos.walk import PATIENCE, Walk
from tests.chaos.words import a_backup, a_setting, another_release
from tests.support.cluster import kept


@dataclass(frozen=True)
class Meanwhile:
    """A task and the exit codes that it may have during a fault.

    Attributes:
        silent: The codes allowed if the host is unreachable over SSH.
        down: The codes allowed if its member does not respond.
        perhaps: The codes allowed if its member may or may not respond.
        again: Whether a failed task must succeed once the fault has cleared.
    """

    name: str
    words: Callable[[Walk, str], Sequence[str]]
    silent: frozenset[int]
    down: frozenset[int]
    perhaps: frozenset[int]
    again: bool = True

    def codes(self, fault: Fault) -> frozenset[int]:
        """Return the exit codes that are allowed during ``fault``."""
        if fault is FROZEN and self.name in ("deploy", "restart"):
            return self.perhaps  # they begin by restarting that member
        return (
            self.silent if fault.silent else self.down if fault.down else self.perhaps
        )


def fixed(*words: str) -> Callable[[Walk, str], Sequence[str]]:
    return lambda walk, name: words


def to_another(walk: Walk, name: str) -> Sequence[str]:
    return [
        "move-leader",
        f"--to={walk.choose([other for other in walk.names if other != name])}",
    ]


def whoever(
    words: Callable[[Walk], Sequence[str]],
) -> Callable[[Walk, str], Sequence[str]]:
    """Adapt ``words`` to accept, and ignore, the name of the faulty host."""
    return lambda walk, name: words(walk)


ANY = frozenset({0, 3, 4, 5})
MEANWHILE = (
    Meanwhile(
        "status",
        fixed("status"),
        frozenset({4}),
        frozenset({5}),
        frozenset({0, 5}),
        again=False,
    ),
    Meanwhile(
        "doctor",
        fixed("doctor"),
        frozenset({4, 5}),
        frozenset({5}),
        frozenset({0, 5}),
        again=False,
    ),
    Meanwhile(
        "backup", fixed("backup"), frozenset({0}), frozenset({0}), frozenset({0})
    ),
    Meanwhile("deploy", whoever(a_setting), frozenset({4}), frozenset({3, 4, 5}), ANY),
    Meanwhile("restart", fixed("restart"), frozenset({4}), frozenset({3, 4, 5}), ANY),
    Meanwhile(
        "defrag",
        fixed("defrag", "--force"),
        frozenset({3, 4, 5}),
        frozenset({3, 4, 5}),
        ANY,
    ),
    Meanwhile("compact", fixed("compact"), frozenset({0, 4}), frozenset({0, 5}), ANY),
    Meanwhile(
        "change of release",
        whoever(another_release),
        frozenset({3, 4}),
        frozenset({3, 4, 5}),
        ANY,
    ),
    Meanwhile("move-leader", to_another, ANY, ANY, ANY, again=False),
    Meanwhile("restore", whoever(a_backup), frozenset({4}), ANY, ANY, again=False),
)


@contextlib.contextmanager
def suffering(walk: Walk, fault: Fault, name: str) -> Iterator[None]:
    fault.happen(walk, name)
    try:
        yield
    finally:
        fault.pass_(walk, name)


def meanwhile(walk: Walk) -> tuple[str, str]:
    """Run a random task during a random fault, and retry it later if it failed."""
    fault, name = walk.chance.choice(FAULTS), walk.choose(walk.names)
    task = walk.chance.choice(
        [task for task in MEANWHILE if task.name != "restore" or walk.backups]
    )
    what = f"{task.name} while {fault.name}"
    walk.say(f"     {what} on {name}")
    before = kept.cluster_id(walk.project, walk.names[0])
    with suffering(walk, fault, name):
        walk.clients.go_on()
        words = task.words(walk, name)
        done = walk.inv(*words)
        if done.code:
            walk.say(f"     {done.code}: {' | '.join(done.stderr.splitlines()[-2:])}")
        assert done.code in task.codes(fault), (what, words, done)
        walk.clients.go_on()
    outcome = {0: "done", 3: "refused", 4: "not reached", 5: "unhealthy"}[done.code]
    walk.hosts.eventually(lambda: walk.inv("health").code == 0, PATIENCE)
    if (
        task.name == "restore"
        and kept.cluster_id(walk.project, walk.names[0]) != before
    ):
        walk.restored(words[1])
    if done.code and task.again:
        walk.inv(*words).ok()
    return what, outcome
