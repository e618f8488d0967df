"""etcd's root password, and the tasks that must work with authentication on."""

import re

from tests.support.cluster.members import address, reread
from tests.support.hosts import Hosts, Project

WORD = "ETCDOPS_ETCD_PASSWORD"
SECRET = 'r00t:\\"$x`'


def every_task(project: Project) -> None:
    """Run the everyday tasks, both read-only and changing, and check their results."""
    assert project.inv("status", "--json").ok().json()["healthy"]
    for task in ("health", "members", "alarms", "check-data", "space", "keys"):
        said = project.inv(task).ok().stderr.splitlines()
        # Tasks that take the lock first print a heading with the config file.
        others = [line for line in said if not re.match("==> .*config.yaml", line)]
        # check-data adds its verdict, and space a hint.
        allowed = 1 if task in ("check-data", "space") else 0
        assert len(others) <= allowed, (task, others)
    states = {
        row["check"]: row["state"]
        for row in project.inv("doctor", "--json").json()["checks"]
    }
    assert {
        states[check]
        for check in ("service", "membership", "leader", "alarms", "database")
    } == {"ok"}
    project.inv("put", "/auth/key", "value").ok()
    assert project.inv("get", "/auth/key").ok().stdout == "value"
    assert project.inv("keys", "--prefix=/auth/").ok().lines == ["/auth/key"]
    assert project.inv("del", "/auth/key", "--json").ok().json()["deleted"] == 1
    assert (
        project.inv("etcdctl", "--", "user", "get", "root").ok().lines[0]
        == "User: root"
    )
    project.inv("backup").ok()
    project.inv("doctor").ok()
    assert (
        project.inv("snapshot.verify", "latest", "--drill", "--json")
        .ok()
        .json()["drill"]["hash_as_in_cluster"]
    )
    project.inv("move-leader").ok()
    project.inv("compact", "--keep=1").ok()
    project.inv("defrag", "--force").ok()
    project.inv("restart").ok()
    assert project.inv("deploy", "--dry-run", "--json").ok().json()["plan"] == []


def joins_and_leaves(project: Project, hosts: Hosts) -> None:
    """Add a fourth member and remove it again."""
    with hosts.more(4):
        project.inv("add-member", "etcd04", f"--address={address('etcd04')}").ok()
        rows = project.inv("status", "--json").json()["members"]
        roles = {row["member"]: row["role"] for row in rows}
        assert roles["etcd04"] in {"follower", "leader"}
        assert len(project.inv("health", "--json").ok().json()) == 4
        assert hosts.sh("etcd04", "grep -c token /etc/etcd/identity.json") == "1"
        project.inv("remove-member", "etcd04", "--yes").ok()
    reread(project)
    project.inv("health").ok()
    project.adopt()


def issues_no_limited_certificate(project: Project, reason: str) -> None:
    """Assert that both tasks refuse for ``reason``, and leave authentication off."""
    files = project.files()
    for task in (("client.add", "shop", "/shop/", "--yes"), ("monitoring",)):
        project.inv(*task).failed(3, reason, "--unenforced")
        assert "limit-not-enforced" in project.refusal_kinds()
    assert project.files() == files
    assert "false" in project.inv("etcdctl", "auth", "status").ok().stdout
