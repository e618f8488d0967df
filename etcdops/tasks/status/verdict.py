"""Evaluate the state that status has collected, without doing any I/O."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.errors import CommandTimeout, Reason
from etcdops.formats.etcd import messages, restore_state, runtime
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.cluster_health import (
    check_health,
    has_missed_election,
    unfinished_members,
)
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.hung_data import HungData
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_lost_quorum,
    has_quorum,
    statuses_of,
)
from etcdops.formats.etcd.releases import unsupported_release_reason
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.why_down import Fault
from etcdops.formats.etcd.why_unhealthy import unhealthy_members, why_unhealthy
from etcdops.pki import read_certificate
from etcdops.pki.layout import CLIENT_CA
from etcdops.pki.renewal import valid_until
from etcdops.recovery.plan.catalog import with_hosts
from etcdops.recovery.plan.recovery_window import (
    earliest_restore_time,
)
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.snapshots.schedule_status import ScheduleStatus
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight, runtime_support, tls_stage
from etcdops.remote.hosts.member_certificates import CERTIFICATES
from etcdops.remote.hosts.preflight.restart_safety import DISK_FULL, Risk, lack_of_space
from etcdops.remote.hosts.restart_state import NEXT_START
from etcdops.remote.hosts.tls_stage import STAGE
from etcdops.remote.ssh import CommandKilled
from etcdops.tasks.repair.cluster_state import RENEWABLE, ClusterState
from etcdops.tasks.repair.plan import RepairPlan, plan_repair
from etcdops.tasks.status import quota
from etcdops.tasks.status.collect import Situation
from etcdops.tasks.status.restore_source import restore_source
from etcdops.tolerated import report_tolerated

Row = dict[str, Any]  # one member, as printed by --json
DAMAGED_CERTIFICATE = Reason("its certificate is damaged", "`inv distribute`")


@dataclass(frozen=True)
class Verdict:
    """The conclusions that status draws from a ``Situation``.

    Attributes:
        reasons: The reasons why the cluster is unhealthy.
        unplanned: Those of the ``reasons`` that ``plan`` does not cover.
        backup_reasons: Other problems that make status fail, mostly with backups.
        scheduled: The state of the scheduled backups on the hosts, if any.
        back_to: The earliest time that can be restored, if known.
        cost: The data that would be lost with all hosts, or '' if unknown.
    """

    rows: Sequence[Row]
    reasons: Sequence[Reason]
    plan: RepairPlan
    unplanned: Sequence[Reason]
    backup_reasons: Sequence[Reason]
    warnings: Sequence[Reason]
    scheduled: ScheduleStatus | None
    back_to: datetime | None
    cost: str


def evaluate(situation: Situation) -> Verdict:
    views = situation.views
    store = situation.store
    rows = _rows(situation)
    reasons = [
        _for_runtime(reason, views) for reason in situation.split or _reasons(situation)
    ]
    state = cluster_state(situation)
    plan = plan_repair(state)
    scheduled = schedule_status.summarize(views)
    catalog = with_hosts(store.catalog, views, [], situation.known_loss, situation.now)
    back_to = earliest_restore_time(catalog, views, store.avoided)
    if restore := running_restore(views):
        return Verdict(
            rows=rows,
            reasons=[restore] if reasons else [],
            plan=plan,
            unplanned=[],
            backup_reasons=[],
            warnings=[],
            scheduled=scheduled,
            back_to=back_to,
            cost="",
        )
    is_empty = bool(views) and all(view.is_new for view in views.values())
    warnings = [*_warnings(views), *situation.warnings]
    warnings += _expiring(situation, is_outage=False)
    backup_reasons = [*scheduled.reasons] if scheduled else []
    backup_reasons += _too_new(situation)
    continuous = situation.config.backup.continuous
    if error := situation.store_error:
        unknown = Reason(f"could not read the store: {error}", error.hint)
        # The store has to be available at all times only with continuous backups.
        if continuous:
            backup_reasons.append(unknown)
        else:
            warnings.append(unknown)
    else:
        backup_reasons += store.reasons(continuous)
    return Verdict(
        rows=rows,
        reasons=reasons,
        plan=plan,
        unplanned=_unplanned(reasons, state, plan) if plan else reasons,
        backup_reasons=backup_reasons,
        warnings=warnings,
        scheduled=scheduled,
        back_to=back_to,
        cost="" if error or is_empty else store.cost,
    )


def cluster_state(situation: Situation) -> ClusterState:
    """Return the input of the repair plan."""
    views = situation.views
    starts = views.map(NEXT_START.of)
    risks = [risk for risk in _risks(views) if risk.endangers_data]
    deleted = [risk for risk in risks if risk.refusal.kind == "files-lost"]
    unsafe = [risk.reason for risk in risks if risk not in deleted]
    # Restoring the quorum cannot wait for a member that it does not restart.
    hazards = [
        reason
        for reason in unsafe
        if views[reason.host].status and not has_quorum(views)
    ]
    decisions = [
        *(reason for reason in unsafe if reason not in hazards),
        *situation.lost_writes,
        *_unfinished_restores(views),
    ]
    # While every member serves, these are ordinary findings with their own hints.
    if not unhealthy_members(views):
        decisions = []
    closed = [port for port in situation.closed_ports if port.is_harmful]
    return ClusterState(
        situation.config,
        views,
        runtimes=views.map(lambda view: CERTIFICATES.of(view).runtime),
        recorded_members=[
            start.member_names for start in starts.values() if start.member_names
        ],
        has_formed=any(start.has_identity for start in starts.values())
        or bool(statuses_of(views)),
        closed_ports=closed if any(port.is_for_peers for port in closed) else (),
        expired=[*_expiring(situation, is_outage=True)],
        full_disks=[
            Reason(problem, host=name, kind=DISK_FULL)
            for name, start in starts.items()
            if (problem := lack_of_space(start))
        ],
        hazards=hazards,
        stalled=[
            name
            for name, error in views.errors.items()
            if isinstance(error, CommandKilled | CommandTimeout)
        ],
        deleted_files=[risk.reason for risk in deleted],
        decisions=[
            _for_runtime(reason, views) for reason in situation.split or decisions
        ],
        stored=situation.stored,
        never_joined=[name for name, start in starts.items() if not start.has_identity],
        backup=restore_source(situation),
    )


def _unplanned(
    reasons: Sequence[Reason], state: ClusterState, plan: RepairPlan
) -> list[Reason]:
    """Omit the reasons that the plan states, or that its steps remove."""
    covered = [
        *plan.problems,
        *unhealthy_members(state.views),
        *unfinished_members(state.config.names, state.views),
        *(port.reason for port in state.closed_ports),
    ]
    planned = {(problem.host, problem.kind) for problem in covered if problem.kind}
    return [reason for reason in reasons if (reason.host, reason.kind) not in planned]


def _risks(views: Views) -> list[Risk]:
    """Return the risks of a restart, which are unknown for another tool's etcd."""
    ours = views.without(foreign_members(views))
    return [*preflight.restart_safety.risks(ours.map(NEXT_START.of))]


def foreign_members(views: Views) -> list[str]:
    causes = {name: view.cause for name, view in views.items() if view.cause}
    return [name for name, cause in causes.items() if cause.fault is Fault.FOREIGN]


def _for_runtime(reason: Reason, views: Views) -> Reason:
    """Adapt the hint to the tool that manages etcd."""
    manager = max((view.manager for view in views.values()), default="")
    kind = runtime.parse({"MANAGER": manager})
    return replace(reason, hint=runtime_support.adapt_hint(reason.hint, kind))


def _too_new(situation: Situation) -> list[Reason]:
    """Return a reason if a member or the latest backup has an unsupported release."""
    versions = [status.version for status in statuses_of(situation.views).values()]
    if timeline := situation.store.timeline:
        versions += [base.etcd_version for base in timeline.bases[-1:]]
    return [*filter(None, map(unsupported_release_reason, versions))][:1]


def _reasons(situation: Situation) -> Iterator[Reason]:
    """Yield the reasons why the cluster is unhealthy or about to become so.

    Risks to the data come first, because their hints warn against harmful actions.
    """
    views = situation.views
    names = situation.config.names
    risks = _risks(views)
    yield from (risk.reason for risk in risks if risk.endangers_data)
    yield from situation.lost_writes
    yield from _expiring(situation, is_outage=True)
    yield from check_health(names, views).reasons
    yield from _unfinished_restores(views)
    yield from (risk.reason for risk in risks if not risk.endangers_data)
    yield from quota.too_full(views)
    yield from ports.harmful(situation.closed_ports)


def _warnings(views: Views) -> Iterator[Reason]:
    yield from quota.nearly_full(views)
    if has_lost_quorum(views):
        yield Reason(
            "the cluster has no quorum and cannot accept writes", "see docs/runbook.md"
        )


def _unfinished_restores(views: Views) -> Iterator[Reason]:
    """Yield a reason for each serving member that has an interrupted restore.

    For a member that is down, the restore is already reported as the cause.
    """
    for name, view in views.items():
        id_ = view.restore.unfinished
        if not id_ or view.service:
            continue
        message = f"restore {id_} was interrupted"
        hint = restore_state.UNFINISHED_RESTORE_HINT
        if id_ == paths.RECOVERY:
            message = "recover was interrupted"
            hint = restore_state.UNFINISHED_RECOVERY_HINT
        yield Reason(message, hint, name, kind="unfinished-restore")


def _expiring(situation: Situation, *, is_outage: bool) -> Iterator[Reason]:
    """Yield the expired certificates that the members need, or all other due ones.

    For an expired certificate, etcd itself only reports a timeout.
    """
    now = situation.now
    for certificate in situation.expiring:
        stops_members = certificate.is_needed_by_members and certificate.has_expired(
            now
        )
        if stops_members == is_outage:
            kind = RENEWABLE if certificate.is_renewable else "certificate"
            yield replace(certificate.reason(now), kind=kind)


def _rows(situation: Situation) -> list[Row]:
    views = situation.views
    newest_index = max(
        (status.index for status in statuses_of(views).values()), default=0
    )
    rows = [
        _status_row(member, views, newest_index, situation.now)
        for member in situation.config.members
    ]
    _mark_closed_ports(rows, situation.closed_ports)
    if situation.split:
        return [row | {"healthy": False, "lag": 0, "errors": []} for row in rows]
    return rows


def _status_row(member: Member, views: Views, newest_index: int, now: datetime) -> Row:
    view = views.get(member.name, View())
    reason = why_unhealthy(member.name, views)
    errors = [(running_restore(views) or reason).text] if reason else []
    is_hung = isinstance(views.errors.get(member.name), HungData)
    row: Row = {
        "member": member.name,
        "address": member.address,
        "healthy": bool(view.healthy),
        "role": "down" if member.name in views or is_hung else "unreachable",
        "errors": errors,
    }
    if status := view.status:
        # The reason already explains a missing leader.
        errors += [
            error
            for error in status.errors
            if error not in errors and not (reason and messages.NO_LEADER in error)
        ]
        is_former = status.is_leader and has_missed_election(member.name, views)
        row |= {
            "role": "no leader" if is_former else status.role,
            "version": status.version,
            "member_id": f"{status.member_id:x}",
            "cluster_id": f"{status.cluster_id:x}",
            "db_size": status.db_size,
            "db_in_use": status.db_in_use,
            "revision": status.revision,
            "raft_term": status.term,
            "raft_index": status.index,
            "lag": max(0, newest_index - status.applied),
        }
    if pem := _certificate_in_use(member.name, views):
        cas = CERTIFICATES.of(view).pems.get(CLIENT_CA, b"")
        try:
            row["certificate_days_left"] = (valid_until(pem, cas) - now).days
        except read_certificate.PemError as error:
            report_tolerated(error)
            errors.append(DAMAGED_CERTIFICATE.text)
    return row


def _certificate_in_use(name: str, views: Views) -> bytes:
    """Return the member's certificate, or b'' if it is unreachable or uses no TLS."""
    if name not in views or STAGE.of(views[name]) is tls_stage.TlsStage.PLAIN:
        return b""
    return CERTIFICATES.of(views[name]).pems.get("server", b"")


def damaged_certificates(views: Views, rows: Sequence[Row]) -> Iterator[Reason]:
    """Yield a reason for each certificate whose expiration date could not be read."""
    for row in rows:
        name = row["member"]
        if "certificate_days_left" not in row and _certificate_in_use(name, views):
            yield replace(DAMAGED_CERTIFICATE, host=name)


def _mark_closed_ports(rows: Sequence[Row], closed: Sequence[ClosedPort]) -> None:
    """Add closed ports to the rows; a member that clients cannot reach is unhealthy."""
    row_of = {row["member"]: row for row in rows}
    for port in closed:
        row = row_of[port.reason.host]
        row["errors"].append(port.reason.message)
        if port.is_harmful and not port.is_for_peers:
            row["healthy"] = False
