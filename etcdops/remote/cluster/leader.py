"""Transfer the Raft leadership to another member."""

from collections.abc import Mapping, Sequence

from etcdops.errors import Reason, Refused, Unhealthy
from etcdops.formats.etcd import cluster_health, quorum_and_leader, why_unhealthy
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.run_etcdctl import etcdctl
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

MAX_REQUESTS = 3


def hand_over(run: Run, views: Mapping[str, View], target: str = "") -> Views:
    """Make ``target`` the leader, and wait until the responding members follow it.

    The default target is the most up-to-date voter. The request is retried with
    whichever member leads by then, because the leader gives up on a transfer after an
    election timeout, and because a successful one can be followed by an election.

    If the leader's host is unreachable, the target's host sends the request to it.
    Return the members' responses after the transfer.
    """
    leader = quorum_and_leader.find_leader(views)
    target = target or successor(views, leader)
    id_ = quorum_and_leader.voters(views)[target].member_id
    failed = f"could not transfer the leadership to {target}"

    def request_transfer(host: Host) -> None:
        flags = [] if leader else _flags_to_reach_leader(views)
        etcdctl(host, *flags, "move-leader", f"{id_:x}", seconds=5, failed=failed)

    attempts_left = MAX_REQUESTS
    while True:
        attempts_left -= 1
        responses = run.fleet.try_all(request_transfer, [leader or target])
        if not leader:  # after a failure, no reachable member would become the leader
            responses.raise_errors()
        current = health_gate.wait_until(
            run, lambda: query_members(run, views), _leader_blockers
        )
        leader = quorum_and_leader.find_leader(current)
        statuses = quorum_and_leader.statuses_of(current).values()
        if leader == target or {status.leader for status in statuses} == {id_}:
            return current
        lost = Unhealthy(
            f"{target} lost the leadership right after the transfer",
            hint=health_gate.resume_hint(run),
        )
        # If no leader was found, it may be on an unreachable host.
        if not (attempts_left and leader):
            responses.raise_errors()
            raise lost
        run.ui.line(f"{next(iter(responses.errors.values()), lost)}; retrying")


def _flags_to_reach_leader(views: Mapping[str, View]) -> list[str]:
    leader = quorum_and_leader.followed_leader(views)
    return [f"--endpoints={url}" for url in leader.client_urls[:1]] if leader else []


def _leader_blockers(views: Views) -> Sequence[Reason]:
    """Return the reasons why the members do not follow one running leader yet.

    The other members may still report a leader that has just exited.
    """
    if reasons := list(cluster_health.leader_problems(views)):
        return reasons
    statuses = quorum_and_leader.statuses_of(views).values()
    if not statuses:  # the control machine may have lost its network briefly
        return list(why_unhealthy.unhealthy_members(views))
    # Also wait for a member that missed the election: the old leader may stop next.
    if len({status.leader for status in statuses}) > 1:
        return [Reason("not every member follows the same leader yet")]
    if views.errors or quorum_and_leader.find_leader(views):
        return []
    return [Reason("no reachable member is the leader")]


def successor(views: Mapping[str, View], leader: str) -> str:
    """Return the best candidate to replace ``leader``.

    Among the voters that can commit, that is the one with the highest applied index.
    """
    applied = {
        name: status.applied
        for name, status in quorum_and_leader.voters(views).items()
        if name != leader
    }
    if not applied:
        raise Refused(
            f"{leader} is the leader, and no other member can take over",
            hint="`inv status`",
            kind="no-successor",
        )
    return max(applied, key=lambda name: applied[name])
