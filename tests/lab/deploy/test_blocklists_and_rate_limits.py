"""Firewall blocklists, connection rate limits, and the penalties of newer sshd."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.tasks.lab import network
from etcdops.tasks.lab.host_kind import ENTERPRISE
from tests.support.hosts import START_FIREWALLD, Hosts, Project
from tests.support.phrases import phrase
from tests.support.scenarios import guide

pytestmark = pytest.mark.slow

NAME = "etcd04"
ADDRESS = network.address(4)
ONE = [{"name": NAME, "address": ADDRESS}]
NETWORK = f"{network.IPV4}.0/24"
CONNECT = f"timeout 3 bash -c 'exec 3<>/dev/tcp/{ADDRESS}/2379' && echo open"
# Delays sshd at boot, so that the task must retry often enough to hit ufw's limit.
LATE_SSHD = "[Service]\nExecStartPre=/bin/sleep 12"


@pytest.fixture
def with_firewall(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    """Yield a project for one host with firewalld."""
    with hosts.more(4, kinds=[ENTERPRISE]):
        hosts.sh(NAME, f"dnf -y install tar; {START_FIREWALLD}")
        ssh = {"command_timeout": 120, "connect_timeout": 10}
        firewall = {"clients": [NETWORK]}
        yield Project(hosts, tmp_path, members=ONE, ssh=ssh, firewall=firewall)


def test_deploy_keeps_a_blocklisted_address_blocked(
    with_firewall: Project, hosts: Hosts
) -> None:
    zone = "firewall-cmd --permanent --zone=banned"
    hosts.sh(
        NAME,
        f"firewall-cmd --permanent --new-zone=banned && {zone} --set-target=DROP &&"
        f" {zone} --add-source={network.address(1)} && firewall-cmd --reload",
    )
    with_firewall.inv("deploy").ok()
    assert hosts.sh("etcd01", CONNECT, check=False) == ""
    assert hosts.sh("etcd02", CONNECT) == "open"

    shutil.rmtree(with_firewall.directory / "pki")  # as in a fresh clone
    dry_run = "deploy", "--dry-run", "--json"
    assert with_firewall.inv(*dry_run).ok().json()["plan"] == []
    with_firewall.inv("config", "firewall.clients", "[10.9.0.0/16]").ok()
    assert "10.9.0.0/16" in str(with_firewall.inv(*dry_run).ok().json()["plan"])


@pytest.mark.parametrize("firewall", ["firewalld", "ufw"])
def test_rule_of_a_connected_client_is_removed_only_if_confirmed(
    with_firewall: Project, hosts: Hosts, firewall: str
) -> None:
    ours = with_firewall
    client = network.address(1)
    other = network.address(2)
    if firewall == "ufw":
        enable = "ufw allow 22/tcp && ufw allow in on wg0 && ufw --force enable"
        hosts.sh(NAME, f"systemctl disable --now firewalld && {enable}")
    ours.inv("config", "cluster.tls", "false").ok()
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    etcdctl = guide.root(hosts, "etcd01") / "root/etcdctl"
    shutil.copy(guide.root(hosts, NAME) / "opt/etcd/current/etcdctl", etcdctl)
    watch = f"/root/etcdctl --endpoints={ADDRESS}:2379 watch /a"

    def allow(*sources: str) -> None:
        ours.inv("config", "firewall.clients", f"[{', '.join(sources)}]").ok()
        hosts.eventually(lambda: client in hosts.sh(NAME, "ss -Htn sport = 2379"))

    hosts.sh("etcd01", f"systemd-run -qG -u test-client -p Restart=always {watch}")
    try:
        # Narrow the network, add a source, remove it unused, and widen again.
        for sources in ([client], [client, other], [client], [NETWORK]):
            allow(*sources)
            assert phrase("connected now") not in ours.inv("deploy").ok().stderr
        allow(other)
        assert client in ours.inv("deploy", "--dry-run").ok().stderr
        ours.inv("deploy").failed(3, client, "firewall.clients")
        assert [*ours.refusal_kinds()] == ["no-terminal"]
        restored = ours.inv("restore", "latest", "--yes").ok()
        assert phrase("the firewall rule for") in restored.stderr
        assert hosts.sh("etcd01", CONNECT) == "open"

        allow(other)
        print(restored.stderr, ours.inv("deploy", "--yes").ok().stderr)
        assert hosts.sh("etcd01", CONNECT, check=False) == ""
        assert hosts.sh("etcd02", CONNECT) == "open"
    finally:
        hosts.sh("etcd01", "systemctl stop test-client; rm /root/etcdctl")


def test_reboot_succeeds_under_ufw_rate_limit(
    with_firewall: Project, hosts: Hosts
) -> None:
    hosts.sh(
        NAME,
        "systemctl disable --now firewalld && sed -i s/^IPV6=.*/IPV6=no/"
        " /etc/default/ufw && ufw allow 22/tcp && ufw --force enable",
    )
    with_firewall.inv("config", "firewall.clients", f"[{NETWORK}, 'fd00::/64']").ok()
    with_firewall.inv("deploy").ok()
    assert hosts.sh("etcd02", CONNECT) == "open"

    hosts.put(NAME, "/etc/systemd/system/ssh.service.d/late.conf", LATE_SSHD, 0o644)
    hosts.sh(NAME, "ufw limit 22/tcp")
    done = with_firewall.start("reboot", "--json").end(120).ok()
    assert done.json()["rebooted"] == [NAME]


def test_busy_sshd_is_retried_and_a_penalty_is_reported(
    hosts: Hosts, tmp_path: Path
) -> None:
    with hosts.more(4, ["trixie"], ["plain"]):
        ours = Project(hosts, tmp_path, members=ONE, ssh={"connect_timeout": 30})
        log = "journalctl --unit=ssh.service --output=cat"
        hosts.put(NAME, "/etc/ssh/sshd_config.d/busy.conf", "MaxStartups 1", 0o644)
        hosts.sh(NAME, "systemctl restart ssh.service")
        with socket.create_connection((ADDRESS, 22), timeout=10) as other:
            assert other.recv(4) == b"SSH-"
            waiting = ours.start("ssh", "all", "echo in")
            hosts.eventually(lambda: "drop connection" in hosts.sh(NAME, log))
        assert "in" in waiting.end().ok().stdout

        wrong = tmp_path / "wrong"
        keygen = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(wrong)]
        subprocess.run(keygen, check=True, timeout=30)
        banned = phrase("has banned this machine")
        with ours.changed("ssh", key=str(wrong), connect_timeout=2):
            hosts.eventually(lambda: banned in ours.inv("ssh", "all", "true").stderr)
        assert "penalty" in hosts.sh(NAME, log)
        with ours.changed("ssh", connect_timeout=2):
            ours.inv("ssh", "all", "true").failed(4, banned, "PerSourcePenalties")
        hosts.eventually(lambda: ours.inv("ssh", "all", "true").code == 0)
