"""Only a restore or recovery that involves leases asks to restart the lock holders."""

from __future__ import annotations

import pytest

from tests.support.hosts import Hosts
from tests.support.phrases import phrase
from tests.support.projects import NewProject

RESTART = phrase("restart every application that uses locks")


@pytest.mark.slow
def test_restart_is_left_to_do_only_with_leases(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(backup={"dir": "backup"})

    def asks_for_restart(*task: str) -> bool:
        done = new.inv(*task, "--yes").ok()
        return RESTART in done.stderr.partition(phrase("Left to do"))[2]

    new.inv("deploy").ok()
    new.inv("put", "/key", "value").ok()
    without_leases = new.inv("backup", "--json").ok().json()["name"]
    assert not asks_for_restart("restore", without_leases)

    lease = new.etcdctl("etcd01", "lease grant 3600").split()[1]
    with_lease = new.inv("backup", "--json").ok().json()["name"]
    assert asks_for_restart("restore", without_leases)  # only the old data has it
    assert asks_for_restart("restore", with_lease)  # only the restored data has it
    assert lease in new.etcdctl("etcd01", "lease list")

    new.etcdctl("etcd01", f"lease revoke {lease}")
    hosts.lab.off("etcd02")
    hosts.lab.off("etcd03")
    assert not asks_for_restart("recover")
