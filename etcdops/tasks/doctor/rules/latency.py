"""Rules for disk latency, peer latency and slow requests."""

from collections import Counter
from collections.abc import Iterator
from statistics import median_high

from etcdops.formats.etcd.releases import logs_slow_requests
from etcdops.formats.etcd.why_down import CHANGE_DISK
from etcdops.output import count
from etcdops.tasks.doctor.etcd_metrics import MIN_SAMPLES
from etcdops.tasks.doctor.inspection import WRITE_SECONDS, HostInspection, Inspection
from etcdops.tasks.doctor.rules import network
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, NotKnownYet
from etcdops.tasks.status.slow_requests import SLOW_REQUESTS

# Limits for the 99th percentile, in seconds: the recommended maximum, and the threshold
# of etcd's own alerts.
LIMITS = {
    "wal fsync": (0.010, 0.500),
    "backend commit": (0.025, 0.250),
    "round trip to its peers": (0.050, 0.150),  # 0.050 is half a heartbeat interval
}
MAX_OPEN_FILES_RATIO = 0.8  # of the process's open file limit
MAX_WRITE_SECONDS = 0.010  # etcd's recommendation for the 99th percentile
FASTER_DISK_HINT = (
    "etcd needs 10 ms or less, as on an SSD that no other busy program uses:"
    " docs/config.md#data-disks"
)
MAX_LOAD = 4  # per processor; the load includes processes waiting for the disk
SLOW_REQUEST_THRESHOLD = 100  # requests slower than 300 ms, per hour
TOO_FEW_SAMPLES = f"not known yet: fewer than {MIN_SAMPLES} samples since etcd started"


def disk_before_deploy(cluster: Inspection) -> FindingsAndSummary:
    """Check the latency of test writes to each host's disk.

    This is for hosts without a member. Once a member runs, ``disk`` uses its metrics.
    """
    medians = []
    for name, host in cluster.hosts.items():
        times = sorted(WRITE_SECONDS.of(host.view))
        if not times:
            yield Finding(
                "note",
                "could not measure its disk latency",
                name,
                "check that it has 1 MiB free",
            )
            continue
        # Round to the displayed precision, so that "10.0 ms" is never too slow.
        median = round(median_high(times), 4)
        slowest = round(times[len(times) * 99 // 100], 4)
        medians.append(median)
        if median > MAX_WRITE_SECONDS:
            text = (
                f"a typical write to its disk takes {1000 * median:.1f} ms, and the"
                f" slowest of 100 took {1000 * slowest:.1f} ms"
            )
            yield Finding("warning", text, name, FASTER_DISK_HINT)
        elif slowest > MAX_WRITE_SECONDS:
            text = (
                "most writes to its disk are fast enough, but the slowest of 100 took"
                f" {1000 * slowest:.1f} ms"
            )
            yield Finding("note", text, name, FASTER_DISK_HINT)
    if medians:
        yield f"a typical disk write takes at most {1000 * max(medians):.1f} ms"


def disk(cluster: Inspection) -> FindingsAndSummary:
    """Check the WAL fsync and backend commit latencies in the members' metrics."""
    for name, host in cluster.running.items():
        if host.metrics is None:
            yield Finding(
                "note",
                f"could not read its metrics: {host.metrics_error}",
                name,
                "check AllowTcpForwarding in its sshd_config, and listen-metrics-urls"
                " in cluster.settings",
            )
    hint = f"etcd needs a fast disk that no other busy program uses: {CHANGE_DISK}"
    yield from _latency_findings(cluster, "wal fsync", hint)
    yield from _latency_findings(cluster, "backend commit", hint)
    if cluster.running:
        yield _latency_summary(cluster, "wal fsync", "backend commit")


def peers(cluster: Inspection) -> FindingsAndSummary:
    """Check the round-trip time between members, and the number of open files.

    Connections count as open files.
    """
    slow_host = list(network.slow_host(cluster, LIMITS["round trip to its peers"][0]))
    yield from slow_host
    # A longer heartbeat interval would not help with a slow host or a bad link.
    if not (slow_host or network.bad_links(cluster)):
        yield from _latency_findings(
            cluster,
            "round trip to its peers",
            "raise heartbeat-interval and election-timeout in cluster.settings, then"
            " `inv deploy`",
        )
    for name, metrics in cluster.metrics.items():
        if metrics.open_files > MAX_OPEN_FILES_RATIO * metrics.max_files > 0:
            yield Finding(
                "warning",
                f"has {metrics.open_files} of {metrics.max_files} files open",
                name,
                "check which clients have so many connections open; or raise"
                " LimitNOFILE in cluster.unit, then `inv deploy`",
            )
    if cluster.running:
        yield _latency_summary(cluster, "round trip to its peers")


def high_load_hint(host: HostInspection) -> str:
    """Return a hint if the host is overloaded, and otherwise ''."""
    if host.load < MAX_LOAD * host.processors:
        return ""
    return (
        f"its host has a load of {host.load:.0f} on"
        f" {count(host.processors, 'processor')}: it needs more processors, or less"
        " work from other programs"
    )


def _latency_findings(cluster: Inspection, what: str, hint: str) -> Iterator[Finding]:
    recommended, alert_threshold = LIMITS[what]
    for name, metrics in cluster.metrics.items():
        p99 = metrics.p99.get(what, 0.0)
        if round(1000 * p99) > 1000 * recommended:  # compare the displayed value
            yield Finding(
                "warning" if p99 > alert_threshold else "note",
                f"p99 of {what} is {1000 * p99:.0f} ms since etcd started"
                f" (recommended: at most {1000 * recommended:.0f} ms)",
                name,
                f"{high_load_hint(cluster.hosts[name]) or hint}; afterwards, to"
                f" reset this figure: `inv restart {name}`",
            )


def _latency_summary(cluster: Inspection, *kinds: str) -> str:
    shown = []
    for what in kinds:
        known = [metrics.p99.get(what, 0.0) for metrics in cluster.metrics.values()]
        if any(known):
            shown.append(f"p99 of {what} is at most {1000 * max(known):.1f} ms")
    return ", ".join(shown) or NotKnownYet(TOO_FEW_SAMPLES)


def requests(cluster: Inspection) -> FindingsAndSummary:
    """Report a client that is responsible for most of the slow requests."""
    by_address = Counter[str]()
    for name, host in cluster.hosts.items():
        slow_requests = SLOW_REQUESTS.of(host.view)
        if isinstance(slow_requests, str):
            yield NotKnownYet(f"unknown for {name}: {slow_requests}")
            continue
        for (address, _), number in slow_requests.items():
            by_address[address] += number
    total = by_address.total()
    slow = f"{total:,} requests took more than 300 ms in the last hour"
    for address, number in by_address.items():
        if total >= SLOW_REQUEST_THRESHOLD and number > total / 2:
            yield Finding(
                "note",
                f"{slow}, {number:,} of them from {address}",
                hint="to see the keys involved: `inv who`",
            )
    # A count of zero would be misleading if no member logs slow requests.
    if any(map(logs_slow_requests, cluster.versions.values())):
        yield slow
