"""Evaluate the state that status has collected, without doing any I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.errors import Reason
from etcdops.formats.etcd import restore_state
from etcdops.formats.etcd.cluster_health import (
    check_health,
    has_missed_election,
)
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_lost_quorum,
    statuses_of,
)
from etcdops.formats.etcd.releases import unsupported_release_reason
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.why_unhealthy import why_unhealthy
from etcdops.pki import read_certificate
from etcdops.pki.layout import CLIENT_CA
from etcdops.pki.renewal import valid_until
from etcdops.recovery.plan.catalog import with_hosts
from etcdops.recovery.plan.recovery_window import (
    earliest_restore_time,
)
from etcdops.recovery.repository.store_health import StoreHealth, lost_cluster_reason
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.snapshots.schedule_status import ScheduleStatus
from etcdops.remote.firewall import ports
from etcdops.remote.firewall.closed_ports import ClosedPort
from etcdops.remote.hosts import preflight, tls_stage
from etcdops.remote.hosts.member_certificates import CERTIFICATES
from etcdops.remote.hosts.restart_state import NEXT_START
from etcdops.remote.hosts.tls_stage import STAGE
from etcdops.tasks.status import quota
from etcdops.tasks.status.collect import Situation
from etcdops.tasks.status.health import with_applicable_hint

Row = dict[str, Any]  # one member, as printed by --json
DAMAGED_CERTIFICATE = Reason("its certificate is damaged", "`inv distribute`")


@dataclass(frozen=True)
class Verdict:
    """The conclusions that status draws from a ``Situation``.

    Attributes:
        reasons: The reasons why the cluster is unhealthy.
        backup_reasons: Other problems that make status fail, mostly with backups.
        scheduled: The state of the scheduled backups on the hosts, if any.
        back_to: The earliest time that can be restored, if known.
        cost: The data that would be lost with all hosts or, if the hosts are empty,
            what the store can restore. Empty if unknown.
    """

    rows: Sequence[Row]
    reasons: Sequence[Reason]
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
        with_applicable_hint(reason, views)
        for reason in situation.split or _reasons(situation)
    ]
    scheduled = schedule_status.summarize(views)
    catalog = with_hosts(store.catalog, views, [], situation.known_loss, situation.now)
    back_to = earliest_restore_time(catalog, views, store.damage)
    if restore := running_restore(views):
        return Verdict(
            rows=rows,
            reasons=[restore] if reasons else [],
            backup_reasons=[] if reasons else [restore],
            warnings=[],
            scheduled=scheduled,
            back_to=back_to,
            cost="",
        )
    is_empty = bool(views) and all(view.is_new for view in views.values())
    lost = lost_cluster_reason(store.catalog) if is_empty else None
    if lost:
        reasons = _advise_restore(views, lost, rows)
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
    elif not lost:
        backup_reasons += store.reasons(continuous)
    return Verdict(
        rows=rows,
        reasons=reasons,
        backup_reasons=backup_reasons,
        warnings=warnings,
        scheduled=scheduled,
        back_to=back_to,
        cost="" if error else _describe_data_loss(store, is_empty=is_empty),
    )


def _describe_data_loss(store: StoreHealth, *, is_empty: bool) -> str:
    if not is_empty:
        return store.cost
    return store.recovery_summary if store.catalog.history.has_data else ""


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
    risks = [*preflight.restart_safety.risks(views.map(NEXT_START.of), len(names))]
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
        if id_ == paths.RECOVERY:
            yield Reason(
                "recover was interrupted", "continue with: `inv recover`", name
            )
        else:
            yield Reason(
                f"restore {id_} was interrupted",
                restore_state.UNFINISHED_RESTORE_HINT,
                name,
            )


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
            yield certificate.reason(now)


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
    errors = [with_applicable_hint(reason, views).text] if reason else []
    row: Row = {
        "member": member.name,
        "address": member.address,
        "healthy": bool(view.healthy),
        "role": "down" if member.name in views else "unreachable",
        "errors": errors,
    }
    if status := view.status:
        errors += [error for error in status.errors if error not in errors]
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
        except read_certificate.PemError:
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


def _advise_restore(views: Views, lost: Reason, rows: Sequence[Row]) -> list[Reason]:
    """Recommend a restore rather than a deploy for empty hosts."""
    for row in rows:
        if row["member"] in views:
            row["errors"] = [
                (
                    "nothing is deployed here; to restore from the store:"
                    " `inv restore latest`"
                )
            ]
    return [lost]
