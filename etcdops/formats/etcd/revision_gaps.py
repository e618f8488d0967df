"""Find members that are missing writes, from the members' statuses alone.

Each Raft entry raises the revision by at most one. A member is *behind* if it trails
another by more revisions than applied entries, which lag alone cannot explain. If a
minority is behind, those members have skipped writes. If a majority is, the cluster has
reverted to older data.

etcd does not read its revision and its index atomically, so confirm a result with a
later query.
"""

from etcdops.formats.etcd.etcdctl_output import EndpointStatus
from etcdops.formats.etcd.quorum_and_leader import Views, quorum, statuses_of


def minimum_revision(status: EndpointStatus, *others: EndpointStatus) -> int:
    """Return the lowest revision at which a member is not behind any of ``others``."""
    revisions = (
        other.revision - max(0, other.applied - status.applied)
        for other in others
        if other.cluster_id == status.cluster_id
    )
    return max(revisions, default=0)


def members_behind(views: Views) -> set[str]:
    statuses = statuses_of(views)
    return {
        name
        for name, status in statuses.items()
        if status.revision < minimum_revision(status, *statuses.values())
    }


def minority_behind(views: Views) -> set[str]:
    """Return the members that are behind, unless they are the majority."""
    behind = members_behind(views)
    return behind if len(behind) < quorum(len(views.names)) else set()
