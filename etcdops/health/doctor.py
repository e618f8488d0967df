"""doctor checks a cluster like an expert would; check does the same with hosts on which
there is no cluster yet.

Each host is asked in one round trip, all at the same time. Then each rule gets a line
of the table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from statistics import median_high
from typing import Any

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.errors import Unhealthy, reason_lines
from etcdops.health import checkup
from etcdops.health.checkup import Checkup
from etcdops.health.defrag import databases
from etcdops.health.doctor_rules import (
    backups,
    certificates,
    disk_space,
    hosts,
    latency,
    members,
    releases,
)
from etcdops.health.doctor_rules.rule import LEVELS, Finding, Rule
from etcdops.output import count
from etcdops.pki.handshake import Served
from etcdops.runs.run import Run

Row = dict[str, Any]  # of a JSON document
SERIOUS = ("error", "warning")


def _named(*rules: Rule) -> dict[str, Rule]:
    """The rules by the names of their functions, which the table and ``--json`` show: a
    new name breaks scripts."""
    return {rule.__name__: rule for rule in rules}


# In the order in which they are shown: first what the others depend on.
HOSTS = _named(
    hosts.hosts,
    hosts.machine,
    hosts.names,
    hosts.clock,
    disk_space.room,
    hosts.reach,
    hosts.data,
)
CHECK = {
    **HOSTS,
    "disk": latency.disk_before_deploy,
    **_named(hosts.account, releases.release, certificates.pki),
}
DOCTOR = HOSTS | _named(
    members.service,
    members.boot,
    members.membership,
    members.transport,
    members.leader,
    members.lag,
    members.alarms,
    members.config,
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
    backups.backup,
    backups.upkeep,
)
# They compare a host with what deploy would make of it.
OF_DEPLOY = {"machine", "boot", "config", "trust", "pki"}


def doctor(run: Run) -> None:
    """Check everything about the cluster; ``Unhealthy`` when something needs care."""
    cluster = checkup.collect(
        run, "schedule-status", "highest-revision", "slow-requests"
    )
    cluster = checkup.with_newest_backup(run, cluster)
    skipped = OF_DEPLOY if cluster.is_managed else set()
    rules = {name: rule for name, rule in DOCTOR.items() if name not in skipped}
    _report(run, rules, cluster, _member_row)


def check(run: Run) -> None:
    """Check the hosts before there is a cluster; ``Unhealthy`` when something needs
    care."""
    cluster = checkup.with_release_errors(run, checkup.collect(run, "disk-latency"))
    _report(run, CHECK, cluster, _host_row)


def _report(
    run: Run, rules: Mapping[str, Rule], cluster: Checkup, row: Callable[..., Row]
) -> None:
    """``row``: what the document has about a member."""
    results = apply(rules, cluster)
    lines = [line for result in results for line in result.lines]
    # as in the table, where one finding on three hosts is one line
    counts = Counter(state for state, _, _ in lines)
    troubles = [count(counts[level], level) for level in SERIOUS if counts[level]]
    document = {
        "cluster": run.config.cluster.name,
        "well": not troubles,
        "checks": [
            {"check": result.rule, "state": result.state, "summary": result.summary}
            for result in results
        ],
        "findings": [
            {
                "check": result.rule,
                "level": finding.level,
                "member": finding.host,
                "found": finding.message,
                "do": finding.hint,
            }
            for result in results
            for finding in result.findings
        ],
        "members": [row(member, cluster) for member in run.config.members],
    }
    run.emit(
        document, lambda: run.ui.table(("state", "check", "result; what to do"), lines)
    )
    cluster.hosts.raise_errors()
    if troubles:
        where = [result.rule for result in results if result.state in SERIOUS]
        raise Unhealthy(
            f"{' and '.join(troubles)}: {', '.join(where)}",
            hint="each line of the table says what to do",
        )


@dataclass(frozen=True)
class RuleResult:
    """The findings of a rule; the summary only if there are none."""

    rule: str
    findings: tuple[Finding, ...]
    summary: str = ""

    @property
    def state(self) -> str:
        """The worst level; without any, whether something was seen at all."""
        return min(
            (finding.level for finding in self.findings),
            key=LEVELS.index,
            default="ok" if self.summary else "unseen",
        )

    @property
    def lines(self) -> list[tuple[str, str, str]]:
        """A line for each finding, together with all hosts that have it."""
        if not self.findings:
            return [(self.state, self.rule, self.summary or "could not be checked")]
        return [
            (level, self.rule, line)
            for level in LEVELS
            for line in reason_lines(
                finding.reason for finding in self.findings if finding.level == level
            )
        ]


def apply(rules: Mapping[str, Rule], cluster: Checkup) -> list[RuleResult]:
    """Apply the rules in their order.

    If two rules have the same finding, only the first result shows it.
    """
    seen: set[Finding] = set()
    results = []
    for name, rule in rules.items():
        findings = []
        summary = ""
        for answer in rule(cluster):
            if isinstance(answer, str):
                summary = summary or answer
            elif answer not in seen:
                seen.add(answer)
                findings.append(answer)
        results.append(RuleResult(name, tuple(findings), "" if findings else summary))
    return results


def _host_row(member: Member, cluster: Checkup) -> Row:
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
    if host.write_seconds:
        row["sync_ms"] = _milliseconds(median_high(host.write_seconds))
    return row


def _member_row(member: Member, cluster: Checkup) -> Row:
    """The row of the host, and what is known of the member on it."""
    row = _host_row(member, cluster)
    host = cluster.hosts.get(member.name)
    if host is None:
        return row
    metrics = host.metrics
    row |= {
        "running": host.is_running,
        "at_boot": host.unit.enabled == "enabled",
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
        }
    if metrics:
        row |= {
            "fsync_p99_ms": _milliseconds(metrics.p99.get("wal fsync")),
            "commit_p99_ms": _milliseconds(metrics.p99.get("backend commit")),
            "round_trip_p99_ms": _milliseconds(
                metrics.p99.get("round trip to its peers")
            ),
        }
    # the fields have these names whatever the ports are
    for port, path in ((2379, paths.SERVER), (2380, paths.PEER)):
        on_disk = host.certificates.get(path, "")
        served = host.served.get(path, Served()).certificate
        row[f"days_left_{port}"] = certificates.days_left(on_disk, cluster.now)
        row[f"served_days_left_{port}"] = certificates.days_left(served, cluster.now)
    return row


def _milliseconds(seconds: float | None) -> float | None:
    return None if seconds is None else round(1000 * seconds, 2)
