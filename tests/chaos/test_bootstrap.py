"""Faults during the first start of a cluster."""

from tests.support.cluster.deployment import settled
from tests.support.hosts import NAMES, Hosts
from tests.support.projects import NewProject

UNSURE = (
    "systemctl show -P ActiveState etcd; ls /etc/etcd/identity.json 2>/dev/null; true"
)


def test_deploy_resumes_after_two_hosts_fail_during_bootstrap(
    project: NewProject, hosts: Hosts
) -> None:
    """Fault 1: the remaining member waits, and the next deploy keeps the token."""
    new = project()
    for name in NAMES[1:]:
        hosts.hold(name, "timeout", when='[ "$2" = systemctl ]')
    run = new.start("deploy")
    hosts.eventually(
        lambda: (
            set(hosts.each("cat /run/etcdops-hold", NAMES[1:]).values()) == {"held"}
        ),
        120,
    )
    for name in NAMES[1:]:
        hosts.lab.off(name)
    done = run.end().failed(4, "error: etcd01: ", "not ready after 30 s")
    errors = done.stderr[done.stderr.index("error: ") :]
    assert all(name in errors for name in NAMES), done
    new.inv("status").failed(4, "error: etcd02: ", "etcd03: ")
    assert hosts.sh("etcd01", UNSURE) == "activating"
    for name in NAMES[1:]:
        hosts.lab.on(name)
        hosts.sh(name, "rm -f /usr/local/sbin/*")
    token = hosts.each("grep TOKEN /etc/etcd/etcd.conf")
    new.inv("deploy").ok()
    assert hosts.each("grep TOKEN /etc/etcd/etcd.conf") == token
    new.healthy()
    settled(new)


def test_deploy_is_refused_while_peer_ports_are_blocked(
    project: NewProject, hosts: Hosts
) -> None:
    """Fault 1: deploy is refused until the firewall allows peer traffic."""
    new = project()
    for name in NAMES:
        hosts.firewall(name, "iifname host0 tcp dport 2380 drop")
    try:
        new.refuses(3, "open port 2380 of etcd01 to the other members")
        assert new.refusal_kinds() == {"port-closed": [*NAMES]}
        findings = new.inv("doctor", "--json").failed(5).json()["findings"]
        reach = [
            finding["found"]
            for finding in findings
            if finding["check"] == "reach" and finding["level"] == "error"
        ]
        assert all(
            any(name in text and "2380" in text for text in reach) for name in NAMES
        )
    finally:
        for name in NAMES:
            hosts.firewall(name, "")
    new.inv("deploy").ok()
    new.healthy()
    settled(new)
