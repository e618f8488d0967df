"""Each step of the guide once, with its own task, and a backup that comes back."""

from __future__ import annotations

from tests.hosts import NAMES, Hosts, Project
from tests.lab import kept
from tests.lab.members import is_whole, listed

SET_UP = ("gen-ca", "gen-server-cert", "install", "distribute", "configure", "start")


def test_the_steps_make_a_cluster_whose_members_can_change(
    ready_made: Project, hosts: Hosts
) -> None:
    for step in SET_UP:
        ready_made.inv(step).ok()
    ready_made.healthy()
    assert ready_made.inv("deploy", "--dry-run", "--json").ok().json()["plan"] == []
    members = ready_made.inv("members", "--json").ok().json()
    assert sorted(member["name"] for member in members) == list(NAMES)

    for name in ("etcd02", "etcd03"):  # one of them may lead already
        ready_made.inv("move-leader", name).ok()
        status = kept.status(ready_made, name)
        assert status["leader"] == status["header"]["member_id"]

    address = ready_made.config["members"][-1]["address"]
    ready_made.inv("remove-member", "etcd03", "--yes").ok()
    assert listed(ready_made, "etcd01") == {"etcd01", "etcd02"}
    ready_made.inv("add-member", "etcd03", f"--address={address}").ok()
    is_whole(ready_made, hosts, *NAMES)
    ready_made.inv("status").ok()


def test_keys_come_back_from_a_backup(ready_made: Project) -> None:
    ready_made.inv("deploy").ok()
    ready_made.inv("put", "/school/class/name", "helios").ok()
    assert ready_made.inv("get", "/school/class/name").ok().lines == ["helios"]
    backup = ready_made.inv("backup", "--json").ok().json()["name"]

    ready_made.inv("del", "/school/class/name").ok()
    ready_made.inv("put", "/later", "lost").ok()
    assert ready_made.inv("keys", "/").ok().lines == ["/later"]

    ready_made.inv("restore", f"--snapshot={backup}", "--yes").ok()
    for name in NAMES:
        assert kept.keys(ready_made, name) == {"/school/class/name": "helios"}
    ready_made.inv("health").ok()
