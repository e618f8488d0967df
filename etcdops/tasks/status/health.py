"""The health task: report whether each member can commit a proposal."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons, reason_lines
from etcdops.formats.etcd import runtime
from etcdops.formats.etcd.cluster_health import member_list_differences
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.formats.etcd.why_unhealthy import why_unhealthy
from etcdops.output.markup import plain_document, statement
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts import runtime_support
from etcdops.remote.runs.run import Run

YES_NO = {True: "yes", False: "no"}


def health(run: Run) -> None:
    """Show the health of each member; after a split brain, none counts as healthy."""
    views = query_members(run, queries="health members")
    if any(member_list_differences(views)):
        views = query_members(run)
    split = find_split_brain(views)
    rows = []
    cells = []
    reasons = [with_applicable_hint(split.reason, views)] if split else []
    for member in run.config.members:
        view = views.get(member.name, View())
        error = view.error
        if split and view.status:
            error = f"in one of {len(split.parts)} separate clusters"
        elif not view.healthy and (reason := why_unhealthy(member.name, views)):
            reason = with_applicable_hint(reason, views)
            reasons.append(reason)
            error = reason.text
        healthy = bool(view.healthy) and not split
        rows.append(
            {
                "member": member.name,
                "endpoint": member.address,
                "healthy": healthy,
                "took_ms": view.took,
                "error": error,
            }
        )
        took = f"{view.took:.1f} ms" if healthy else ""
        verdict = YES_NO[healthy]
        cells.append((member.name, member.address, verdict, took, statement(error)))
    columns = ("member", "endpoint", "healthy", "took", "reason")
    later = final_reasons(views, reasons)
    run.emit(
        plain_document(rows), lambda: run.ui.table(columns, cells, printed_later=later)
    )
    warn_about_other_members(run, views, reasons)
    raise_errors(views, reasons)


def with_applicable_hint(reason: Reason, views: Views) -> Reason:
    """Adapt ``reason`` to a running restore or to the tool that manages etcd.

    During a restore, report the restore instead of its symptoms.
    """
    if restore := running_restore(views):
        return replace(restore, host=reason.host)
    manager = max((view.manager for view in views.values()), default="")
    kind = runtime.parse({"MANAGER": manager})
    return replace(reason, hint=runtime_support.adapt_hint(reason.hint, kind))


def final_reasons(
    views: Views, reasons: Sequence[Reason]
) -> Sequence[Reason | OpsError]:
    """Return what ``warn_about_other_members`` and ``raise_errors`` print."""
    if not views.errors:
        return reasons
    return [*_advice_for_other_members(views, reasons), *views.errors.values()]


def _advice_for_other_members(views: Views, reasons: Sequence[Reason]) -> list[Reason]:
    return [
        reason for reason in reasons if reason.hint and reason.host not in views.errors
    ]


def warn_about_other_members(run: Run, views: Views, reasons: Sequence[Reason]) -> None:
    """If a host failed, print the advice for the cluster and the other members.

    The task's error then covers only the failed hosts.
    """
    if views.errors:
        for line in reason_lines(_advice_for_other_members(views, reasons)):
            run.ui.warn(line)


def raise_errors(views: Views, reasons: Sequence[Reason]) -> None:
    """Raise for exit code 4 if a host failed, or 5 if there are other ``reasons``."""
    views.raise_errors()
    if reasons:
        kinds = {kind for view in views.values() for kind in view.alarm_kinds}
        raise Unhealthy(join_reasons(reasons), hint=health_gate.alarm_hint(kinds))
