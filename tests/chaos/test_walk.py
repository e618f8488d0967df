"""Endurance: tasks and faults in random order, clients writing all along, and no
acknowledged write lost.

``moves.py`` says which. Full quotas (tests/lab/test_space.py), auth and adopt are not
among them.

A whole run takes the same walk each time, and the tier chaos another one each time, for
longer. ETCDOPS_WALK_SECONDS says for how long. ETCDOPS_WALK_SEED says which walk: set
the number that a run has printed, to repeat it.
"""

from __future__ import annotations

import os
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.tools import CHAOS
from tests.chaos import leftovers
from tests.chaos.clients import Clients
from tests.chaos.moves import MOVES
from tests.chaos.walk import NEW, OLD, Walk
from tests.hosts import Hosts, Project
from tests.lab.addresses import new_address
from tests.lab.members import FIVE, address
from tests.lab.releases import archives

SECONDS = float(os.environ.get("ETCDOPS_WALK_SECONDS") or 0)
SEED = int(os.environ.get("ETCDOPS_WALK_SEED") or 0)
# seconds; its deploy and the last look take longer than the first
IN_A_WHOLE_RUN, BY_NAME = 30.0, 600.0
# the walk of a whole run: an old folder, a question that waits, and a backup by cron
# come first
FIRST = 29746


def known(hosts: Hosts, file: Path) -> Path:
    """The hosts' keys, at the other address of each too."""
    text = (hosts.folder / "lab/known_hosts").read_text()
    there = text
    for name in FIVE:
        there = there.replace(address(name), new_address(name))
    file.write_text(text + there)
    return file


@pytest.fixture
def by_name(pytestconfig: pytest.Config) -> bool:
    """Whether the tier chaos was asked for."""
    return bool(pytestconfig.option.markexpr == CHAOS)


@pytest.fixture
def seconds(by_name: bool) -> float:
    """How long to walk."""
    return SECONDS or (BY_NAME if by_name else IN_A_WHOLE_RUN)


@pytest.fixture
def seed(by_name: bool) -> int:
    """Which walk."""
    return SEED or (random.SystemRandom().randrange(1, 10**6) if by_name else FIRST)


@pytest.fixture
def walk(
    hosts: Hosts,
    tmp_path: Path,
    seconds: float,
    seed: int,
    capfd: pytest.CaptureFixture[str],
) -> Iterator[Walk]:
    began = time.monotonic()

    def say(text: str) -> None:
        # also from a worker of pytest-xdist, whose standard output nobody sees
        with capfd.disabled():
            print(
                f"{time.monotonic() - began:6.1f}  {text}", file=sys.stderr, flush=True
            )

    folder = tmp_path / "project"
    folder.mkdir()
    with hosts.more(len(FIVE)):
        hosts.bare()
        project = Project(
            hosts,
            folder,
            version=OLD,
            release=archives(hosts, OLD, NEW),
            ssh={
                "connect_timeout": 1,
                "known_hosts": str(known(hosts, tmp_path / "known_hosts")),
            },
            backup={"keep": {"last": 5}},
        )
        leftovers.temporary(project)
        say(f"ETCDOPS_WALK_SEED={seed} ETCDOPS_WALK_SECONDS={seconds:.0f}")
        project.inv("deploy").ok()
        with Clients(project, {name: address(name) for name in FIVE}) as clients:
            yield Walk(hosts, project, clients, random.Random(seed), say)


@pytest.mark.walk
@pytest.mark.timeout((SECONDS or BY_NAME) + 1200)
def test_nothing_is_lost_on_a_random_walk(walk: Walk, seconds: float) -> None:
    try:
        walk.go(seconds, MOVES)
        walk.full_check()
    finally:
        for line in walk.table():
            walk.say(line)
