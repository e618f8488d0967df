"""Parse the etcd metrics that doctor uses, such as disk and peer latency."""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

SAMPLE = re.compile(r"(?m)^(\w+)(?:\{([^}]*)\})? (\S+)$")
# The latency histograms that doctor checks, keyed by the label used in messages.
HISTOGRAMS = {
    "wal fsync": "etcd_disk_wal_fsync_duration_seconds",
    "backend commit": "etcd_disk_backend_commit_duration_seconds",
    "round trip to its peers": "etcd_network_peer_round_trip_time_seconds",
}
MIN_SAMPLES = 100  # a 99th percentile needs at least 100 observations


def percentile_99(buckets: Sequence[tuple[float, float]]) -> float | None:
    """Return the 99th percentile of a histogram, or None if it has too few samples.

    Like Prometheus, assume that observations are evenly distributed within a bucket,
    and return the highest finite bound if the percentile falls in the +Inf bucket.

    Args:
        buckets: Pairs of an upper bound in seconds and a cumulative count, in ascending
            order. The last bucket counts all observations.
    """
    total = buckets[-1][1] if buckets else 0
    if total < MIN_SAMPLES:
        return None
    rank = 0.99 * total
    before = limit = 0.0
    for upper, count in buckets:
        if count >= rank:
            break
        before = count
        limit = upper
    if upper == float("inf"):
        return limit
    return limit + (upper - limit) * (rank - before) / (count - before)


@dataclass(frozen=True)
class Metrics:
    """The metrics of one etcd process. Counters and histograms cover its lifetime.

    Attributes:
        p99: The 99th percentile latencies in seconds, keyed like ``HISTOGRAMS``.
            Histograms with too few samples are omitted.
    """

    p99: Mapping[str, float] = field(default_factory=dict)
    leader_changes: int = 0
    uptime: float = 0.0  # seconds; 0 if unknown
    open_files: int = 0
    max_files: int = 0
    watchers: int = 0
    memory: int = 0  # bytes


def parse_metrics(text: str, now: float) -> Metrics:
    """Parse a /metrics response in the Prometheus text format.

    ``now`` is the current Unix time according to the host's clock.
    """
    # Samples that differ only in their labels are summed.
    values: dict[str, float] = defaultdict(float)
    buckets: dict[str, dict[float, float]] = defaultdict(lambda: defaultdict(float))
    for name, labels, value in SAMPLE.findall(text):
        if limit := re.search(r'\ble="([^"]*)"', labels):
            buckets[name][float(limit[1])] += float(value)
        else:
            values[name] += float(value)

    p99 = {
        what: percentile_99(sorted(buckets[f"{name}_bucket"].items()))
        for what, name in HISTOGRAMS.items()
    }
    started = values["process_start_time_seconds"]
    return Metrics(
        p99={what: seconds for what, seconds in p99.items() if seconds is not None},
        leader_changes=int(values["etcd_server_leader_changes_seen_total"]),
        uptime=max(0.0, now - started) if started else 0.0,
        open_files=int(values["process_open_fds"]),
        max_files=int(values["process_max_fds"]),
        watchers=int(values["etcd_debugging_mvcc_watcher_total"]),
        memory=int(values["process_resident_memory_bytes"]),
    )
