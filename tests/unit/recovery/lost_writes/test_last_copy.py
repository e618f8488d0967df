"""Whether a member's data may be set aside, or may be the last copy of some writes."""

import pytest

from etcdops.errors import HostError, Refused, Unreachable
from etcdops.recovery.lost_writes.last_copy import refuse_if_last_copy
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    hanging,
    silent,
    status,
    view,
)
from tests.support.builders.host_wals import committed
from tests.support.recordings.snapshots import manifest
from tests.unit.recovery.lost_writes.fake_cluster import FakeCluster

OLD_ID = 7


def is_refused(cluster: FakeCluster) -> bool:
    try:
        assert refuse_if_last_copy(cluster.run, "etcd03") == ""
    except Refused as refusal:
        kind, host, hint = refusal.kind, refusal.host, refusal.hint
        assert (kind, host) == ("last-copy-of-writes", "etcd03")
        assert "systemctl stop etcd" in hint
        return True
    return False


def responding(revision: int, *, healthy: bool = True):
    return view("etcd03", healthy=healthy, status=status("etcd03", revision=revision))


@pytest.mark.parametrize(
    ("own_view", "data", "expected"),
    [
        (silent(), (CLUSTER_ID, 42), True),
        (silent(), (CLUSTER_ID, 41), False),
        (silent(), (OLD_ID, 42), False),
        (responding(50), (CLUSTER_ID, 50), True),
        # Its database was read after the other members had responded.
        (responding(41, healthy=False), (CLUSTER_ID, 42), False),
    ],
)
def test_member_that_is_ahead_of_the_cluster_is_refused(
    cluster: FakeCluster, own_view, data, expected: bool
) -> None:
    cluster.views["etcd03"], cluster.data["etcd03"] = own_view, data
    assert is_refused(cluster) is expected


@pytest.mark.parametrize(
    ("own_view", "data", "expected"),
    [
        (silent(), (CLUSTER_ID, 10), True),
        (silent(), HostError("timed out"), True),
        (hanging(), None, True),
        (silent(), None, False),
        (silent(), (OLD_ID, 10), False),
        (responding(41), (CLUSTER_ID, 41), False),
        (Unreachable("no route"), (CLUSTER_ID, 99), False),
    ],
)
def test_after_a_rollback_any_data_that_may_have_the_writes_is_refused(
    cluster: FakeCluster, own_view, data, expected: bool
) -> None:
    """The database of the stopped etcd02 is the evidence of the rollback."""
    cluster.views |= {"etcd02": silent(), "etcd03": own_view}
    cluster.data = {"etcd02": (CLUSTER_ID, 99)} | ({"etcd03": data} if data else {})
    assert is_refused(cluster) is expected


def test_member_with_writes_that_only_its_wal_reveals_is_refused(
    cluster: FakeCluster,
) -> None:
    cluster.views["etcd03"] = silent()
    cluster.add_wal("etcd01", committed(1, 3))
    cluster.add_wal("etcd03", committed(1, 4))
    assert is_refused(cluster)


@pytest.mark.parametrize(
    ("revision", "backups", "warns"),
    [
        (20, [(OLD_ID, 19), (OLD_ID, 20)], False),
        (20, [(OLD_ID, 19), (CLUSTER_ID, 30)], True),
        (1, [], True),
        (1, None, True),  # the store is down
        (None, [], False),
    ],
)
def test_data_from_before_a_restore_causes_a_warning_unless_it_is_backed_up(
    cluster: FakeCluster, revision, backups, warns: bool
) -> None:
    cluster.views["etcd03"] = silent()
    cluster.add_wal("etcd03", committed(1, 4), cluster=OLD_ID)
    if revision:
        cluster.data["etcd03"] = (OLD_ID, revision)
    cluster.backups = (
        HostError("the store is down")
        if backups is None
        else [manifest(cluster_id=f"{id_:x}", revision=at) for id_, at in backups]
    )
    warning = refuse_if_last_copy(cluster.run, "etcd03")
    assert cluster.warnings == [warning] * warns
    assert bool(warning) is warns
    assert isinstance(warning, str)
    assert {name for name, _ in cluster.reads} == {"etcd03"}
