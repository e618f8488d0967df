"""The check task: test whether hosts are suitable for etcd before deploying to them.

The rules and JSON fields that ``doctor`` shares with this task are also defined here.
"""

from statistics import median_high

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.remote.runs.run import Run
from etcdops.tasks.doctor import inspection
from etcdops.tasks.doctor.findings_table import Row, milliseconds, report, rules_by_name
from etcdops.tasks.doctor.inspection import WRITE_SECONDS, Inspection
from etcdops.tasks.doctor.rules import (
    backups,
    certificates,
    disk_space,
    hosts,
    latency,
    network,
    releases,
)

# The order affects the output, so rules that others depend on come first.
HOST_RULES = rules_by_name(
    hosts.hosts,
    hosts.machine,
    hosts.names,
    hosts.clock,
    disk_space.room,
    network.reach,
    hosts.data,
)
CHECK_RULES = {
    **HOST_RULES,
    "disk": latency.disk_before_deploy,
    **rules_by_name(hosts.account, releases.release, certificates.pki),
    "backup": backups.backup_key,
}


def check(run: Run) -> None:
    """Check the hosts, and raise an error if any rule reports an error or a warning."""
    cluster = inspection.with_release_errors(
        run, inspection.collect(run, WRITE_SECONDS)
    )
    report(run, CHECK_RULES, cluster, _row_with_disk)


def _host_row(member: Member, cluster: Inspection) -> Row:
    host = cluster.hosts.get(member.name)
    row = {
        "member": member.name,
        "address": member.address,
        "reached": host is not None,
    }
    if host is None:
        return row
    row |= {
        "machine": host.machine,
        "systemd": host.systemd,
        "clock_ms": round(1000 * host.clock[1]),
        "disk_free": host.free_space.get(paths.DATA_DIR, 0),
        "reach": [
            {"member": name, "port": port, "state": connection.state}
            for (name, port), connection in host.connections.items()
        ],
    }
    return row


def _row_with_disk(member: Member, cluster: Inspection) -> Row:
    """Return the host's JSON row plus its write latency, which only check measures."""
    row = _host_row(member, cluster)
    host = cluster.hosts.get(member.name)
    if host and (seconds := WRITE_SECONDS.of(host.view)):
        row["sync_ms"] = milliseconds(median_high(seconds))
    return row
