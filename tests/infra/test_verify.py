"""``verify`` on a correct cluster and on a misconfigured one."""

from __future__ import annotations

from tests.support.hosts import Hosts, Project


def test_verify_passes_a_good_cluster_and_finds_misconfiguration(
    ready_made: Project, hosts: Hosts
) -> None:
    """An application's key may be on a member's host, but the CA key may not."""
    cluster = ready_made.deployed()
    cluster.inv("client.add", "shop", "--prefix=/shop/").ok()
    pki = cluster.directory / "pki"
    hosts.put(
        "etcd02",
        "/var/tmp/shop-key.pem",
        (pki / "clients/shop/client-key.pem").read_text(),
    )
    done = cluster.inv("verify").ok()
    assert " passed" in done.stdout
    assert "skipped" not in done.stdout
    hosts.put("etcd02", "/var/tmp/shop-key.pem", (pki / "ca-key.pem").read_text())
    hosts.sh("etcd02", "chmod 666 /etc/etcd/etcd.conf")
    try:
        failed = cluster.inv(
            "verify", "--", "-k", "no_others or test_file or test_nobody"
        ).failed(1)
    finally:
        hosts.sh("etcd02", "rm /var/tmp/shop-key.pem; chmod 644 /etc/etcd/etcd.conf")
    wrong = sorted(
        line.split()[1].rpartition("/verify/")[2]
        for line in failed.lines
        if line.startswith("FAILED ")
    )
    assert wrong == [
        "test_certificates.py::test_host_holds_its_own_keys_and_no_others[etcd02]",
        "test_members.py::test_file[etcd02-/etc/etcd/etcd.conf]",
        "test_members.py::test_nobody_but_root_can_change_what_runs[etcd02]",
    ]
    pki.rename(cluster.directory / "elsewhere")
    try:
        cluster.inv("verify").failed(3, f"{pki}/ca.pem")
        assert "ca-missing" in cluster.refusal_kinds()
    finally:
        (cluster.directory / "elsewhere").rename(pki)
