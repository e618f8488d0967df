"""The health task: report whether each member can commit a proposal."""

from collections.abc import Sequence

from etcdops.errors import LoginFailed, Reason
from etcdops.formats.etcd.cluster_health import member_list_differences
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.formats.etcd.why_unhealthy import why_unhealthy
from etcdops.host_results import HostResults
from etcdops.output.markup import plain_document, statement
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def health(run: Run) -> None:
    """Show the health of each member, and the repair plan if any is unhealthy.

    A probe has a time limit, so ``--json`` omits the plan and all that it needs.
    """
    views = query_members(run, queries="health members")
    # Only the status shows whether differing member lists mean a split brain. The
    # second query also outlasts a short pause, so --json needs it too.
    if any(member_list_differences(views)) or not _is_healthy(views):
        views = _query_again(run, views)
    if _is_healthy(views):
        _show(run, views)
        return
    # Imported late, because they are slow and a healthy cluster does not need them.
    from etcdops.tasks.repair.plan import RepairPlan
    from etcdops.tasks.status.report_problems import final_error

    if run.json:
        problems = _show(run, views)
        error = final_error(views, RepairPlan(), problems)
        error.hint = "; ".join(filter(None, [error.hint, STATUS_HINT]))
        raise error
    from etcdops.tasks.status.collect import collect_situation
    from etcdops.tasks.status.verdict import evaluate

    situation = collect_situation(run, views)
    plan = evaluate(situation).plan
    _show(run, situation.views, plan.problems)
    raise final_error(views, plan)


def health_cell(name: str, views: Views, *, is_healthy: bool) -> str:
    """Return a member's entry in the column "healthy"."""
    if isinstance(views.errors.get(name), LoginFailed):
        return "unknown"
    return "yes" if is_healthy else "no"


def _query_again(run: Run, views: Views) -> Views:
    """Query the members in full, without waiting for an unreachable host again."""
    from etcdops.tasks.status.collect import PROBES

    probes = () if run.json else PROBES
    again = query_members(run, [*views], also=probes) if views else views
    errors = views.errors | again.errors
    return HostResults({name: errors.get(name) or again[name] for name in views.names})


def _is_healthy(views: Views) -> bool:
    all_serve = not views.errors and all(view.healthy for view in views.values())
    return all_serve and not find_split_brain(views)


def _show(run: Run, views: Views, printed_later: Sequence[Reason] = ()) -> list[Reason]:
    """Print a row for each member, and return the problems that the rows show.

    After a split brain, no member counts as healthy.
    """
    split = find_split_brain(views)
    rows = []
    cells = []
    problems = []
    for member in run.config.members:
        view = views.get(member.name, View())
        error = view.error
        if split and view.status:
            error = f"in one of {len(split.parts)} separate clusters"
        elif not view.healthy and (reason := why_unhealthy(member.name, views)):
            error = (running_restore(views) or reason).text
        healthy = bool(view.healthy) and not split
        if not healthy:
            problems.append(Reason(error, host=member.name))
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
        verdict = health_cell(member.name, views, is_healthy=healthy)
        cells.append((member.name, member.address, verdict, took, statement(error)))
    columns = ("member", "endpoint", "healthy", "took", "reason")
    run.emit(
        plain_document(rows),
        lambda: run.ui.table(columns, cells, printed_later=printed_later),
    )
    return problems
