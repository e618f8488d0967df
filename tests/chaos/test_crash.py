"""The crash matrix: kill each changing task at its boundaries, then repeat it.

The cluster must keep serving, and the second run must succeed and reach the same state
as an undisturbed run. No acknowledged write may be lost, and nothing may be left over
on a host or on the control machine.

ETCDOPS_CRASH_SAMPLE (default 40) limits the boundaries tried per task. They are chosen
at random; set ETCDOPS_CRASH_SEED to the printed seed to repeat a run.
"""

import random
from collections.abc import Callable, Iterator

import pytest

from tests.chaos.crash import Matrix
from tests.chaos.crash_tasks import SAMPLE, SEED, TASKS, new_project
from tests.chaos.states import State
from tests.support.cluster.members import FIVE
from tests.support.hosts import Hosts, Project


@pytest.fixture(scope="module")
def place(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    """A project on five hosts, which the tests reset to saved states."""
    with hosts.more(len(FIVE)):
        hosts.bare()
        yield new_project(hosts, tmp_path_factory.mktemp("crash") / "project")


@pytest.mark.timeout(900 + SAMPLE * 300)
@pytest.mark.parametrize("name", TASKS)
def test_killed_task_completes_when_run_again(
    place: Project, state: Callable[[str], State], say: Callable[[str], None], name: str
) -> None:
    task = TASKS[name]
    matrix = Matrix(name, task, place, state(task.state), say)
    say(f"\nETCDOPS_CRASH_SEED={SEED} ETCDOPS_CRASH_SAMPLE={SAMPLE}")
    matrix.run(SAMPLE, random.Random(f"{SEED} {name}"))
    wrong = matrix.wrong
    assert not wrong, "\n".join(
        [f"{len(wrong)} of {len(matrix.results)} boundaries:", *wrong]
    )
