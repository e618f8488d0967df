"""``verify`` on a correct cluster and on a misconfigured one."""

from etcdops.tasks.lab.image import SUDO_PASSWORD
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


OWN_TESTS = r"""
def test_site(host, member):
    assert host.check_output("hostname") == member.name
    assert host.check_output("id -u") == "0"
    assert host.service("etcd").is_running
    assert host.file("/bin/true").content.startswith(b"\x7fELF")
    assert host.run(r"printf '\377'").stdout_bytes == b"\xff"
    with host.sudo("etcd"):
        assert host.user().name == "etcd"
"""


def test_verify_runs_own_tests_with_a_typed_sudo_password(ready_made: Project) -> None:
    cluster = ready_made.deployed()
    tests = cluster.directory / "test_site.py"
    tests.write_text(OWN_TESTS)
    answers = {"password for opspw": SUDO_PASSWORD}
    with cluster.changed("ssh", user="opspw"):
        done = cluster.terminal("verify", "--", str(tests), answers=answers).ok()
    assert "3 passed" in done.stdout
    assert done.stdout.count("password for") == 1
    assert SUDO_PASSWORD not in done.stdout
