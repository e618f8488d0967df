"""The requests that took etcd more than 300 ms, as slow-requests.sh reports them
from its log."""

from __future__ import annotations

from collections import Counter

from etcdops import host_scripts
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report

SlowRequests = Counter[tuple[str, str]]  # how many, by the client's address and folder


def parse(report: Report) -> SlowRequests | str:
    """The requests, or why the log does not tell them."""
    requests: SlowRequests = Counter()
    for address, number, prefix in report.of_kind("slow"):
        requests[address, prefix] += int(number)
    return report.get("log_unseen") or requests


SLOW_REQUESTS = Probe(parse, host_scripts.SLOW_REQUESTS)
