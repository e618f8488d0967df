"""Running task code on fake hosts, and their isolation from the local machine."""

import pytest

from etcdops import paths
from etcdops.errors import HostsFailed
from etcdops.remote.hosts.facts import read_facts
from etcdops.tasks.members.clean_host import remove_member
from etcdops.tasks.restore import set_aside
from tests.support.fakes.hosts import FakeHosts

pytestmark = pytest.mark.linux


def test_each_host_has_its_own_facts(fake_hosts: FakeHosts) -> None:
    host = fake_hosts["etcd02"]
    host.put(paths.UNIT)
    host.put(paths.CONF, f"ETCD_DATA_DIR={paths.DATA_DIR}\n")
    host.put(f"{paths.WAL_DIR}/0.wal")
    facts = fake_hosts.run().fleet.all(read_facts)
    assert [fact.data for fact in facts.values()] == ["", "wal", ""]
    assert facts["etcd01"].view.is_new
    assert facts["etcd02"].conf == {"ETCD_DATA_DIR": paths.DATA_DIR}
    assert facts["etcd02"].unit.fragment == paths.UNIT
    assert facts["etcd02"].paths[paths.CONF].owner == "root:root"
    assert facts["etcd02"].missing_programs == ()


def test_search_for_other_data_covers_the_fake_root(fake_hosts: FakeHosts) -> None:
    """Searching the local machine's root instead would take seconds on each host."""
    fake_hosts["etcd02"].put("/data/kv/member/snap/db")
    facts = fake_hosts.run().fleet.all(read_facts)
    assert facts["etcd02"].stray_data == ("/data/kv/member",)


def test_set_aside_data_is_dropped_on_reachable_hosts(fake_hosts: FakeHosts) -> None:
    old, other = "/var/lib/etcd/aside-old/db", "/var/lib/etcd/aside-other/db"
    for name in ("etcd01", "etcd03"):
        fake_hosts[name].put(old)
        fake_hosts[name].put(other)
    fake_hosts["etcd03"].is_reachable = False
    with pytest.raises(HostsFailed) as failed:
        set_aside.drop(fake_hosts.run(yes=True), "old")
    assert [error.host for error in failed.value.reasons] == ["etcd03"]
    assert set(fake_hosts["etcd01"].files()) == {other}
    assert set(fake_hosts["etcd03"].files()) == {old, other}


def test_removed_member_is_stopped_and_keeps_only_its_data(
    fake_hosts: FakeHosts,
) -> None:
    host = fake_hosts["etcd03"]
    for path in (paths.UNIT, paths.SERVER_KEY, f"{paths.DATA_DIR}/db"):
        host.put(path)
    host.start(paths.SERVICE)
    remove_member(fake_hosts.run(), "etcd03")
    assert not host.is_active(paths.SERVICE)
    assert "disable --quiet etcd.service" in host.systemctl_calls()
    (kept,) = host.files()
    assert kept.startswith("/var/lib/etcd/aside-")
    assert kept.endswith("-etcd03/default.etcd/db")


def test_command_is_unprivileged_and_isolated(
    fake_hosts: FakeHosts,
) -> None:
    host = fake_hosts.run().fleet["etcd01"]
    assert host.run("id -u").stdout != "0\n"
    assert host.run("ls /etc").stdout.split() == ["etcd", "systemd"]
    assert host.run("command -v mount", check=False).stdout == ""
