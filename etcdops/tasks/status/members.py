"""The members task: show etcd's member list."""

from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.quorum_and_leader import member_list
from etcdops.formats.etcd.why_unhealthy import no_member_error
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def members(run: Run) -> None:
    views = query_members(run)
    listed = member_list(views)
    if not listed:
        views.raise_errors()
        raise no_member_error("no member returned a member list", views)
    rows = []
    cells = []
    for member in listed:
        id_ = f"{member.id:x}"
        rows.append(
            {
                "id": id_,
                "name": member.name,
                "started": member.started,
                "learner": member.learner,
                "peer_urls": member.peer_urls,
                "client_urls": member.client_urls,
            }
        )
        state = "voter" if member.started else "never started"
        cells.append(
            (
                id_,
                member.name,
                "learner" if member.learner else state,
                " ".join(member.peer_urls),
                " ".join(member.client_urls),
            )
        )
    columns = ("id", "name", "state", "peer URLs", "client URLs")
    run.emit(rows, lambda: run.ui.table(columns, cells))
    views.raise_errors()
    if not (health := check_health(run.config.names, views)):
        raise health.error()
