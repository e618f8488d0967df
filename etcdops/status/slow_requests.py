"""The requests that took etcd more than 300 ms, as files/slow-requests.sh reports them
from its journal."""

from __future__ import annotations

from collections import Counter

from etcdops import programs
from etcdops.hosts import script_report
from etcdops.hosts.probe import Probe

SlowRequests = Counter[tuple[str, str]]  # how many, by the client's address and folder


def parse(text: str) -> SlowRequests:
    requests: SlowRequests = Counter()
    slow = script_report.of_kind(script_report.rows(text), "slow")
    for address, number, folder in slow:
        requests[address, folder] += int(number)
    return requests


SLOW_REQUESTS = Probe(parse, programs.SLOW_REQUESTS)
