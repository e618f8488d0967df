"""Every combination of faults has a plan whose routes work on an independent model."""

import random
from copy import deepcopy
from itertools import combinations_with_replacement, product

import pytest

from etcdops.tasks.repair.plan import plan_repair
from tests.support.builders.cluster_state import VERSION
from tests.unit.tasks.repair.repair_model import (
    OLD_RELEASE,
    STATES,
    Model,
    assert_lists_its_hosts,
    names_in,
)


def assuming(condition: str, model: Model) -> Model:
    """Return a copy of ``model`` in which the condition of a route holds."""
    world = deepcopy(model)
    for name in names_in(condition):
        if "unmounted" in condition:
            world.members[name] = "unmounted"
        elif world.members[name] == "unreachable":
            world.members[name] = "gone"
    return world


def check(model: Model) -> None:
    reachable = {*model.members} - model.those("unreachable")
    # A port test needs two hosts, so nothing shows that a lone host is cut off.
    if len(reachable) == 1:
        model.members |= dict.fromkeys(model.those("cut off"), "healthy")
    plan = plan_repair(model.observe())
    assert bool(plan) != model.is_healthy, model
    for route in plan.routes:
        world = assuming(route.condition, model)
        try:
            assert route.is_complete
            for step in route.steps:
                assert_lists_its_hosts(step)
                world.perform(str(step))
            assert world.is_healthy
            assert bool(route.loss) == bool(world.rebuilt_by)
            assert {*model.members} - {*world.members} <= model.those("unreachable")
        except AssertionError as error:
            raise AssertionError(f"{model}: {route.heading} in {plan}") from error
    unmounted = assuming(f"{model.those('empty')} unmounted", model)
    if plan and unmounted.can_keep_every_write:
        assert not plan.routes[0].loss, model
        assert all(route.condition for route in plan.routes if route.loss), model
    if not model.those("unreachable"):
        assert bool(model.refusals_of_recover()) == model.can_keep_every_write, model
    if away := model.those("unreachable"):
        assert away <= {*names_in(plan.routes[-1].condition)}, model
    broken = {*model.members} - model.those("healthy")
    assert broken <= {problem.host for problem in plan.problems}, model


@pytest.mark.parametrize("size", [1, 2, 3])
def test_every_combination_is_repaired(size):
    for states in product(STATES, repeat=size):
        check(Model.of(*states))


@pytest.mark.parametrize("voters", [1, 2, 3])
def test_every_combination_with_a_learner_is_repaired(voters):
    for states in product(STATES, repeat=voters):
        check(Model.of("healthy", *states, learner="etcd01"))


@pytest.mark.parametrize("version", [OLD_RELEASE, VERSION])
def test_every_set_of_faults_of_five_members_is_repaired(version):
    for states in combinations_with_replacement(STATES, 5):
        check(Model.of(*states, version=version))


@pytest.mark.exhaustive
@pytest.mark.parametrize("first", STATES)
def test_every_order_of_faults_of_five_members_is_repaired(first):
    for states in product(STATES, repeat=4):
        check(Model.of(first, *states))


def test_sample_with_alarms_expired_certificates_and_a_learner_is_repaired(seed):
    chance = random.Random(seed)
    for _ in range(1000):
        size = chance.choice([1, 2, 3, 5])
        states = chance.choices([*STATES, *["healthy"] * 4], k=size)
        model = Model.of(*states, version=chance.choice([OLD_RELEASE, VERSION]))
        if chance.random() < 0.5:
            model.learner = "etcd09"
            model.members[model.learner] = "healthy"
        # Only a running member reports an alarm, and only a reachable host its files.
        model.has_no_space = bool(model.those("healthy")) and chance.random() < 0.5
        if chance.random() < 0.5:
            reachable = sorted({*model.members} - model.those("unreachable"))
            model.expired = {name for name in reachable if chance.random() < 0.7}
        check(model)
