"""The time by the clocks of the hosts."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

import pytest

from etcdops.remote.ssh import Clock

HOUR = 3600.0


def hours_ahead(clock: Clock) -> int:
    return round((clock.now() - datetime.now(UTC)) / timedelta(hours=1))


def test_the_time_is_that_of_most_hosts() -> None:
    """This machine may be a laptop that has slept."""
    clock = Clock()
    assert hours_ahead(clock) == 0
    for host, ahead in (("etcd01", -9 * HOUR), ("etcd02", HOUR), ("etcd03", HOUR)):
        clock.record_offset(host, ahead)
    assert hours_ahead(clock) == 1


def test_the_time_goes_on_when_this_machine_is_set_right(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """What was issued a moment ago must not be from the future."""
    clock = Clock()
    clock.record_offset("etcd01", -2 * HOUR)
    before, real = clock.now(), time.time
    monkeypatch.setattr(time, "time", lambda: real() - 2 * HOUR)
    clock.record_offset("etcd01", 0.0)
    clock.record_offset("etcd02", 0.0)
    assert timedelta(0) <= clock.now() - before < timedelta(minutes=1)
