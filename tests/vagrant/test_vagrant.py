"""The README's claims about `vagrant up` and the shipped config.yaml."""

import re

import pytest

from etcdops.paths import ROOT
from tests.vagrant.machines import Machines


def readme_tasks() -> list[list[str]]:
    """Return the arguments of the commands that follow `vagrant up` in the README."""
    readme = (ROOT / "README.md").read_text()
    block = readme.partition("    vagrant up\n")[2].partition("\n\n")[0]
    return [task.split() for task in re.findall(r"\./inv ([^#\n]+)", block)]


@pytest.fixture(scope="session")
def cluster(machines: Machines) -> Machines:
    """The machines, with the cluster deployed on them."""
    deploy, _, _ = readme_tasks()
    machines.inv(*deploy).ok()
    return machines


def test_deploy_status_and_verify(cluster: Machines) -> None:
    assert cluster.inv("deploy", "--json").ok().json()["changes"] == []
    cluster.healthy()
    # A single attempt may time out on three emulated machines.
    looks = (cluster.inv("status", "--json") for _ in range(3))
    rows = next(look for look in looks if look.code == 0).json()["members"]
    assert [(row["member"], row["healthy"]) for row in rows] == [
        (name, True) for name in cluster.names
    ]
    done = cluster.inv("verify").ok()
    assert " passed" in done.stdout
    assert "skipped" not in done.stdout


def test_only_the_private_network_is_served(cluster: Machines) -> None:
    """etcd must not listen on eth0, which Vagrant uses for SSH and internet access."""
    for member in cluster.config.members:
        host = cluster.host(member.name)
        assert host.check_output("hostname") == member.name
        assert host.check_output("hostname -i") == member.address
        assert host.interface("eth1").addresses[0] == member.address
        first = host.interface("eth0").addresses[0]
        assert member.address != first
        assert first in host.check_output(
            "ip -4 route show default; ip -4 address show dev eth0"
        )
        listening = host.check_output("ss -H -l -t -n")
        assert set(re.findall(r"(\S+):23[78]\d ", listening)) == {
            member.address,
            "127.0.0.1",
        }
        assert first not in host.file("/etc/etcd/etcd.conf").content_string


def test_writes_through_each_member_reach_all_members(cluster: Machines) -> None:
    for name in cluster.names:
        cluster.etcdctl(name, f"put /through/{name} {name}")
    expected = "\n".join(
        line for name in cluster.names for line in (f"/through/{name}", name)
    )
    assert {
        cluster.etcdctl(name, "get --prefix /through/") for name in cluster.names
    } == {expected}


def test_backup_and_restore(cluster: Machines) -> None:
    _, backup, restore = readme_tasks()
    cluster.healthy()
    cluster.inv("put", "/kept", "before").ok()
    cluster.inv(*backup).ok()
    cluster.inv("put", "/kept", "after").ok()
    cluster.inv(*restore, "--yes").ok()
    cluster.healthy()
    assert cluster.inv("get", "/kept").ok().lines == ["before"]


def test_member_catches_up_after_a_power_cut(cluster: Machines) -> None:
    lost = cluster.names[-1]
    cluster.inv("put", "/power", "on").ok()
    cluster.vagrant("halt", "--force", lost)
    assert cluster.inv("health").code == 4
    cluster.inv("put", "/power", "off").ok()
    cluster.vagrant("up", lost)
    cluster.healthy()
    assert cluster.etcdctl(lost, "get --print-value-only /power") == "off"
