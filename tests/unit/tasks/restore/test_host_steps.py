"""The first revision after a restore, and the timeouts of its host steps."""

from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.formats.etcd.releases import BUMP
from etcdops.tasks.restore import host_steps

NOW = 1_800_000_000_000_000  # microseconds, used as a revision


@pytest.mark.parametrize(
    ("version", "seen", "first"),
    [
        ("3.6.16", 0, NOW),  # no earlier revision is known
        ("3.6.16", 5 * BUMP, NOW),  # restored several times by an earlier release
        ("3.6.16", NOW - 1, NOW),  # restored a moment ago
        ("3.6.16", NOW + 7, NOW + 7 + BUMP),  # the clock was ahead, or is behind
        ("3.5.10", 7, NOW),
        ("3.5.9", 7, 0),
        ("3.4.23", 250, 0),
        ("3.4.27", 250, NOW),
    ],
)
def test_restored_cluster_starts_above_every_seen_revision(
    version: str, seen: int, first: int
) -> None:
    assert host_steps.first_revision(version, seen, NOW / 1_000_000) == first


def test_revisions_stay_below_2_to_the_53_after_many_restores() -> None:
    """In many languages, JSON numbers are exact only up to 2^53.

    In this test, the clock is a day behind on every other restore.
    """
    seen = 0
    for number in range(1000):
        first = host_steps.first_revision(
            "3.6.16", seen, NOW / 1_000_000 + 60 * number - 86400 * (number % 2)
        )
        assert first > seen
        seen = first + 1000
    assert seen < 1 << 53


@pytest.mark.parametrize("step", ["halt", "undo"])
def test_etcd_gets_time_to_stop(step: Any) -> None:
    """An API server takes 30 s to stop, however short ssh.command_timeout is."""
    asked = []

    def run(*_: str, stdin: bytes, timeout: float | None) -> Any:
        asked.append(timeout)
        return SimpleNamespace(stdout="")

    host_steps.step(SimpleNamespace(run=run), step, "id")  # type: ignore[arg-type]
    host_steps.step(SimpleNamespace(run=run), "swap", "id")  # type: ignore[arg-type]
    assert asked == [host_steps.STOP_TIMEOUT, None]
