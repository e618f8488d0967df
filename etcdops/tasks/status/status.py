"""status: the whole cluster on one screen.

Every member is asked on its own host, all at the same time, so that a host that is down
hides no other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from etcdops import paths
from etcdops.answers import Answers
from etcdops.config.settings import Member
from etcdops.errors import (
    OpsError,
    Reason,
    Unhealthy,
    UsageError,
    join_reasons,
    reason_lines,
)
from etcdops.formats.etcd import quota_and_defrag, restore_state
from etcdops.formats.etcd.cluster_health import (
    check_health,
    has_missed_election,
    unfinished_downgrade,
)
from etcdops.formats.etcd.etcdctl_output import NOSPACE, View
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_quorum,
    is_without_quorum,
    statuses_of,
)
from etcdops.formats.etcd.separate_clusters import find_split
from etcdops.formats.etcd.why_unhealthy import OLDER, is_no_member, why_unhealthy
from etcdops.output import Style, format_duration, format_size
from etcdops.pki import ca_rollover, read_certificate
from etcdops.recovery.lost_writes import diverged_member, rollback
from etcdops.recovery.lost_writes.rollback import known_loss
from etcdops.recovery.plan.catalog import Listing, with_hosts
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.plan.recovery_window import (
    describe_begin,
    describe_window,
    how_far_back,
    window_document,
)
from etcdops.recovery.repository import look_at_store
from etcdops.recovery.repository.store_health import StoreHealth, lost_cluster
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.snapshots.schedule_status import ScheduleStatus
from etcdops.remote.cluster.ask_members import ask_members
from etcdops.remote.firewall import ports
from etcdops.remote.firewall.closed_ports import ClosedPort
from etcdops.remote.hosts import refusals, tls_stage
from etcdops.remote.hosts.facts import Facts, read_facts
from etcdops.remote.hosts.next_start import NEXT_START
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.hosts.tls_stage import STAGE
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import LastRun
from etcdops.remote.ssh.background import in_background
from etcdops.tasks.status import quota
from etcdops.tasks.status.health import YES_NO, raise_errors, with_fitting_advice

if TYPE_CHECKING:
    from etcdops.tasks.certificates.rotate_ca import CaRotation


NO_BACKUP = "no backup yet"
# of the table that `inv status` prints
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


def _parse_certificate(report: Report) -> bytes:
    return report.texts("answer").get("certificate", "").encode()


CERTIFICATE = Probe(_parse_certificate, query="certificate")
PROBES = (*rollback.PROBES, WALS, STAGE, CERTIFICATE, NEXT_START)


def status(run: Run) -> None:
    """Show the state of every member, of backups, and of unfinished changes."""
    config = run.config
    looking = in_background(lambda: look_at_store.list_store(config))
    views = ask_members(run, also=PROBES)
    facts = run.fleet.try_all(read_facts) if find_split(views) else {}
    views = _with_older_clusters(views, facts)
    split = _why_not_one_cluster(run, facts)
    if not split:
        _mark_given_up(views)
    newest_index = max(
        (status.index for status in statuses_of(views).values()), default=0
    )
    now = run.now()
    rows = [_status_row(member, views, newest_index, now) for member in config.members]
    deployed = [name for name, view in views.items() if not view.is_new]
    closed = ports.find_closed(run, deployed)
    _mark_closed_ports(rows, closed)
    reasons = [
        with_fitting_advice(reason, views)
        for reason in split or [*_reasons(run, views, rows), *ports.harmful(closed)]
    ]
    if split:
        rows = [row | {"healthy": False, "lag": 0, "errors": []} for row in rows]
    backup = schedule_status.summarize(views)
    listing = look_at_store.wait_for(looking)
    error = listing if isinstance(listing, OpsError) else None
    listing = listing if isinstance(listing, Listing) else Listing()
    store = look_at_store.health_of(run, listing, views)
    is_empty = bool(views) and all(view.is_new for view in views.values())
    if lost := is_empty and lost_cluster(store.catalog):
        reasons = _advise_restore(views, lost, rows)
    catalog = with_hosts(store.catalog, views, [], known_loss(config), now)
    back_to = how_far_back(catalog, views, store.damage)
    upkeep = LastRun.read(config)
    upkeep_reasons = [*upkeep.reasons(datetime.now(UTC))] if upkeep else []
    ca_rotation = _ca_rotation(run)
    stages = views.map(STAGE.of)
    tls_change = tls_stage.unfinished_change(stages, config.cluster.tls)
    downgrade = unfinished_downgrade(views)
    document = {
        "cluster": config.cluster.name,
        "healthy": not reasons,
        "reasons": [str(reason) for reason in reasons],
        "members": rows,
        "back_to": back_to and back_to.isoformat(),
        "backup": backup and backup.document(back_to),
        "stored_log": window_document(store.window),
        "recovery_point": store.document,
        "upkeep": upkeep
        and {
            "ended": upkeep.ended.isoformat(),
            "reasons": [str(reason) for reason in upkeep_reasons],
        },
        "ca_rotation": ca_rotation and ca_rotation.document,
        "transport": tls_change and str(tls_change),
        "downgrade": downgrade and str(downgrade),
    }

    def show() -> None:
        limit = quota_and_defrag.quota_in_config(config.cluster.all_settings)
        last = "store not read" if error else _last_backup(store, backup)
        answer = headline(document, views, last)
        run.ui.result(answer, Style.BAD if reasons else Style.GOOD)
        run.ui.table(COLUMNS, [_status_cells(row, limit) for row in rows])
        for note in (
            backup and backup_line(backup),
            back_to and describe_begin(back_to),
            store.window and describe_window(store.window),
            not error and (lost or not is_empty) and store.cost,
            upkeep,
            f"{ca_rotation}; {ca_rotation.hint}" if ca_rotation else None,
            f"transport: {tls_change}" if tls_change else None,
            downgrade,
        ):
            if note:
                run.ui.result(str(note))

    run.emit(document, show)
    if split:
        raise Unhealthy(join_reasons(split))
    for line in reason_lines(quota.nearly_full(views)):
        run.ui.warn(line)
    if is_without_quorum(views):
        run.ui.warn(
            "there is no quorum, so nobody can write; docs/night.md says what to do"
        )
    if backup:
        reasons += backup.reasons
    reasons += [] if lost else _store_reasons(run, store, error)
    left_by_upkeep = upkeep.reasons(datetime.now(UTC), shown=reasons) if upkeep else ()
    raise_errors(views, [*reasons, *left_by_upkeep])


def _reasons(
    run: Run, views: Views, rows: Sequence[dict[str, Any]]
) -> Iterator[Reason]:
    """Why the cluster is not healthy, or would not stay so. What endangers data comes
    first: it says what not to do."""
    names = run.config.names
    risks = [*refusals.next_start.risks(views.map(NEXT_START.of), len(names))]
    yield from (risk.reason for risk in risks if risk.endangers_data)
    if missing := rollback.find(run, views):
        yield missing.reason
    else:
        yield from diverged_member.of_former_members(run, views)
    yield from _expired_certificates(run, rows)
    yield from check_health(names, views).reasons
    yield from _unfinished_restores(views)
    yield from (risk.reason for risk in risks if not risk.endangers_data)
    yield from quota.too_full(views)


def _store_reasons(
    run: Run, store: StoreHealth, error: OpsError | None
) -> list[Reason]:
    """Only with continuous backups does the store have to answer all the time."""
    settings = run.config.backup.continuous
    if not error:
        return list(store.reasons(settings))
    unknown = Reason(f"it is not known what the store has: {error}", error.hint)
    if not settings:
        run.ui.warn(unknown.text)
    return [unknown] if settings else []


def _mark_closed_ports(
    rows: Sequence[dict[str, Any]], closed: Sequence[ClosedPort]
) -> None:
    """A member that clients cannot reach is not healthy, whatever it says itself."""
    row_of = {row["member"]: row for row in rows}
    for port in closed:
        row = row_of[port.reason.host]
        row["errors"].append(port.reason.message)
        if port.does_harm and not port.is_for_peers:
            row["healthy"] = False


def _advise_restore(
    views: Views, lost: Reason, rows: Sequence[dict[str, Any]]
) -> list[Reason]:
    """For empty hosts, instead of the advice to deploy."""
    for row in rows:
        if row["member"] in views:
            row["errors"] = ["nothing is deployed here; inv restore latest"]
    return [lost]


def _last_backup(store: StoreHealth, scheduled: ScheduleStatus | None) -> str:
    """Such as 'last backup 2 h ago'. One that only a host has does not count, nor one
    of a timeline that was replaced."""
    chosen = map(store.catalog.timeline, store.catalog.history.chosen)
    times = [base.taken for timeline in chosen for base in timeline.bases]
    if times:
        return f"last backup {format_duration(store.now - max(times))} ago"
    return "backups only on the hosts" if scheduled and scheduled.newest else NO_BACKUP


def _mark_given_up(views: Views) -> None:
    """Do not advise to bring back a host that the cluster has gone on without, as after
    `inv recover`: its old etcd must not start."""
    serving = {name: view for name, view in views.items() if view.has_quorum}
    for name, error in views.errors.items():
        if is_no_member(name, serving):
            error.message += ", and it is no member any more"
            error.hint = f"keep its etcd off; inv remove-member {name}"


def headline(document: Mapping[str, Any], views: Views, backup: str = NO_BACKUP) -> str:
    """The answer in one line: 'prod is healthy: 3 of 3 members, etcd 3.7.4, last backup
    2 h ago'."""
    if document["healthy"]:
        state = "is healthy"
    elif split := find_split(views):
        state = f"is split into {len(split.parts)} clusters"
    elif any(NOSPACE in view.alarms for view in views.values()):
        state = "refuses all writes, because its quota is full"
    elif has_quorum(views):
        state = "serves, but is not healthy"
    elif views.errors and not is_without_quorum(views):
        state = "does not answer"
    elif all(view.is_new for view in views.values()):
        state = "is not deployed on these hosts"
    else:
        state = "is down: nobody can write"
    rows = document["members"]
    healthy = sum(row["healthy"] for row in rows)
    versions = sorted({row["version"] for row in rows if "version" in row})
    parts = [f"{healthy} of {len(rows)} members"]
    if versions:
        parts.append(f"etcd {' and '.join(versions)}")
    return f"{document['cluster']} {state}: {', '.join([*parts, backup])}"


def _why_not_one_cluster(run: Run, facts: Facts) -> list[Reason]:
    """Hosts that have only missed a restore are marked in their rows instead."""
    if refusals.member_list.hosts_of_older_cluster(facts):
        return []
    causes = [
        cause
        for fact in facts.values()
        for cause in refusals.host.is_other_member(run.config, fact)
    ] or refusals.data.members_in_different_clusters(facts)
    return [Reason(cause.message, cause.hint, cause.host) for cause in causes]


def _with_older_clusters(views: Views, facts: Facts) -> Views:
    """Mark the members that still run in the cluster from before a restore."""
    older = refusals.member_list.hosts_of_older_cluster(facts)
    marked = {
        name: replace(views[name], healthy=False, error=OLDER, members=None)
        for name in older
        if name in views  # it may answer only now
    }
    return Answers({**views, **views.errors, **marked}) if marked else views


def backup_line(backup: ScheduleStatus) -> str:
    """Such as 'backup: 2 h ago on etcd02, revision 81240'."""
    newest = backup.newest
    if newest is None:
        where = " on the hosts that answer" if backup.some_silent else " yet"
        every = format_duration(backup.every)
        return f"backup: no scheduled one{where}, one is due every {every}"
    age = format_duration(backup.age)
    line = f"backup: {age} ago on {newest.member}, revision {newest.revision}"
    if newest.since:
        line += f", with the history of {format_duration(newest.taken - newest.since)}"
    return line


def _unfinished_restores(views: Views) -> Iterator[Reason]:
    """On the hosts where etcd serves; elsewhere that is the reason why it does not."""
    for name, view in views.items():
        id_ = view.restore.unfinished
        if not id_ or view.service:
            continue
        if id_ == paths.RECOVERY:
            yield Reason("inv recover was interrupted", "inv recover again", name)
        else:
            yield Reason(
                f"restore {id_} was interrupted", restore_state.WAY_TO_END, name
            )


def _expired_certificates(run: Run, rows: Sequence[dict[str, Any]]) -> Iterator[Reason]:
    """etcd's own error is only a timeout.

    With an expired CA, no certificate helps, however long it is valid.
    """
    folder = run.config.resolve(run.config.pki.dir)
    for path in (folder / "ca.pem", folder / "peer-ca.pem"):
        # who may not read pki.dir, or has none, may still look at the cluster
        with suppress(OSError, UsageError):
            authority = read_certificate.inspect(path.read_bytes())
            if run.config.cluster.tls and authority.days_left(run.now()) < 0:
                yield Reason(f"{path.name} has expired", "inv rotate-ca")
                return
    for row in rows:
        if row.get("certificate_days_left", 0) < 0:
            yield Reason("its certificate has expired", "inv distribute", row["member"])


def _ca_rotation(run: Run) -> CaRotation | None:
    """How far a CA rotation has come on the hosts that answer; None if pki.dir has
    none."""
    try:
        stage = ca_rollover.current_stage(run.config.resolve(run.config.pki.dir))
    except PermissionError:  # who may not read pki.dir may still look at the cluster
        return None
    if not (stage and run.config.cluster.tls):
        return None
    from etcdops.remote.cluster import host_changes  # it loads all that a deploy needs
    from etcdops.tasks.certificates.rotate_ca import CaRotation, find_missing

    facts = run.fleet.try_all(read_facts)
    try:
        missing = find_missing(host_changes.desired_states(run, facts))
    except UsageError as error:  # status must work even if pki.dir is damaged
        return CaRotation(stage, dict.fromkeys(run.names, error.message))
    missing |= dict.fromkeys(facts.errors, "does not answer")
    return CaRotation(stage, missing)


def _status_row(
    member: Member, views: Views, newest_index: int, now: datetime
) -> dict[str, Any]:
    view = views.get(member.name, View())
    reason = why_unhealthy(member.name, views)
    errors = [with_fitting_advice(reason, views).text] if reason else []
    row: dict[str, Any] = {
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
    pem = CERTIFICATE.of(view) if member.name in views else b""
    if pem and STAGE.of(view) is not tls_stage.TlsStage.PLAIN:
        try:
            row["certificate_days_left"] = read_certificate.inspect(pem).days_left(now)
        except read_certificate.PemError:
            errors.append("its certificate is damaged; inv distribute")
    return row


def _status_cells(row: dict[str, Any], limit: int) -> tuple[str, ...]:
    """A cell is empty if nothing is known.

    ``limit`` is the quota of a database in bytes; 0: none.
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
        YES_NO[row["healthy"]],
        row.get("version", ""),
        size,
        str(row.get("raft_term", "")),
        str(row.get("lag", "")),
        days,
        "; ".join(row["errors"]),
    )
