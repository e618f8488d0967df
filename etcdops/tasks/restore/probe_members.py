"""Probe members to which there is no SSH connection, from the hosts that have one.

A firewall may block the client port between members. A member that is running behind
one is *shielded*: it accepts connections on its peer port, but cannot be queried.
"""

from collections.abc import Collection
from typing import NamedTuple

from etcdops import host_scripts
from etcdops.config.types import HostPort
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.remote.firewall.host_ports import CONNECT_TIMEOUT, parse_connections
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

# Reports each argument after the query whose endpoints respond. A member reports an
# alarm only if it has a quorum. The ports are tested at the same time, so that hosts
# that are off cause only one delay.
PROBE_SCRIPT = host_scripts.CLIENT.including("reach").then("""
query=$1
shift
for urls; do
    {
        output=$(etcdctl --endpoints="$urls" $SECURE --dial-timeout=4s \\
            --command-timeout=3s endpoint "$query" 2>&1) ||
            case $output in *'Active Alarm(s)'*) ;; *) exit ;; esac
        report "responds$tab$urls" yes
    } &
done
each_port reach
wait
""")


class Probed(NamedTuple):
    """The members by their reaction to a query.

    Attributes:
        silent: The members that did not respond, although their peer port is open.
        shielded: The silent members whose client port is closed.
    """

    responding: list[ClusterMember]
    silent: list[ClusterMember]
    shielded: list[ClusterMember]


def probe_members(
    run: Run, facts: Facts, members: Collection[ClusterMember], query: str
) -> Probed:
    """Send ``query`` to ``members`` from each host, and combine the results."""
    if not members:
        return Probed([], [], [])
    targets = [
        f"{endpoint.host} {endpoint.host} {endpoint.port}"
        for member in members
        for endpoint in map(HostPort.of, (*member.client_urls, *member.peer_urls))
    ]
    script = PROBE_SCRIPT.with_variables(
        PATIENCE=CONNECT_TIMEOUT, TARGETS="\n".join(targets)
    )

    def probe(host: Host) -> Report:
        urls = map(client_urls, members)
        result = host.run_with_credentials(script, query, *urls, check=False)
        return Report(result.stdout)

    # A host with data also has etcdctl and certificates.
    query_hosts = [name for name, fact in facts.items() if fact.has_data]
    reports = run.fleet.all(probe, query_hosts).values()
    responded = {urls for report in reports for urls, _ in report.of_kind("responds")}
    open_ports = {
        endpoint
        for report in reports
        for endpoint, connection in parse_connections(report).items()
        if connection.state == "open"
    }

    def is_open(urls: Collection[str]) -> bool:
        return not open_ports.isdisjoint(map(HostPort.of, urls))

    responding = [member for member in members if client_urls(member) in responded]
    silent = [
        member
        for member in members
        if member not in responding and is_open(member.peer_urls)
    ]
    shielded = [member for member in silent if not is_open(member.client_urls)]
    return Probed(responding, silent, shielded)


def client_urls(member: ClusterMember) -> str:
    return ",".join(member.client_urls)
