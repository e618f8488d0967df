"""No task creates an empty cluster unasked while the store has the cluster's data."""

import re

import pytest

from tests.support.cluster import kept
from tests.support.hosts import BARE, Hosts, members
from tests.support.projects import NewProject

HOST = "etcd01"


@pytest.mark.slow
def test_emptied_host_is_restored_or_starts_over_only_on_request(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members(HOST))
    ours.inv("deploy").ok()
    ours.inv("destroy", "--yes", "--delete-data").ok()
    ours.inv("deploy").ok()  # the final backup has no writes
    ours.etcdctl(HOST, "put /a 1")
    ours.inv("backup").ok()

    hosts.sh(HOST, BARE)
    ours.refuses(3, task=["deploy", "--dry-run"], kind="store-has-data")
    refusal = ours.refuses(3, task=["deploy", "--yes"], kind="store-has-data").stderr
    ours.inv("install", "distribute", "configure").ok()
    ours.refuses(3, task=["start"], kind="store-has-data")
    for task in (f"start {HOST}", "restart", "rotate-certs", "upkeep", "upgrade"):
        ours.inv(*task.split())
        assert not hosts.sh(HOST, "find /var/lib -path '*/member/wal'"), task

    restore, start_over = (
        words.split() for words in re.findall("inv ([^;\n]+)", refusal)
    )
    ours.inv(*restore, "--yes").ok()
    ours.inv(*start_over).ok()  # the flag never discards data
    assert kept.keys(ours) == {"/a": "1"}

    ours.inv("destroy", "--yes").ok()
    ours.refuses(3, kind="store-has-data")
    ours.inv(*start_over).ok()
    assert kept.keys(ours) == {}
