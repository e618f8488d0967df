"""The crash matrix with power cuts that lose unsynced writes (support/disks.py).

The hosts and the control machine, with its local store, lose power together. After a
task has exited with 0, every file must survive. After a cut within a task, repeating
the command must reach the same state as an undisturbed run.

ETCDOPS_CRASH_SAMPLE and ETCDOPS_CRASH_SEED apply as in test_crash.py.
"""

import random
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.chaos.crash import Boundary, Matrix
from tests.chaos.crash_tasks import SAMPLE, SEED, TASKS, new_project
from tests.chaos.states import State, commit
from tests.support.cluster import kept
from tests.support.cluster.held_commands import reached
from tests.support.cluster.members import FIVE
from tests.support.cluster.restores import held_at, is_restored, is_untouched
from tests.support.disks import Power, on_disks
from tests.support.hosts import NAMES, Hosts, Project

pytestmark = pytest.mark.loop

# The modules whose commands write no files. A cut there shows little.
QUERIES = (
    "canary.",
    "compare_data.",
    "connected_clients.",
    "facts.",
    "host_ports.",
    "query_members.",
    "read_trust.",
    "state_keys.",
)
# etcd02 has a single disk. No task uses etcd05, which therefore keeps running.
WITH_DATA_DISK = ("etcd01", "etcd03", "etcd04")


@dataclass(kw_only=True)
class PowerCutMatrix(Matrix):
    """A matrix in which the power fails whenever a run exits or is killed."""

    power: Power
    chance: random.Random

    def _prepare(self) -> None:
        super()._prepare()
        self.power.sync()

    def _is_candidate(self, place: Boundary) -> bool:
        return not place.what.startswith(QUERIES)

    def _after_exit(self) -> None:
        lost = self.power.cut()
        assert not lost, "\n".join(lost)

    def _after_kill(self) -> None:
        keeps_journal = self.chance.choice((False, True))
        self.say(f"{self.name}: cutting the power, {keeps_journal=}")
        self.power.cut(keeps_journal=keeps_journal)
        # apply.sh deletes the work directory of an interrupted run only after an hour.
        # If other users can read one, it stays, and fails the comparison.
        self.project.hosts.each(
            "find /opt -maxdepth 1 -name '.etcdops.*' -perm 700 -exec rm -rf {} +", FIVE
        )


@pytest.fixture(scope="module")
def control_disk(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("control")


@pytest.fixture(scope="module")
def power(hosts: Hosts, control_disk: Path) -> Iterator[Power]:
    with hosts.more(len(FIVE)):
        hosts.bare()
        with on_disks(hosts, 4, WITH_DATA_DISK, control_disk) as supply:
            yield supply


@pytest.fixture(scope="module")
def place(hosts: Hosts, power: Power, control_disk: Path) -> Project:
    return new_project(hosts, control_disk / "project")


@pytest.mark.timeout(900 + SAMPLE * 300)
@pytest.mark.parametrize("name", TASKS)
def test_task_survives_power_cuts_after_and_within_it(
    place: Project,
    state: Callable[[str], State],
    power: Power,
    say: Callable[[str], None],
    name: str,
) -> None:
    task = TASKS[name]
    chance = random.Random(f"{SEED} {name}")
    matrix = PowerCutMatrix(
        name, task, place, state(task.state), say, power=power, chance=chance
    )
    say(f"\nETCDOPS_CRASH_SEED={SEED} ETCDOPS_CRASH_SAMPLE={SAMPLE}")
    matrix.run(SAMPLE, chance)
    assert not matrix.wrong, "\n".join(matrix.wrong)


def cut_during_restore(
    project: Project, power: Power, backup: str, moment: str, *, keeps_journal: bool
) -> None:
    with held_at(project, moment) as holders:
        power.sync()  # the wrapper that blocks the restore must not end up empty
        run = project.start("restore", backup, "--yes")
        reached(project, holders)
        run.signal(signal.SIGKILL)
        assert run.end().code == -signal.SIGKILL
        power.cut(keeps_journal=keeps_journal)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("moment", ["new data coming", "configuration", "release"])
def test_restore_cut_during_the_swap_can_be_undone_or_repeated(
    place: Project, state: Callable[[str], State], power: Power, moment: str
) -> None:
    """The swap is too short for a random cut to hit, so etcd02 is blocked within it.

    The first cut keeps only what was synced, and the second also keeps the journal.
    """
    state("deployed").come_back(place)
    backup = place.inv("backup", "--json").ok().json()["name"]
    backed_up = kept.Moment.of(place)
    kept.fill(place, "since")
    latest = kept.Moment.of(place)

    cut_during_restore(place, power, backup, moment, keeps_journal=False)
    place.inv("restore-undo", "--yes").ok()
    commit(place, NAMES)
    # An overlay file system renumbers its directories at each boot.
    is_untouched(place, replace(latest, data=kept.Moment.of(place).data))

    cut_during_restore(place, power, backup, moment, keeps_journal=True)
    place.inv("restore", backup, "--yes").ok()
    is_restored(place, backed_up, latest)
