"""The status task: summarize the state of the whole cluster on one screen."""

from collections.abc import Collection, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from etcdops.errors import (
    Reason,
    reason_lines,
)
from etcdops.formats.etcd import quota_and_defrag
from etcdops.formats.etcd.cluster_health import (
    unfinished_downgrade,
    unfinished_upgrade,
)
from etcdops.formats.etcd.etcdctl_output import NOSPACE
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_lost_quorum,
    has_quorum,
)
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.output import Style, format_duration, format_size
from etcdops.output.markup import plain_document, statement
from etcdops.recovery.plan.recovery_window import (
    describe_earliest_time,
    describe_window,
    window_document,
)
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.snapshots.schedule_status import ScheduleStatus
from etcdops.remote.hosts import tls_stage
from etcdops.remote.hosts.tls_stage import STAGE
from etcdops.remote.runs.run import Run
from etcdops.tasks.status.collect import Situation, collect_situation
from etcdops.tasks.status.health import health_cell
from etcdops.tasks.status.report_problems import final_error, only_logins_failed
from etcdops.tasks.status.verdict import (
    Verdict,
    damaged_certificates,
    evaluate,
    foreign_members,
)

NO_BACKUP = "no backup yet"
COLUMNS = (
    "member",
    "role",
    "healthy",
    "version",
    "db",
    "term",
    "lag",
    "cert",
    "errors",
)


def status(run: Run) -> None:
    """Show the state of the members, the backups and any unfinished changes."""
    situation = collect_situation(run)
    verdict = evaluate(situation)
    _report(run, situation, verdict)


def _report(run: Run, situation: Situation, verdict: Verdict) -> None:
    document = _document(situation, verdict)
    run.emit(plain_document(document), lambda: _show(run, situation, verdict, document))
    plan = verdict.plan
    # Other findings would only distract, and most of them are consequences.
    if situation.split:  # exit code 5, even if a host is unreachable
        raise final_error(situation.views.without(situation.views.errors), plan)
    if plan.is_outage:
        raise final_error(situation.views, plan)
    damaged = damaged_certificates(situation.views, verdict.rows)
    for warning in reason_lines([*verdict.warnings, *damaged]):
        run.ui.warn(warning)
    others = [*verdict.unplanned, *verdict.backup_reasons]
    if upkeep := situation.upkeep:
        shown = [*verdict.reasons, *verdict.backup_reasons]
        others += upkeep.reasons(datetime.now(UTC), shown=shown)
    if plan or others:
        raise final_error(situation.views, plan, others)


def _document(situation: Situation, verdict: Verdict) -> dict[str, Any]:
    cluster = situation.config.cluster
    back_to = verdict.back_to
    upkeep = situation.upkeep
    stages = situation.views.map(STAGE.of)
    tls_change = tls_stage.unfinished_change(stages, cluster.tls)
    downgrade = unfinished_downgrade(situation.views)
    return {
        "cluster": cluster.name,
        "healthy": not verdict.reasons,
        "reasons": [str(reason) for reason in verdict.reasons],
        "members": verdict.rows,
        "plan": verdict.plan.document if verdict.plan else None,
        "back_to": back_to and back_to.isoformat(),
        "backup": verdict.scheduled and verdict.scheduled.document(back_to),
        "stored_log": window_document(situation.store.window),
        "recovery_point": situation.store.document,
        # Each warning keeps its own hint, even if several share it.
        "warnings": reason_lines(
            Reason(warning.text, host=warning.host) for warning in verdict.warnings
        ),
        "upkeep": upkeep
        and {
            "ended": upkeep.ended.isoformat(),
            "reasons": [str(reason) for reason in upkeep.reasons(datetime.now(UTC))],
        },
        "ca_rotation": situation.ca_rotation and situation.ca_rotation.document,
        "transport": tls_change and str(tls_change),
        "downgrade": downgrade and str(downgrade),
    }


def _show(
    run: Run, situation: Situation, verdict: Verdict, document: Mapping[str, Any]
) -> None:
    # The table would call these members down, merely because we cannot query them.
    if foreign_members(situation.views) == situation.config.names:
        run.ui.result(f"{document['cluster']} is not managed by etcdops yet")
        return
    # The plan sums up the failed connections, which would otherwise fill every row.
    blocked = {port.reason.message for port in situation.closed_ports if verdict.plan}
    views = situation.views
    limit = quota_and_defrag.quota_in_config(situation.config.cluster.all_settings)
    last = "store not read"
    if not situation.store_error:
        last = _last_backup(situation.store, verdict.scheduled)
    summary_line = headline(document, views, last)
    run.ui.result(summary_line, Style.BAD if verdict.reasons else Style.GOOD)
    notes = [*filter(None, _notes(situation, verdict, document))]
    # The errors explain the table, so they follow it directly.
    above, below = (notes, []) if verdict.reasons else ([], notes)
    for note in above:
        run.ui.result(str(note))
    run.ui.table(
        COLUMNS,
        [_status_cells(row, views, limit, blocked) for row in verdict.rows],
        printed_later=[*damaged_certificates(views, verdict.rows), *verdict.reasons],
    )
    for note in below:
        run.ui.result(str(note))


def _notes(
    situation: Situation, verdict: Verdict, document: Mapping[str, Any]
) -> Iterator[object]:
    """Yield the notes on backups and unfinished changes, some of which may be empty."""
    if not verdict.plan.is_outage:
        window = situation.store.window
        yield verdict.scheduled and backup_line(verdict.scheduled)
        if window:
            yield describe_window(window)
        elif verdict.back_to:
            yield describe_earliest_time(verdict.back_to)
        yield verdict.cost
        backup = situation.config.backup
        # A local store without a copy of this directory is useless on another machine.
        if backup.s3 or backup.sftp or backup.include_folder:
            yield situation.recovery_hint
        yield situation.upkeep
    if rotation := situation.ca_rotation:
        yield f"{rotation}; {rotation.hint}"
    yield document["transport"] and f"transport: {document['transport']}"
    yield document["downgrade"]
    yield unfinished_upgrade(situation.views)


def headline(document: Mapping[str, Any], views: Views, backup: str = NO_BACKUP) -> str:
    """Return a one-line summary of the cluster's state.

    For example: 'prod is healthy: 3 of 3 members, etcd 3.7.4, last backup 2 h ago'.
    """
    name = document["cluster"]
    if document["healthy"]:
        state = "is healthy"
    elif split := find_split_brain(views):
        state = f"is split into {len(split.parts)} clusters"
    elif any(NOSPACE in view.alarms for view in views.values()):
        state = "rejects all writes because its quota is full"
    elif has_quorum(views):
        state = "is serving but unhealthy"
        if only_logins_failed(views) and all(view.healthy for view in views.values()):
            state = f"is serving, but the state of {', '.join(views.errors)} is unknown"
    elif views.errors and not has_lost_quorum(views):
        if only_logins_failed(views):
            hosts = f"{len(views.errors)} of {len(views.names)} hosts"
            return f"the state of {name} is unknown: login or sudo failed on {hosts}"
        state = "is not responding"
    elif all(view.is_new for view in views.values()):
        state = "is not deployed on these hosts"
    else:
        state = "is down and cannot accept writes"
    rows = document["members"]
    healthy = sum(row["healthy"] for row in rows)
    versions = sorted({row["version"] for row in rows if "version" in row})
    parts = [f"{healthy} of {len(rows)} members"]
    if versions:
        parts.append(f"etcd {' and '.join(versions)}")
    return f"{name} {state}: {', '.join([*parts, backup])}"


def _last_backup(store: StoreHealth, scheduled: ScheduleStatus | None) -> str:
    """Describe the latest backup in the store, as in 'last backup 2 h ago'.

    Backups that exist only on a host, or that belong to a superseded timeline, do not
    count.
    """
    chosen = map(store.catalog.timeline, store.catalog.history.chosen)
    times = [base.taken for timeline in chosen for base in timeline.bases]
    if times:
        return f"last backup {format_duration(store.now - max(times))} ago"
    return "backups only on the hosts" if scheduled and scheduled.newest else NO_BACKUP


def backup_line(backup: ScheduleStatus) -> str:
    label = "newest backup on a host" if backup.newest else "backup"
    return f"{label}: {describe_schedule(backup)}"


def describe_schedule(backup: ScheduleStatus) -> str:
    """Describe the latest scheduled backup on the hosts.

    For example: '2 h ago on etcd02, revision 81240'.
    """
    newest = backup.newest
    if newest is None:
        where = (
            " on the hosts that respond" if backup.has_unresponsive_hosts else " yet"
        )
        interval = format_duration(backup.every)
        return f"no scheduled backup{where}; one is due every {interval}"
    age = format_duration(backup.age)
    line = f"{age} ago on {newest.member}, revision {newest.revision}"
    if newest.since:
        line += f", with {format_duration(newest.taken - newest.since)} of history"
    return line


def _status_cells(
    row: dict[str, Any], views: Views, limit: int, omitted_errors: Collection[str] = ()
) -> tuple[str, ...]:
    """Return the table cells for one member, leaving unknown values empty.

    ``limit`` is the database quota in bytes, or 0 if there is none.
    """
    size = days = ""
    if "db_size" in row:
        share = f" ({100 * row['db_size'] / limit:.0f} %)" if limit else ""
        size = f"{format_size(row['db_size'])}{share}"
    if "certificate_days_left" in row:
        days = f"{row['certificate_days_left']} d"
    return (
        row["member"],
        row["role"],
        health_cell(row["member"], views, is_healthy=row["healthy"]),
        row.get("version", ""),
        size,
        str(row.get("raft_term", "")),
        str(row.get("lag", "")),
        days,
        "; ".join(
            statement(error) for error in row["errors"] if error not in omitted_errors
        ),
    )
