"""A former member loses its access even if the others run without a revocation list."""

import pytest

from tests.compatibility.stored import HERE, start_cluster
from tests.support.cluster.members import keep_certificates, let_in
from tests.support.hosts import Project
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow


@pytest.fixture
def old_cluster(project: NewProject) -> Project:
    old = project()
    start_cluster(HERE / "stored-353b953", old)
    old.inv("deploy").ok()
    keep_certificates(old.hosts, "etcd03")
    return old


def test_replaced_member_loses_access(old_cluster: Project) -> None:
    old_cluster.hosts.sh(
        "etcd03", "systemctl stop etcd; rm -r /var/lib/etcd/default.etcd"
    )
    old_cluster.inv("replace-member", "etcd03", "--yes").ok()
    assert let_in(old_cluster, "etcd03") == []
    assert old_cluster.inv("deploy", "--json").ok().json()["restarted"] == []


def test_two_remaining_members_need_the_printed_commands(old_cluster: Project) -> None:
    done = old_cluster.inv("remove-member", "etcd03", "--yes").failed(5, "inv stop")
    assert "inv deploy" in done.stderr
    assert let_in(old_cluster, "etcd03")
    old_cluster.inv("stop", "--yes").ok()
    old_cluster.inv("deploy").ok()
    assert let_in(old_cluster, "etcd03") == []
