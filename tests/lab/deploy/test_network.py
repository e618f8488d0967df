"""Custom ports and addresses, set initially or changed while a client writes."""

from collections.abc import Callable, Iterator

import pytest

from tests.support.clients.writer import Writer
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.projects import NewProject

LISTENS = "ss -H -l -t -n | grep -oE ':1?23[78][0-9]\\b' | sort -u | tr -d '\\n'"


def every_task_works(project: Project) -> None:
    """Run the tasks that connect to etcd, from the control machine or a host."""
    project.inv("health").ok()
    project.inv("put", "k", "v").ok()
    assert project.inv("etcdctl", "--", "get", "k").ok().lines == ["k", "v"]
    project.inv("snapshot.schedule").ok()
    project.hosts.each("systemctl start etcdops-backup.service")
    findings = project.inv("doctor", "--json").json()["findings"]
    # Ignore warnings, which a busy disk can cause.
    assert [finding for finding in findings if finding["level"] == "error"] == []
    project.inv("verify", "--", "-k", "test_ports or test_figures or test_served").ok()
    project.inv("backup").ok()
    project.inv("restore", "latest", "--yes").ok()
    project.inv("rotate-certs").ok()
    assert project.inv("deploy", "--json").ok().json()["changes"] == []


@pytest.mark.slow
def test_ports_change_one_member_at_a_time(project: NewProject, hosts: Hosts) -> None:
    ours = project()
    ours.inv("deploy").ok()
    ours.inv("snapshot.schedule").ok()
    with Writer(ours, ports=(2379, 12379)) as writer:
        with_port = {**ours.config["cluster"], "client_port": 12379}
        ours.config["cluster"] = with_port
        ours.write()
        ours.inv("configure").ok()
        canary = ours.inv("restart", "--canary", "--json").ok().json()["canary"]
        assert canary["failed"] == 0
        hosts.each("systemctl start etcdops-backup.service")
        ours.config["cluster"] = {**with_port, "peer_port": 12380}
        ours.write()
        address = ours.config["members"][0]["address"]
        ours.refuses(3, f"inv move-member etcd01 --address={address}")
        for member in ours.config["members"]:
            ours.inv(
                "move-member", member["name"], f"--address={member['address']}"
            ).ok()
        ours.inv("deploy").ok()
        writer.goes_on()
    assert not writer.lost()
    assert hosts.each(LISTENS) == dict.fromkeys(NAMES, ":12379:12380:2381")
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []


@pytest.fixture
def two_networks(hosts: Hosts) -> Iterator[Callable[[str], str]]:
    """Add each host to a second network, and yield a lookup of its address there."""
    place = {name: f"198.18.41.{number}" for number, name in enumerate(NAMES, 11)}
    for name, address in place.items():
        hosts.sh(name, f"ip address add {address}/24 dev host0")
    yield place.__getitem__
    for name, address in place.items():
        hosts.sh(name, f"ip address del {address}/24 dev host0")


@pytest.mark.slow
def test_peer_traffic_moves_to_a_second_network(
    project: NewProject, hosts: Hosts, two_networks: Callable[[str], str]
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    with Writer(ours) as writer:
        for member in ours.config["members"]:
            member["peer_address"] = two_networks(member["name"])
        ours.config["cluster"]["listen"] = ["0.0.0.0"]
        ours.write()
        for member in ours.config["members"]:
            ours.inv(
                "move-member", member["name"], f"--address={member['address']}"
            ).ok()
        ours.inv("deploy").ok()
        writer.goes_on()
    assert not writer.lost()
    peers = hosts.each(
        "ss -H -t -n state established '( sport = :2380 )' | awk '{print $4}' | cut -d:"
        " -f1 | sort -u"
    )
    for name, connected in peers.items():
        assert set(connected.split()) == {
            two_networks(other) for other in NAMES if other != name
        }
    every_task_works(ours)


@pytest.mark.slow
def test_cluster_works_with_dns_names_and_custom_ports(
    project: NewProject, hosts: Hosts, in_hosts_file: None
) -> None:
    ours = project()
    ours.config["cluster"] |= {"client_port": 12379, "peer_port": 12380}
    for member in ours.config["members"]:
        member |= {"address": f"{member['name']}.example.lan", "ssh": member["address"]}
    ours.write()
    wrong = (
        "s/.* etcd01.example.lan/198.18.40.102 etcd01.example.lan/;"
        " /etcd02.example.lan/d"
    )
    hosts.sh("etcd03", f"cp /etc/hosts /tmp/hosts; sed -i '{wrong}' /etc/hosts")
    ours.refuses(3, "etcd01.example.lan", "198.18.40.102", "etcd02.example.lan")
    kinds = ours.refusal_kinds()
    assert kinds["wrong-dns-name"] == kinds["unresolved-name"] == ["etcd03"]
    hosts.sh("etcd03", "cat /tmp/hosts >/etc/hosts; rm /tmp/hosts")
    ours.inv("deploy").ok()
    assert "https://etcd02.example.lan:12380" in ours.inv("members").ok().stdout
    every_task_works(ours)
    ours.inv("replace-member", "etcd02", "--yes").ok()
    # A member with a DNS name listens on every address, but this one no longer will.
    move = ("move-member", "etcd01", "--address=198.18.40.101")
    assert "0.0.0.0" in ours.inv(*move).ok().stderr  # no client uses the others
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
