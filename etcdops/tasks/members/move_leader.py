"""The move-leader task: transfer leadership and wait for the result.

Unlike ``etcdctl move-leader``, it finds the leader's endpoint and can choose the
target.
"""

from etcdops.errors import Refused
from etcdops.formats.etcd import quorum_and_leader, why_unhealthy
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.remote.cluster.leader import hand_over, successor
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan


def move_leader(run: Run, to: str) -> None:
    """Transfer leadership to ``to``, by default the most up-to-date other voter."""
    if to:
        run.config.member(to)
    views = query_members(run)
    leader = quorum_and_leader.find_leader(views)
    followed = quorum_and_leader.followed_leader(views)
    if not leader and followed and followed.name in views.errors:
        leader = followed.name
    if not leader:
        problem = "could not find the leader"
        if quorum_and_leader.has_lost_quorum(views):
            problem = "the cluster has no leader"
        raise check_health(run.config.names, views).error(problem)
    if leader == to:
        run.ui.result(f"{leader} is already the leader")
        return
    target = to or successor(views, leader)
    if target not in quorum_and_leader.voters(views):
        reason = why_unhealthy.why_unhealthy(target, views)
        why = reason.message if reason else "it is still a learner"
        raise Refused(
            f"{target} cannot become the leader: {why}",
            hint="`inv status`",
            kind="cannot-lead",
        )
    change = f"etcdctl move-leader: transfer leadership to {target}"
    step = Step.on(
        [leader if leader in views else target],
        change,
        lambda: hand_over(run, views, target),
    )
    if (
        seconds := execute_plan(run, [step], effects=[ClientImpact.INTERRUPTION])
    ) is not None:
        run.ui.result(
            f"transferred leadership from {leader} to {target} in {seconds:.2f} s"
        )
