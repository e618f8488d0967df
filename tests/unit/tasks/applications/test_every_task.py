"""Every mutating task is tested under a real Patroni, or is explicitly exempt."""

from __future__ import annotations

from etcdops.cli.task import MUTATING_FLAGS
from etcdops.cli.tasks import ns
from tests.support.scenarios.under_patroni import LEFT_OUT, TESTED


def test_mutating_tasks_are_tested_under_patroni_or_exempt() -> None:
    changing = [
        name
        for name in ns.task_names
        if MUTATING_FLAGS & {argument.name for argument in ns[name].get_arguments()}
    ]
    left_out = " ".join(LEFT_OUT.values()).split()
    assert sorted([*TESTED, *left_out]) == sorted(changing)
