"""The doctor task: diagnose problems in a cluster.

The task inspects all hosts in parallel, reads the applications' keys and the backup
store, and then applies the rules to the results.
"""

from dataclasses import replace

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.member_wal import WALS
from etcdops.remote.cluster.handshake import HandshakeResult
from etcdops.remote.hosts.connected_clients import CONNECTED
from etcdops.remote.hosts.restart_state import NEXT_START
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import unused_settings
from etcdops.tasks.doctor import inspection
from etcdops.tasks.doctor.check_hosts import HOST_RULES, _host_row
from etcdops.tasks.doctor.findings_table import Row, milliseconds, report, rules_by_name
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rejections import REJECTIONS
from etcdops.tasks.doctor.rules import (
    applications,
    backups,
    certificates,
    disk_space,
    latency,
    members,
    rejected,
    releases,
)
from etcdops.tasks.repair.plan import RepairPlan
from etcdops.tasks.space.defrag import databases
from etcdops.tasks.status.collect import collect_situation
from etcdops.tasks.status.slow_requests import SLOW_REQUESTS
from etcdops.tasks.status.unenforced import read_limits
from etcdops.tasks.status.verdict import evaluate

DOCTOR_RULES = HOST_RULES | rules_by_name(
    members.service,
    members.restart,
    members.boot,
    members.membership,
    members.transport,
    members.leader,
    members.lag,
    members.alarms,
    members.config,
    members.settings,
    releases.version,
    releases.release,
    disk_space.database,
    latency.disk,
    latency.peers,
    latency.requests,
    certificates.certificates,
    certificates.served,
    certificates.trust,
    certificates.pki,
    certificates.clients,
    certificates.revoked,
    rejected.rejected,
    applications.access,
    applications.applications,
    applications.watchers,
    backups.backup,
    backups.folder,
    backups.upkeep,
)
# These rules compare a host with what deploy would set up, so they do not apply when
# another tool runs the members.
DEPLOY_ONLY_RULES = {"machine", "boot", "config", "trust", "pki"}


def doctor(run: Run, *, show_all: bool = False) -> None:
    """Check the cluster, and raise an error if any rule reports an error or warning."""
    cluster = inspection.collect(
        run, *rollback.PROBES, WALS, NEXT_START, SLOW_REQUESTS, REJECTIONS, CONNECTED
    )
    cluster = replace(cluster, unused_settings=unused_settings.find(run, cluster.hosts))
    cluster = replace(cluster, limits=read_limits(run, cluster.answers))
    cluster = inspection.with_applications(run, cluster)
    cluster = inspection.with_newest_backup(run, cluster)
    skipped = DEPLOY_ONLY_RULES if cluster.runtime.in_container else set()
    rules = {name: rule for name, rule in DOCTOR_RULES.items() if name not in skipped}
    plan = _repair_plan(run, cluster)
    report(
        run, rules, cluster, _member_row, show_all=show_all, in_full=show_all, plan=plan
    )


def _repair_plan(run: Run, cluster: Inspection) -> RepairPlan:
    """Return the plan that status would print, without any cost if all is well."""
    hosts = cluster.hosts.values()
    is_well = check_health(run.config.names, cluster.answers) and not any(
        host.next_start.lost or host.runs_foreign_etcd for host in hosts
    )
    # A member that rejects our credentials reveals nothing about its health.
    if is_well or any(host.denied for host in hosts):
        return RepairPlan()
    return evaluate(collect_situation(run, cluster.answers)).plan


def _member_row(member: Member, cluster: Inspection) -> Row:
    """Return the host's JSON row, extended with the state of its member."""
    row = _host_row(member, cluster)
    host = cluster.hosts.get(member.name)
    if host is None:
        return row
    metrics = host.metrics
    row |= {
        "running": host.is_running,
        "at_boot": "enabled" in (host.unit.enabled, host.unit.adopted_enabled),
        "restarts": host.restarts,
    }
    if status := host.view.status:
        row |= {
            "version": status.version,
            "role": status.role,
            "db_size": status.db_size,
            "db_in_use": status.db_in_use,
            "quota": databases(cluster.hosts)[member.name].quota,
            "leader_changes": metrics.leader_changes if metrics else None,
            "memory": metrics.memory if metrics else None,
        }
    if metrics:
        row |= {
            "fsync_p99_ms": milliseconds(metrics.p99.get("wal fsync")),
            "commit_p99_ms": milliseconds(metrics.p99.get("backend commit")),
            "round_trip_p99_ms": milliseconds(
                metrics.p99.get("round trip to its peers")
            ),
        }
    # The field names always use the default ports, even if others are configured.
    for port, path in ((2379, paths.SERVER), (2380, paths.PEER)):
        on_disk = host.certificates.get(path, "")
        served = host.served.get(path, HandshakeResult()).certificate
        row[f"days_left_{port}"] = certificates.days_left(on_disk, cluster.now)
        row[f"served_days_left_{port}"] = certificates.days_left(served, cluster.now)
    return row
