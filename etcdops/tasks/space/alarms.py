"""The alarms task: `etcdctl alarm list` for the whole cluster."""

from dataclasses import asdict

from etcdops.errors import Unhealthy
from etcdops.formats.etcd.etcdctl_output import Alarm
from etcdops.formats.etcd.quorum_and_leader import Views, raised_alarms, statuses_of
from etcdops.formats.etcd.why_unhealthy import no_member_error
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def alarms(run: Run) -> None:
    """Show the cluster's alarms, and raise ``Unhealthy`` if there are any."""
    views = query_members(run)
    raised = find_alarms(views)

    kinds = sorted({alarm.kind for alarm in raised})
    rows = [(alarm.kind, alarm.member) for alarm in raised]

    def show() -> None:
        if raised:
            run.ui.table(("alarm", "raised by"), rows)
        else:
            run.ui.result("no alarm")

    run.emit([asdict(alarm) for alarm in raised], show)
    if raised:
        raise Unhealthy(
            f"{' and '.join(kinds)} raised", hint=health_gate.alarm_hint(kinds)
        )
    views.raise_errors()


def find_alarms(views: Views) -> list[Alarm]:
    """Return the alarms of all members, or raise if no member reports its status."""
    if not statuses_of(views):
        if not views:
            views.raise_errors()
        raise no_member_error("no member reports its alarms", views)
    return raised_alarms(views)
