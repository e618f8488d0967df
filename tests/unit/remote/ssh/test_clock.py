"""Tests for the clock that follows the hosts' time."""

from datetime import UTC, datetime, timedelta

from etcdops.remote.ssh import Clock

HOUR = 3600.0


def hours_ahead(clock: Clock) -> int:
    return round((clock.now() - datetime.now(UTC)) / timedelta(hours=1))


def test_clock_follows_the_majority_of_hosts() -> None:
    """The control machine may be a laptop whose clock is wrong after a suspend."""
    clock = Clock()
    assert hours_ahead(clock) == 0
    for host, ahead in (("etcd01", -9 * HOUR), ("etcd02", HOUR), ("etcd03", HOUR)):
        clock.record_offset(host, ahead)
    assert hours_ahead(clock) == 1


def test_clock_is_continuous_when_the_local_time_is_corrected(clock) -> None:
    """A certificate that was just issued must not appear to be from the future."""
    hosts_clock = Clock()
    hosts_clock.record_offset("etcd01", -2 * HOUR)
    before = hosts_clock.now()
    clock.wall = clock.time() - 2 * HOUR
    hosts_clock.record_offset("etcd01", 0.0)
    hosts_clock.record_offset("etcd02", 0.0)
    assert timedelta(0) <= hosts_clock.now() - before < timedelta(minutes=1)
