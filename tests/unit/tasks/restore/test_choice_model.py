"""For generated copies and WALs, every readable write is kept or the task refuses."""

import random

import pytest

from etcdops.tasks.restore.choice import DataChoice
from tests.unit.tasks.restore.source_model import Copy, World, is_refusal

NAMES = ("etcd01", "etcd02", "etcd03")
END = 12


def random_world(chance: random.Random) -> World:
    """Return members that are intact, lagging, damaged, wrong or missing."""
    world = World([], {})
    for name in NAMES[: chance.choice([1, 2, 3, 3])]:
        last = chance.choice([END, END, chance.randint(3, END)])
        applied = chance.randint(max(last - 2, 1), last)
        wrong = frozenset([chance.randint(1, applied)] * (chance.random() < 0.25))
        if chance.random() < 0.8:  # otherwise, its WAL is missing
            first = chance.choice([1, *3 * [chance.randint(1, applied)]])
            gap = {chance.randint(first, last)} if chance.random() < 0.25 else set()
            world.wals[name] = {*range(first, last + 1)} - gap
        if chance.random() < 0.7:  # otherwise, its database is missing or unusable
            has_doubts = bool(wrong) and chance.random() < 0.3
            world.copies.append(Copy(name, name, applied, wrong, has_doubts))
        if chance.random() < 0.4:
            until = chance.randint(1, applied)
            shared = frozenset(n for n in wrong if n <= until and chance.random() < 0.5)
            world.copies.append(Copy(f"backup-of-{name}", name, until, shared))
    return world


def assert_is_right(world: World, choice: DataChoice) -> None:
    """Assert that nothing readable is omitted, or contradicts the chosen data."""
    chosen = choice.chosen
    right = [copy for copy in world.copies if not copy.wrong]
    logged = {entry for entries in world.wals.values() for entry in entries}
    assert chosen.revision >= max([0, *logged, *(copy.until for copy in right)])
    for revision, _ in chosen.snapshot.errors:
        assert all(copy.until < revision for copy in right)
        assert world.reach(0) < revision or not chosen.is_database


@pytest.mark.parametrize("task", ["recover", "undo", "from a member"])
def test_every_readable_write_is_kept_or_the_task_refuses(task, seed):
    chance = random.Random(seed)
    accepted = 0
    for _ in range(1500):
        world = random_world(chance)
        databases = [copy.name for copy in world.copies if copy.name in NAMES]
        first = databases if task == "recover" else databases[:1]
        wanted = "".join(first) if task == "from a member" else ""
        choice = world.choose(first, wanted)
        if not is_refusal(choice):
            accepted += 1
            assert_is_right(world, choice)
    assert accepted > 500


def test_recovery_is_refused_only_for_a_wrong_copy_or_a_gap(seed):
    chance = random.Random(seed)
    for _ in range(1500):
        world = random_world(chance)
        if any(copy.wrong for copy in world.copies):
            continue
        best = max(world.reach(n) for n in [0, *(copy.until for copy in world.copies)])
        last = max([0, *(max(wal, default=0) for wal in world.wals.values())])
        choice = world.choose(
            [copy.name for copy in world.copies if copy.name in NAMES]
        )
        assert is_refusal(choice) == (not best or best < last), world
        assert not best or choice.chosen.revision == best, world


def test_every_copy_that_a_refusal_offers_can_be_trusted(seed):
    chance = random.Random(seed)
    disputes = 0
    for _ in range(1500):
        world = random_world(chance)
        databases = [copy.name for copy in world.copies if copy.name in NAMES]
        choice = world.choose(databases)
        for option in [choice.chosen, *choice.rivals] if choice.rivals else []:
            disputes += 1
            decided = world.choose(databases, trusted=option.origin)
            errors = decided.chosen.snapshot.errors
            covered = {error for error in errors if error[0] <= option.revision}
            assert covered == option.snapshot.errors, world
    assert disputes > 50
