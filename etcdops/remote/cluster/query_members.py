"""Query the status of members, each on its own host and in a single round trip."""

import time
from collections.abc import Collection

from etcdops import host_scripts
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.hung_data import require_responsive_data
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.remote.hosts.facts import (
    QUERIES,
    parse_member_view,
    parse_time,
    with_queries,
)
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host, retry_if_lost


def query_members(
    run: Run,
    names: Collection[str] | None = None,
    queries: str = QUERIES,
    also: Probes = (),
) -> Views:
    """Query the members ``names`` (default: all) in parallel."""
    return run.fleet.try_all(lambda host: query_member(host, queries, also), names)


def query_member(host: Host, queries: str = QUERIES, also: Probes = ()) -> View:
    """Run ``queries`` and the probes in ``also`` against the member on ``host``.

    Raise ``Denied`` if etcd rejects our credentials.
    """
    program = with_queries(host_scripts.STATUS, queries, also)
    report = Report(retry_if_lost(lambda: host.run_with_credentials(program)).stdout)
    require_responsive_data(report)
    if ended := report.get("ended"):
        host.record_clock_offset(parse_time(ended) - time.time())
    view = parse_member_view(report, also)
    if denied := host.credentials.denial(view.error):
        raise denied
    return view
