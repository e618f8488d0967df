"""Members that are named after IP addresses, on real hosts."""

import json

import pytest

from tests.support.cluster.directories import run_all
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, Hosts
from tests.support.projects import NewProject


@pytest.mark.slow
def test_members_are_named_only_after_their_own_address(project: NewProject) -> None:
    first, second, third = map(address, NAMES)
    ours = project(members=[{"name": second, "address": first}])
    ours.refuses(3, kind="name-of-other-host")
    ours.config["members"][0]["name"] = first
    ours.write()
    ours.inv("deploy").ok()
    ours.inv("add-member", second, third, "--yes").failed(2)
    ours.inv("add-member", third, "--yes").ok()
    ours.inv("replace-member", third, second, "--yes").ok()
    listed = json.loads(ours.etcdctl("etcd01", "member list --write-out=json"))
    assert {member["name"]: member["peerURLs"] for member in listed["members"]} == {
        name: [f"https://{name}:2380"] for name in (first, second)
    }


@pytest.mark.slow
def test_restore_keeps_a_name_from_a_lost_host(
    project: NewProject, hosts: Hosts
) -> None:
    lost, new = map(address, NAMES[:2])
    ours = project(members=[{"name": lost, "address": lost}])
    run_all(ours, "deploy", "put /a 1", "backup")
    hosts.bare()
    ours.config["members"][0]["address"] = new
    ours.write()
    run_all(ours, "restore latest --yes", "deploy")
    assert ours.etcdctl(NAMES[1], "get /a --print-value-only") == "1"
