"""Parse the output of slow-requests.sh: the requests that took more than 300 ms."""

from collections import Counter

from etcdops import host_scripts
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report

SlowRequests = Counter[tuple[str, str]]  # counts by client address and key prefix


def parse(report: Report) -> SlowRequests | str:
    """Return the slow requests, or the reason why the log could not be read."""
    requests: SlowRequests = Counter()
    for address, number, prefix in report.of_kind("slow"):
        requests[address, prefix] += int(number)
    return report.get("log_unseen") or requests


SLOW_REQUESTS = Probe(parse, host_scripts.SLOW_REQUESTS)
