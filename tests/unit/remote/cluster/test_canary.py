"""Tests for the canary: parsing its output, its report, and when it stops a run."""

import time
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdops.errors import HostError, Unhealthy
from etcdops.remote.cluster.canary import (
    Canary,
    CanaryReport,
    LeaseRenewalFailure,
    Write,
    longest_gap,
    pause_for,
    running_canary,
)
from etcdops.remote.ssh import line_splitter
from tests.support.builders.runs import build_run

# Each write is (time, duration, attempts). A negative time marks a failed write.
WRITES: dict[str, tuple[list[tuple[float, float, int]], float, CanaryReport]] = {
    "none": ([], 0.0, CanaryReport(0, 0, 0, 0, 0.0, 0.0)),
    "one": ([(10.0, 0.02, 1)], 0.0, CanaryReport(1, 0, 0, 0, 0.0, 0.02)),
    "even": (
        [(10.0, 0.02, 1), (10.5, 0.02, 1), (11.0, 0.02, 1)],
        0.5,
        CanaryReport(3, 0, 0, 0, 0.5, 0.02),
    ),
    "one was tried again": (
        [(10.0, 0.02, 1), (12.0, 1.9, 3)],
        2.0,
        CanaryReport(2, 0, 1, 0, 2.0, 1.9),
    ),
    "one failed in the middle": (
        [(10.0, 0.02, 1), (-21.0, 10.0, 9), (21.5, 0.02, 1)],
        11.5,
        CanaryReport(2, 1, 0, 0, 11.5, 0.02, why="no"),
    ),
    "the first one failed": (
        [(-21.0, 10.0, 9), (21.5, 0.02, 1)],
        10.5,
        CanaryReport(1, 1, 0, 0, 10.5, 0.02, why="no"),
    ),
    "all failed": (
        [(-21.0, 10.0, 9), (-31.0, 10.0, 9)],
        20.0,
        CanaryReport(0, 2, 0, 0, 20.0, 0.0, why="no"),
    ),
}


@pytest.mark.parametrize(("rows", "gap", "report"), WRITES.values(), ids=WRITES.keys())
def test_report_summarizes_writes(
    rows: list[tuple[float, float, int]], gap: float, report: CanaryReport
) -> None:
    writes = [
        Write(at > 0, abs(at), took, tries, "" if at > 0 else "no")
        for at, took, tries in rows
    ]
    assert longest_gap(writes) == pytest.approx(gap)
    assert CanaryReport.of([writes]) == report


def test_p99_ignores_one_slow_write_in_a_hundred_but_not_two() -> None:
    usual = [Write(True, n / 10, 0.02, 1) for n in range(1, 100)]
    assert CanaryReport.of([[*usual, Write(True, 10.0, 3.0, 1)]]).p99 == 0.02
    assert (
        CanaryReport.of(
            [[*usual[1:], Write(True, 10.0, 3.0, 1), Write(True, 10.1, 3.0, 1)]]
        ).p99
        == 3.0
    )


LINES: dict[str, tuple[str, Write | None]] = {
    "acknowledged": ("ok\t123456\t3\t1\t", Write(True, 1234.56, 0.03, 1)),
    "tried again": (
        "ok\t123456\t203\t2\ttransport is closing",
        Write(True, 1234.56, 2.03, 2, "transport is closing"),
    ),
    "failed": (
        "failed\t123456\t1001\t7\tetcdserver: no leader",
        Write(False, 1234.56, 10.01, 7, "etcdserver: no leader"),
    ),
    "the count": ("version\t17", None),
    "cut short": ("ok\t1234", None),
    "nothing": ("", None),
}


def make_canary(max_gap: float = 1.0) -> Canary:
    """Return a canary that has started on a host."""
    canary = Canary(
        cast(Any, SimpleNamespace(max_gap=max_gap, command="inv restart --canary"))
    )
    canary.start_next_host()
    return canary


def feed(canary: Canary, *pieces: bytes) -> None:
    """Pass ``pieces`` to the canary as output of the script on its current host."""
    take = line_splitter(canary.read)
    for piece in pieces:
        take(piece)


@pytest.mark.parametrize(("line", "write"), LINES.values(), ids=LINES.keys())
def test_output_line_is_parsed_into_a_write(line: str, write: Write | None) -> None:
    canary = make_canary()
    feed(canary, f"{line}\n".encode())
    assert canary._writes == [[write] if write else []]


def test_output_may_be_split_anywhere_and_lost_writes_are_counted() -> None:
    canary = make_canary()
    feed(canary, b"ok\t100\t2\t1\t\nok\t15", b"0\t2\t1\t\n", b"version\t1\n")
    assert canary.report() == CanaryReport(2, 0, 0, 1, 0.5, 0.02)


@pytest.mark.parametrize(("version", "lost"), [(b"2", 0), (b"1", 1)])
def test_write_count_restarts_after_the_lease_expires(
    version: bytes, lost: int
) -> None:
    canary = make_canary()
    write = b"ok\t100\t2\t1\t\n"
    feed(canary, 5 * write, b"expired\n", 2 * write, b"version\t%s\n" % version)
    assert canary.report().lost == lost


def test_clocks_of_two_hosts_are_not_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [50.0]
    monkeypatch.setattr(
        "etcdops.remote.cluster.canary.time", SimpleNamespace(monotonic=lambda: now[0])
    )
    canary = make_canary()
    feed(canary, b"ok\t100\t2\t1\t\n")
    now[0] = 53.0
    canary.start_next_host()
    feed(canary, b"ok\t999900\t2\t1\t\n")  # a host with a longer uptime
    report = canary.report()
    assert (report.gap, report.unwatched) == (0.0, pytest.approx(2.98))


def test_check_counts_the_time_since_the_last_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = [50.0]
    monkeypatch.setattr(
        "etcdops.remote.cluster.canary.time", SimpleNamespace(monotonic=lambda: now[0])
    )
    canary = make_canary(max_gap=1.0)
    feed(canary, b"ok\t100\t2\t1\t\n")
    now[0] = 50.9
    canary.check()
    now[0] = 51.1
    with pytest.raises(Unhealthy) as caught:
        canary.check()
    assert "writes stalled for 1.1 s" in str(caught.value)
    assert caught.value.hint.endswith("then `inv restart --canary`")


@pytest.mark.parametrize(("max_gap", "pause"), [(0.2, 0.01), (5, 0.25), (600, 0.25)])
def test_pause_neither_exceeds_max_gap_nor_hides_a_stall(
    max_gap: float, pause: float
) -> None:
    assert pause_for(max_gap) == pytest.approx(pause)


LOCKS = {  # lease renewal failure, --max-gap, whether the run stops
    "a short trouble": ("300\tno answer", 5.0, False),
    "for longer than writes may wait": ("510\tno answer", 5.0, True),
    "for longer than Patroni waits": ("1010\tno answer", 60.0, True),
    "gone": ("3000\tlease not found", 60.0, True),
}


@pytest.mark.parametrize(("line", "max_gap", "stops"), LOCKS.values(), ids=LOCKS.keys())
def test_a_run_stops_before_locks_are_lost(
    line: str, max_gap: float, stops: bool
) -> None:
    canary = make_canary(max_gap)
    feed(canary, f"lock\t{line}\nlock\t110\tno answer\nok\t100\t2\t1\t\n".encode())
    with pytest.raises(Unhealthy, match="stopped: a lock ") if stops else nullcontext():
        canary.check()


def test_report_as_text_and_json() -> None:
    assert (
        str(CanaryReport(41, 0, 2, 0, 0.1234, 0.05))
        == "41 writes, 0 failed, 2 retried; longest gap 0.12 s, p99 0.05 s"
    )
    lost = CanaryReport(41, 1, 2, 3, 12.0, 0.05, 2.5, "no leader")
    assert (
        str(lost)
        == "41 writes, 1 failed (no leader), 2 retried, at least 3 LOST; longest gap"
        " 12.00 s, p99 0.05 s; no writes for 2.5 s, because the canary's host did"
        " not respond"
    )
    gone = CanaryReport(
        41, 0, 0, 0, 0.1, 0.05, lock=LeaseRenewalFailure(30.0, "lease not found")
    )
    assert str(gone).endswith("; a lock was lost (lease not found)")
    assert lost.document == {
        "writes": 41,
        "failed": 1,
        "retried": 2,
        "lost": 3,
        "longest_gap_s": 12.0,
        "p99_s": 0.05,
        "unwatched_s": 2.5,
        "lock_not_renewed_s": 0.0,
    }


def test_the_script_is_told_to_switch_the_scheme() -> None:
    canary = make_canary()
    words = canary._stdin()
    assert [next(words) for _ in range(2)] == [b"", b""]
    canary.switch_scheme()
    assert next(words) == b"over\n"
    canary._stop.set()
    assert list(words) == []


class Host:
    """A fake ``ssh.Host`` that acknowledges three writes and then waits for EOF."""

    def __init__(self, *, lost: bool = False) -> None:
        self.lost = lost

    def run_with_credentials(
        self, script: str, *args: str, stdin: Any, relay: Any, **_: Any
    ) -> None:
        relay[0](b"ok\t100\t2\t1\t\nok\t110\t2\t1\t\nok\t120\t2\t1\t\n")
        if self.lost:
            raise HostError("the connection was lost")
        for _ in stdin:
            pass
        relay[0](b"version\t3\n")


def test_running_canary_fails_over_and_prints_its_report() -> None:
    said: list[str] = []
    no_check = lambda: None  # noqa: E731
    run = build_run(
        max_gap=5.0,
        check_canary=no_check,
        without="etcd03",
        fleet={"etcd01": Host(lost=True), "etcd02": Host()},
        ui=SimpleNamespace(line=said.append),
    )
    with running_canary(run) as canary:
        assert canary
        deadline = time.monotonic() + 10
        while canary.report().writes < 6 and time.monotonic() < deadline:
            time.sleep(0.01)
        run.check_canary()
    assert run.check_canary is no_check
    assert [line.partition(";")[0] for line in said] == [
        "canary: 6 writes, 0 failed, 0 retried"
    ]
