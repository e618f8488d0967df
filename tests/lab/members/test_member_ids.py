"""A member's ID works in place of its name, even if its cluster or host is down."""

import json

import pytest

from tests.support.cluster import kept
from tests.support.cluster.outages import without
from tests.support.cluster.restarts import leader
from tests.support.hosts import Project
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow


def ids_of(cluster: Project) -> dict[str, str]:
    listed = cluster.inv("etcdctl", "member", "list", "-w", "json").ok().stdout
    return {
        member["name"]: f"{member['ID']:x}" for member in json.loads(listed)["members"]
    }


def test_tasks_accept_member_ids(project: NewProject) -> None:
    cluster = project()
    cluster.inv("deploy").ok()
    cluster.etcdctl("etcd01", "put /a 1")
    ids = ids_of(cluster)
    follower = min(ids.keys() - {leader(cluster)})
    cluster.inv("move-leader", ids[follower]).ok()
    assert leader(cluster) == follower
    cluster.inv("move-leader", "d6414a7c7c550d29").failed(2)
    for command in (
        "ssh {} hostname",
        "restart {} --dry-run",
        "reboot {} --dry-run",
        "defrag {} --force --dry-run",
        "move-member {} --dry-run",
        "trust-ca {} --dry-run",
        "restore --from-member={} --dry-run",
    ):
        by_name = cluster.inv(*command.format("etcd02").split()).ok()
        by_id = cluster.inv(*command.format(ids["etcd02"]).split()).ok()
        assert by_id.stdout == by_name.stdout, command

    cluster.inv("stop", ids["etcd03"], "--yes").ok()
    assert (
        cluster.hosts.sh("etcd03", "systemctl is-active etcd || :").strip() != "active"
    )
    cluster.inv("stop", "--yes").ok()
    cluster.inv("logs", ids["etcd01"], "--lines=1").ok()
    cluster.inv("start", *ids.values()).ok()

    cluster.hosts.sh("etcd03", "systemctl stop etcd; rm -r /var/lib/etcd/default.etcd")
    cluster.inv("replace-member", ids["etcd03"], "--yes").ok()
    cluster.inv("replace-member", ids["etcd03"], "--yes").failed(2)
    current = ids_of(cluster)
    assert {name for name in ids if current[name] != ids[name]} == {"etcd03"}

    with without("etcd02", "cut", cluster):
        cluster.inv("deploy", f"--without={ids['etcd02']}").ok()
    assert kept.keys(cluster) == {"/a": "1"}
