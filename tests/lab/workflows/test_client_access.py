"""Firewall changes and takeovers that lock nobody out need no confirmation."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.tasks.lab import network
from etcdops.tasks.lab.host_kind import ENTERPRISE
from tests.support.cluster.directories import HOST, run_all
from tests.support.hosts import START_FIREWALLD, Hosts, Project
from tests.support.projects import NewProject
from tests.support.scenarios import guide, installations
from tests.support.scenarios.installations import built, files_in
from tests.support.scenarios.layouts import OWN_NAMES, shape

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

CLIENT = "etcd02"
GUARDED = "etcd04"  # the host with a firewall
VPN = "10.99.0"
TRUST_VPN = {
    "ufw": "systemctl disable --now firewalld && ufw allow 22/tcp"
    " && ufw allow in on wg0 && ufw --force enable",
    "firewalld": "firewall-cmd --permanent --zone=trusted --add-interface=wg0"
    " && firewall-cmd --reload",
}


@pytest.fixture(autouse=True)
def _clean_up(hosts: Hosts) -> Iterator[None]:
    yield
    hosts.each(installations.CLEAN + guide.CLEAN)
    hosts.bare()


@pytest.fixture
def behind_vpn(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    """Yield a project for a host that ``CLIENT`` reaches through the interface wg0."""
    address = network.address(4)
    with hosts.more(4, kinds=[ENTERPRISE]):
        ends = [f"name wg0 netns {hosts.pid(name)}" for name in (GUARDED, CLIENT)]
        link = "ip link add {} type veth peer {}".format(*ends)
        subprocess.run(link.split(), check=True, timeout=60)
        for number, name in enumerate((GUARDED, CLIENT), 1):
            hosts.sh(name, f"ip addr add {VPN}.{number}/24 dev wg0; ip link set wg0 up")
        hosts.sh(CLIENT, f"ip route add {address} via {VPN}.1")
        hosts.sh(GUARDED, f"dnf -y install tar; {START_FIREWALLD}")
        yield Project(
            hosts,
            tmp_path,
            tls=False,
            members=[{"name": GUARDED, "address": address}],
            ssh={"command_timeout": 120, "connect_timeout": 10},
            firewall={"clients": [f"{VPN}.0/24"]},
        )
        hosts.sh(CLIENT, "ip link delete wg0")


def connect_client(hosts: Hosts, address: str, port: int) -> None:
    """Open a new connection from ``CLIENT``, and keep it open after a request."""
    hosts.put(
        CLIENT,
        "/run/test-client",
        f"exec 3<>/dev/tcp/{address}/{port}\n"
        r"printf 'GET /health HTTP/1.1\r\nHost: etcd\r\n\r\n' >&3; exec cat <&3",
    )
    hosts.sh(CLIENT, "systemctl stop test-client", check=False)
    retry = "-p Restart=always -p RestartSec=3"
    hosts.sh(CLIENT, f"systemd-run -qG -u test-client {retry} bash /run/test-client")
    sockets = f"ss -Htn state established dst {address}:{port}"
    hosts.eventually(lambda: hosts.sh(CLIENT, sockets))


@pytest.mark.parametrize("firewall", TRUST_VPN)
def test_redundant_rule_of_a_vpn_client_is_removed(
    behind_vpn: Project, hosts: Hosts, firewall: str
) -> None:
    """A deploy could refuse because of a client that the operator's own rule admits."""
    hosts.sh(GUARDED, TRUST_VPN[firewall])
    run_all(behind_vpn, "deploy")
    connect_client(hosts, network.address(4), 2379)
    assert behind_vpn.inv("deploy", "--json").ok().json()["changes"] == []
    run_all(behind_vpn, "config firewall.clients []", "deploy")
    rules = "ufw show added" if firewall == "ufw" else "firewall-cmd --list-all-zones"
    assert VPN not in hosts.sh(GUARDED, rules)
    connect_client(hosts, network.address(4), 2379)


def test_takeover_keeps_a_scraped_metrics_port(
    project: NewProject, hosts: Hosts
) -> None:
    """A connected Prometheus could make the takeover ask, or lose its target."""
    urls = "http://localhost:2381,http://{address}:2381"
    ours = built(project, hosts, shape({"listen-metrics-urls": urls}), [HOST])
    address = network.address(1)
    connect_client(hosts, address, 2381)
    run_all(ours, f"adopt {address}", "adopt", "deploy")
    connect_client(hosts, address, 2381)
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []


def test_hardened_unit_is_taken_over(project: NewProject, hosts: Hosts) -> None:
    """An address filter that keeps no client out could be taken for access control."""
    service = "Type=notify", "PrivateTmp=yes", "IPAddressDeny=link-local multicast"
    ours = built(project, hosts, shape(service=service), [HOST])
    run_all(ours, f"adopt {network.address(1)}", "deploy")
    hosts.sh(HOST, "systemctl restart etcd")
    assert ours.inv("get", "/before").ok().lines == ["1"]


def test_takeover_with_a_short_lived_ca_settles(
    project: NewProject, hosts: Hosts
) -> None:
    """Certificates that cannot last their ten years could be reissued on every run."""
    shorten = (
        "cd /etc/etcd; openssl x509 -in ca.pem -key ca-key.pem -days 500 -out ca.pem"
    )
    kind = shape(tls=files_in("/etc/etcd", OWN_NAMES), prepare=shorten)
    ours = built(project, hosts, kind, [HOST])
    run_all(ours, f"adopt {network.address(1)}")
    hosts.sh(HOST, "systemctl restart etcd")
    run_all(ours, "backup", "deploy")
    before = ours.state()
    run_all(ours, "upkeep", "deploy", "status")
    assert ours.state() == before
    assert hosts.sh(HOST, f"{kind.etcdctl(HOST)} put /after 1") == "OK"
