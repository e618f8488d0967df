"""A config.yaml whose hosts belong to a cluster with a different name."""

import pytest

from etcdops import paths
from tests.support.hosts import Hosts, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

REFUSED = (
    "del /app/ --prefix --yes",
    "put /app/a changed",
    "etcdctl del /app/a",
    "compact --break-lock",
    "auth-enable --yes",
    "client.renew app --password",
    "adopt",
    "upkeep",
    "restore latest --yes",
    "restore-keys /app/ latest --yes",
)


def test_renamed_copy_can_only_read(project: NewProject) -> None:
    ours = project(members=members("etcd01"))
    ours.inv("deploy").ok()
    ours.inv("put", "/app/a", "kept").ok()
    ours.inv("client.add", "app", "/app/", "--for=patroni").ok()
    with ours.changed("cluster", name="staging"):
        for task in ("backup", "get /app/a", "etcdctl get /app/a", "logs"):
            messages = ours.inv(*task.split()).ok().stderr
            assert phrase(" is a member of cluster ") + "test" in messages
        for task in REFUSED:
            ours.refuses(3, task=task.split(), kind="other-cluster")
    assert "kept" in ours.inv("get", "/app/a").ok().stdout


@pytest.mark.slow
def test_member_whose_host_was_reused_can_be_removed(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    hosts.sh("etcd03", f"systemctl stop etcd; sed -i s/test/other/ {paths.IDENTITY}")
    before = hosts.listing(["etcd03"])
    ours.refuses(3, task=("replace-member", "etcd03", "--yes"), kind="other-cluster")
    ours.inv("upkeep")
    assert [*ours.directory.glob("backups/*.db*")]
    assert "rm -f" not in ours.inv("remove-member", "etcd03", "--yes").ok().stderr
    assert hosts.listing(["etcd03"]) == before
    ours.inv("health").ok()
