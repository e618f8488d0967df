"""Count how often each member has hashed its data, which pauses its writes."""

import re
from collections import Counter
from contextlib import closing
from http.client import HTTPSConnection

from tests.support.clients.writer import context
from tests.support.hosts import WAIT, Project

METRIC = re.compile(rb"(?m)^etcd_mvcc_hash_rev_duration_seconds_count (\d+)$")


def hash_counts(project: Project) -> Counter[str]:
    """Return the number of hashes since each member started."""
    tls = context(project.directory / "pki")
    counts = Counter[str]()
    for member in project.config["members"]:
        etcd = HTTPSConnection(member["address"], 2379, timeout=WAIT, context=tls)
        with closing(etcd):
            etcd.request("GET", "/metrics")
            (count,) = METRIC.findall(etcd.getresponse().read())
        counts[member["name"]] = int(count)
    return counts
