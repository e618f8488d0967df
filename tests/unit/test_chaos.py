"""Helpers of the chaos tests: expected writes, client wait times and kill points."""

import random
import subprocess
import sys
from pathlib import Path

from etcdops.paths import ROOT
from tests.chaos.clients import Origin, Write, kept, longest
from tests.chaos.crash import boundaries, death, instead, sample


def write(cluster: str, revision: int) -> Write:
    return Write(f"{cluster}{revision}", 0.0, cluster, revision)


def test_restore_keeps_backed_up_writes_and_later_ones() -> None:
    writes = [
        write("a", 1),
        write("a", 5),
        write("a", 9),
        write("b", 1001),
        write("b", 1009),
        write("c", 2001),
    ]
    assert kept(writes, "a", {}) == {"a1", "a5", "a9"}
    once = {"b": Origin("a", 5)}
    assert kept(writes, "b", once) == {"a1", "a5", "b1001", "b1009"}
    assert kept(writes, "c", {**once, "c": Origin("b", 1001)}) == {
        "a1",
        "a5",
        "b1001",
        "c2001",
    }
    assert kept(writes, "c", {**once, "c": Origin("a", 1)}) == {"a1", "c2001"}


def test_longest_wait_is_clipped_to_the_window() -> None:
    times = [1.0, 2.0, 2.5, 9.0]
    assert longest(times, 0.0, 3.0) == 1.0
    assert longest(times, 2.0, 6.0) == 3.5
    assert longest(times, 3.0, 8.0) == 5.0


LOG = """\
1\tetcd01\tgate.ask
2\tetcd02\tgate.ask
1\ttook\t0.010
2\ttook\t0.020
3\tetcd01\tapply.push
3\ttook\t2.000
4\there\trename pki
5\there\trename pki
"""


def test_kill_points_surround_commands_and_split_long_ones() -> None:
    points = boundaries(LOG, random.Random(1))
    assert [f"{point.phase} {point.number}" for point in points] == [
        "before 1",
        "after 1",
        "before 2",
        "after 2",
        "before 3",
        "after 3",
        "within 3",
        "before 4",
        "before 5",
    ]
    assert [points[n].words for n in (0, 3, 7)] == [
        "before 1 gate.ask",
        "after 2 gate.ask",
        "before 1 rename pki",
    ]
    assert points[6].words == f"within 1 {points[6].delay:.3f} apply.push"
    assert 0.05 <= points[6].delay <= 2.0


def test_sample_covers_every_kind_before_repeating_one() -> None:
    points = boundaries(LOG, random.Random(1))
    for seed in range(20):
        chosen = sample(points, 6, random.Random(seed))
        assert len({point.kind for point in chosen}) == 6
        assert chosen == sorted(chosen, key=lambda point: (point.number, point.phase))
    assert sample(points, 8, random.Random(1)) != points
    assert sample(points, 9, random.Random(1)) == points


def test_actual_kill_point_is_read_from_the_run_log() -> None:
    points = boundaries(LOG, random.Random(1))
    second, push = (
        point
        for point in points
        if point.words in {"before 2 gate.ask", "before 1 apply.push"}
    )
    assert death(second, LOG) == second
    other = death(push, "1\tetcd01\tgate.ask\n2\tetcd03\tapply.push\n")
    assert other
    assert other.name == "etcd03 apply.push"
    assert death(second, "1\tetcd01\tgate.ask\n2\tetcd03\tapply.push\n") is None


def test_kill_within_a_command_is_missed_if_it_finished() -> None:
    (at,) = (
        point for point in boundaries(LOG, random.Random(1)) if point.phase == "within"
    )
    assert death(at, "3\tetcd01\tapply.push\n") == at
    assert death(at, LOG) is None


def test_missed_kill_point_tries_similar_ones_then_itself() -> None:
    points = boundaries(LOG, random.Random(1))
    at, *rest = points
    assert [point.words for point in instead(at, rest)] == [
        f"before {nth} gate.ask" for nth in (1, 2, 1)
    ]
    within = points[6]
    assert [point.delay for point in instead(within, [])] == [
        within.delay,
        within.delay / 10,
        within.delay / 100,
    ]


def test_crash_hook_patches_the_current_code(tmp_path: Path) -> None:
    """Only slow tests use the hook, so no other fast test would notice it breaking."""
    hook = ROOT / "tests/chaos/hook"
    code = "from etcdops.remote.ssh import Host; print(Host.run.__code__.co_filename)"
    done = subprocess.run(
        [sys.executable, "-c", code],
        env={"PYTHONPATH": f"{hook}:{ROOT}", "ETCDOPS_CRASH_LOG": f"{tmp_path}/log"},
        capture_output=True,
        text=True,
        start_new_session=True,
        timeout=60,
    )
    assert (done.stdout, done.stderr) == (f"{hook}/sitecustomize.py\n", "")
