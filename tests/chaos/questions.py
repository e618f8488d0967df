"""Change the cluster while a confirmation prompt waits; answering must be safe."""

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.chaos.faults import FAULTS
from tests.chaos.folders import copied
from tests.chaos.meanwhile import ANY, suffering
from tests.chaos.walk import LONGEST, PATIENCE, Walk
from tests.chaos.words import a_backup, a_replacement
from tests.support.cluster.members import reread
from tests.support.phrases import phrase


@dataclass(frozen=True)
class Question:
    """A task that prompts without --yes, a part of its prompt, and the answer."""

    words: Callable[[Walk, str], Sequence[str]]
    prompt: str = phrase("[yes/no]")
    answer: str = "yes"
    may: Callable[[Walk], bool] = lambda walk: True


QUESTIONS = (
    Question(
        lambda walk, name: a_backup(walk)[:-1],
        phrase("Type '") + "test'",
        "test",
        lambda walk: bool(walk.backups),
    ),
    Question(
        lambda walk, name: a_replacement(walk, name)[:-1],
        may=lambda walk: bool(walk.spare),
    ),
    Question(
        lambda walk, name: ["remove-member", name], may=lambda walk: len(walk.names) > 3
    ),
    Question(lambda walk, name: ["stop"]),
)


@dataclass(frozen=True)
class Change:
    """An event that happens while the prompt waits.

    Attributes:
        happen: Causes the event, on one member or on the whole cluster.
        codes: The exit codes that the task may then have.
        before: A script to run on that member's host before the task starts. If set,
            the task targets the same member.
    """

    name: str
    happen: Callable[[Walk, str, contextlib.ExitStack], object]
    codes: frozenset[int]
    before: str = ""


def a_fault(walk: Walk, name: str, until_the_end: contextlib.ExitStack) -> None:
    fault = walk.chance.choice(FAULTS)
    walk.say(f"     {fault.name} on {name}")
    until_the_end.enter_context(suffering(walk, fault, name))


def another_run(walk: Walk, name: str, until_the_end: contextlib.ExitStack) -> None:
    copied(walk.project, "second").start("restart", "--break-lock").end(LONGEST).ok()


CHANGES = (
    Change(
        "clients write",
        lambda walk, name, until_the_end: walk.clients.go_on(20),
        frozenset({0}),
    ),
    Change("a member has a fault", a_fault, ANY),
    Change(
        "a member is started",
        lambda walk, name, until_the_end: walk.hosts.sh(name, "systemctl start etcd"),
        frozenset({0, 3}),
        before="systemctl stop etcd",
    ),
    # stop prompts before it takes the lock.
    Change("another run takes the lock", another_run, frozenset({0, 4})),
)


def answered_late(walk: Walk) -> tuple[str, str]:
    """Confirm a prompt that has become stale. If the task fails, a retry must work."""
    change, name = walk.chance.choice(CHANGES), walk.choose(walk.names)
    question = walk.chance.choice(
        [question for question in QUESTIONS if question.may(walk)]
    )
    words = question.words(walk, name if change.before else walk.choose(walk.names))
    walk.say(f"     {' '.join(words)}, and {change.name}")
    walk.hosts.sh(name, change.before)
    with contextlib.ExitStack() as until_the_end:

        def answer() -> str:
            change.happen(walk, name, until_the_end)
            return question.answer

        done = walk.project.terminal(
            *words, answers={question.prompt: answer}, seconds=LONGEST
        )
        walk.say(f"     {done.code}: {' | '.join(done.stdout.splitlines()[-2:])}")
        assert done.code in change.codes, (change.name, words, done)
    reread(walk.project)
    if done.code:  # succeeds once the member is back
        walk.hosts.eventually(lambda: walk.inv(*words, "--yes").code == 0, PATIENCE)
    if words[0] == "restore":
        walk.restored(words[1])
    if words[0] == "stop":
        walk.inv("start").ok()
    return (
        f"{words[0]} asks, {change.name}",
        "done" if not done.code else "not done, and then by the same again",
    )
