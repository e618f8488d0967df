"""snapshot.rebuild without a base, after simulated power cuts (see power_cuts.py).

With -s, each test prints its outcomes. The counts vary, because etcd lays out its pages
differently in each run. A confirmed result must be exact. An exact one is often
unconfirmed after a compaction, which rewrites old values: a lost page inside a large
value leaves no trace unless the WAL or the file has another copy.
"""

import os
import random
from collections import Counter
from pathlib import Path

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.damaged_database import find_readable
from etcdops.recovery.data_dir.hidden_keys import find_hidden_keys
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from tests.support.cluster.releases import unpack
from tests.support.hosts import VERSION
from tests.support.local_etcd import dead_folder as dead
from tests.support.local_etcd.dead_folder import DATABASE, inv
from tests.support.local_etcd.power_cuts import Recording, State
from tests.support.local_etcd.random_requests import Etcd
from tests.support.phrases import phrase

CUTS = int(os.environ.get("ETCDOPS_DAMAGE_SAMPLE", "10"))
FIRST_SEED = int(os.environ.get("ETCDOPS_DAMAGE_SEED", "0"))

NOTHING_LOST = phrase("nothing is lost from the WAL")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180 + 90 * CUTS)]


@pytest.fixture(scope="module")
def recording(tmp_path_factory: pytest.TempPathFactory) -> Recording:
    directory = tmp_path_factory.mktemp("recording")
    etcd = Etcd(unpack(VERSION, directory / "release"), directory / "data")
    return Recording.make(etcd, FIRST_SEED, steps=90)


def outcome(recording: Recording, directory: Path, truth: State) -> str:
    """Rebuild ``directory``/data, and classify the result and its label."""
    result = directory / "new.db"
    result.unlink(missing_ok=True)
    words = "snapshot.rebuild", "data", "new.db", f"--etcd={recording.etcd.programs}"
    done = inv(directory, *words)
    if done.returncode not in (0, 5):
        assert (done.returncode, result.exists()) == (3, False)
        assert "--allow-damage" in done.stderr
        done = inv(directory, *words, "--allow-damage")
        assert done.returncode == 0
        assert phrase("(incomplete)") in done.stdout
        assert NOTHING_LOST not in done.stdout
        wrong = len(State.of(result).wrong_keys(truth))
        assert wrong < len(truth.records) / 20
        return f"refused; with --allow-damage, {wrong} of the keys wrong"
    assert done.returncode == dead.expected_exit_code(done)
    is_exact = State.of(result) == truth
    if phrase("(unconfirmed)") in done.stdout:
        assert NOTHING_LOST not in done.stdout
        if is_exact and phrase("a compaction may have just") in done.stderr:
            return "exact, just compacted"
        return "exact, unconfirmed" if is_exact else "wrong, unconfirmed"
    return "exact, confirmed" if is_exact else "wrong, confirmed"


def measure(
    recording: Recording, directory: Path, commits: int, *, restarts: bool
) -> Counter[str]:
    print(f"ETCDOPS_DAMAGE_SEED={FIRST_SEED} ETCDOPS_DAMAGE_SAMPLE={CUTS}")
    outcomes: Counter[str] = Counter()
    for seed in range(FIRST_SEED, FIRST_SEED + CUTS):
        print(f"seed {seed}")
        truth = recording.cut_power(directory / "data", random.Random(seed), commits)
        if restarts and recording.restart(directory / "data"):
            print("etcd has started")
        found = outcome(recording, directory, truth)
        print(f"seed {seed}: {found}")
        outcomes[found] += 1
    print(f"outcomes with {commits=}, {restarts=}: {sorted(outcomes.items())}")
    return outcomes


@pytest.mark.parametrize(
    ("commits", "restarts"), [(1, False), (1, True), (5, False), (5, True)]
)
def test_a_wrong_result_is_never_confirmed(
    recording: Recording, tmp_path: Path, commits: int, restarts: bool
) -> None:
    outcomes = measure(recording, tmp_path, commits, restarts=restarts)
    assert not outcomes["wrong, confirmed"]
    if commits == 1 and not restarts:  # damage to the last commit is repairable
        # Right after a compaction, a lost page can be undetectable.
        exact = outcomes["exact, confirmed"] + outcomes["exact, just compacted"]
        assert exact + outcomes["exact, unconfirmed"] >= 0.95 * CUTS
        assert exact >= 0.6 * CUTS


def test_intact_commits_have_no_gaps(recording: Recording) -> None:
    assert not [step for step in recording.steps if find_readable(step / DATABASE).gaps]


def test_intact_commits_have_no_hidden_keys(recording: Recording) -> None:
    for step in recording.steps:
        wal = ScannedWal.read([dead.wal_in(step)])
        with Database(step / DATABASE) as db:
            assert not find_hidden_keys(step / DATABASE, db.meta, wal)


def test_last_branch_in_place_of_the_root_is_not_taken_for_a_compaction(
    recording: Recording, tmp_path: Path
) -> None:
    """That branch has every revision since the compaction, but few of the keys."""
    step = 20  # twelve commits after the first compaction
    data = recording.copy(step, tmp_path / "data")
    dead.copy_last_branch_over_root(data / DATABASE)
    assert outcome(recording, tmp_path, recording.state(step)).startswith("refused")
