"""A random walk of tasks and faults that must lose no acknowledged write.

It starts from a new cluster, or from a hand-built one whose application shares the
members' certificate. moves.py and by_hand.py list the moves. They do not include a full
quota (see tests/lab/space/test_space.py), and authentication is enabled only at the
end.

The cluster must be healthy after each move, and a task must neither change a unit that
it does not name nor revert a setting that has worked. Finally, everything but the store
is lost, and the cluster is restored.

ETCDOPS_WALK_SECONDS sets the duration. ETCDOPS_WALK_SEED selects the walk; set it to
the printed seed to repeat one.
"""

import os
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pyrage
import pytest

from tests.chaos.by_hand import BY_HAND
from tests.chaos.clients import Clients
from tests.chaos.crash_tasks import new_project
from tests.chaos.moves import MOVES
from tests.chaos.side_effects import UNITS
from tests.chaos.walk import NEW, OLD, Walk
from tests.support.cluster.addresses import new_address
from tests.support.cluster.archiver import ArchiverProcess
from tests.support.cluster.members import FIVE, address
from tests.support.hosts import Hosts
from tests.support.scenarios.shared_certificate import build_and_adopt

SECONDS = float(os.environ.get("ETCDOPS_WALK_SECONDS") or 600)
SEED = int(
    os.environ.get("ETCDOPS_WALK_SEED") or random.SystemRandom().randrange(10**6)
)


def known(hosts: Hosts, file: Path) -> Path:
    """Write a known_hosts file that also covers each host's alternative address."""
    text = (hosts.directory / "lab/known_hosts").read_text()
    there = text
    for name in FIVE:
        there = there.replace(address(name), new_address(name))
    file.write_text(text + there)
    return file


@pytest.fixture(params=["new", "adopted"])
def walk(
    request: pytest.FixtureRequest,
    hosts: Hosts,
    tmp_path: Path,
    capfd: pytest.CaptureFixture[str],
) -> Iterator[Walk]:
    began = time.monotonic()

    def say(text: str) -> None:
        # Use stderr, because the stdout of a pytest-xdist worker is not shown.
        with capfd.disabled():
            print(
                f"{time.monotonic() - began:6.1f}  {text}", file=sys.stderr, flush=True
            )

    key = pyrage.x25519.Identity.generate()
    identity = tmp_path / "age.txt"
    identity.write_text(f"{key}\n")
    identity.chmod(0o600)
    with hosts.more(len(FIVE)):
        hosts.bare()
        project = new_project(
            hosts,
            tmp_path / "project",
            (OLD, NEW),
            ssh={
                "connect_timeout": 1,
                "known_hosts": str(known(hosts, tmp_path / "known_hosts")),
            },
            backup={
                "keep": {"last": 5},
                "continuous": {"keep": "7d", "every": "3s"},
                "age": {
                    "recipients": [str(key.to_public())],
                    "identity": str(identity),
                },
                "include_folder": True,
            },
        )
        say(f"ETCDOPS_WALK_SEED={SEED} ETCDOPS_WALK_SECONDS={SECONDS:.0f}")
        files = None
        if request.param == "adopted":
            files = build_and_adopt(project, tmp_path / "application")
        project.inv("deploy").ok()
        with (
            Clients(project, {name: address(name) for name in FIVE}) as clients,
            ArchiverProcess(project) as archiver,
        ):
            walk = Walk(
                hosts, project, clients, random.Random(SEED), say, archiver, files
            )
            for name in walk.names:
                for unit in UNITS:
                    walk.intentions.start(name, unit)
            yield walk


@pytest.mark.timeout(SECONDS + 1200)
def test_nothing_is_lost_on_a_random_walk(walk: Walk) -> None:
    moves = [*MOVES, *BY_HAND]
    if walk.shared_files:  # new CAs end the application's access, so keep them rare
        moves = [move for move in moves if move.name != "rotate-ca"]
    try:
        walk.go(SECONDS, moves)
        walk.full_check()
        walk.everything_burns()
    finally:
        for line in walk.table():
            walk.say(line)


@pytest.mark.timeout(SECONDS + 1200)
@pytest.mark.parametrize("walk", ["new"], indirect=True)
def test_everyday_tasks_have_no_side_effects(walk: Walk) -> None:
    """Without the slow repairs, manual steps and tasks meet in many more orders."""
    everyday = {"deploy", "restart", "compact", "backup", "restore", "rotate-certs"}
    moves = [move for move in MOVES if move.name.split(" with ")[0] in everyday]
    try:
        walk.go(SECONDS, [*moves, *BY_HAND], limit=200)
        walk.full_check()
    finally:
        for line in walk.table():
            walk.say(line)
