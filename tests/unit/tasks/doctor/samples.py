"""Sample member certificates and metrics for the `doctor` tests."""

from datetime import UTC, datetime, timedelta

from etcdops.pki.ca import CA, LeafRequest
from etcdops.tasks.doctor.etcd_metrics import Metrics, percentile_99
from tests.support.builders.cluster_state import NAMES, address

NOW = datetime(2026, 8, 20, 12, tzinfo=UTC)
DAY = timedelta(days=1)


def leaf(
    name: str = "etcd01",
    start: timedelta = -DAY,
    end: timedelta = 300 * DAY,
    at: str = "",
) -> str:
    """Return a member's PEM certificate; ``start`` and ``end`` are relative to NOW."""
    authority = CA.create("ca", "ecdsa-p256", 9999 * DAY, NOW - 1000 * DAY)
    request = LeafRequest("server", name, (at or address(name),))
    return authority.issue(
        request, "ecdsa-p256", end - start, NOW + start
    ).certificate_pem.decode()


GOOD = {name: leaf(name) for name in NAMES}


def histogram(**counts: int) -> float:
    """Return the p99 of a histogram. ``ms8=5`` means five events of up to 8 ms."""
    total, buckets = 0, []
    for name, count in counts.items():
        total += count
        buckets.append((int(name.removeprefix("ms")) / 1000, float(total)))
    return percentile_99([*buckets, (float("inf"), float(total))]) or 0.0


FIGURES = Metrics(
    {
        "wal fsync": histogram(ms1=200),
        "backend commit": histogram(ms2=200),
        "round trip to its peers": histogram(ms4=200),
    },
    leader_changes=1,
    uptime=9000,
)
