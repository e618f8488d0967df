"""Every mutating task is tested under a real Patroni, or is explicitly exempt."""

from etcdops.task_spec import BUILT_IN
from tests.support.scenarios.under_patroni import LEFT_OUT, TESTED


def test_mutating_tasks_are_tested_under_patroni_or_exempt() -> None:
    changing = [
        name
        for name, spec in BUILT_IN.items()
        if spec.takes_lock or name in {"config", "del", "init", "put"}
    ]
    left_out = " ".join(LEFT_OUT.values()).split()
    assert sorted([*TESTED, *left_out]) == sorted(changing)
