"""Which hosts are notified of a backup."""

from etcdops.errors import Unreachable
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots.record_metrics import exporting_members
from tests.support.builders.cluster_state import view


def test_only_hosts_that_export_metrics_are_notified() -> None:
    views = {
        "etcd01": view("etcd01", exports_metrics=True),
        "etcd02": view("etcd02"),
        "etcd03": Unreachable("away"),
    }
    assert exporting_members(HostResults(views)) == ["etcd01"]
