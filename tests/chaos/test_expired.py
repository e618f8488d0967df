"""Certificates that expire while the cluster is serving."""

import itertools

from tests.support.clients.writer import Writer
from tests.support.cluster.certificates import end, old_authorities
from tests.support.cluster.deployment import settled
from tests.support.cluster.restarts import PROCESS
from tests.support.hosts import NAMES, Hosts
from tests.support.phrases import phrase
from tests.support.projects import NewProject

X509_ERROR = "certificate has expired"  # from Go's TLS library, via etcdctl


def test_expired_certificates_are_renewed_without_a_restart(
    project: NewProject, hosts: Hosts
) -> None:
    """Fault 23: restart is refused, and doctor reports each expired certificate."""
    new = project()
    old_authorities(new.directory / "pki")
    new.inv("deploy").ok()
    with Writer(new) as writer:
        writer.goes_on()
    for name in NAMES:
        for role in ("server", "peer"):
            end(new, name, role)
    before = hosts.each(PROCESS)
    new.inv("status").failed(5, "inv distribute")
    new.inv("restart").failed(3, X509_ERROR)
    assert "unhealthy" in new.refusal_kinds()
    new.inv("backup").failed(5, X509_ERROR)
    findings = new.inv("doctor", "--json").failed(5).json()["findings"]
    ended = [
        finding
        for finding in findings
        if finding["check"] == "certificates" and finding["level"] == "error"
    ]
    assert all("inv distribute" in row["do"] for row in ended)
    for name, role in itertools.product(NAMES, ("server", "peer")):
        assert any(
            name in row["member"] and f"{role}.pem {phrase('expired')}" in row["found"]
            for row in ended
        ), (name, role)
    new.inv("distribute").ok()
    new.inv("health").ok()
    assert hosts.each(PROCESS) == before
    assert writer.lost() == {}


def test_member_with_expired_peer_certificate_rejoins_after_renewal(
    project: NewProject, hosts: Hosts
) -> None:
    """Fault 23: the other members keep serving and are not restarted."""
    new = project()
    old_authorities(new.directory / "pki")
    new.inv("deploy").ok()
    end(new, "etcd02", "peer")
    others = ("etcd01", "etcd03")
    before = hosts.each(PROCESS, others)
    with Writer(new) as writer:
        hosts.sh("etcd02", "systemctl restart --no-block etcd")
        writer.goes_on()
        new.inv("health").failed(5, "error: etcd02: ")
        new.inv("restart").failed(3, "etcd02: ")
        assert "unhealthy" in new.refusal_kinds()
        new.inv("distribute").ok()
        hosts.eventually(lambda: new.inv("health").code == 0)
    assert writer.lost() == {}
    assert hosts.each(PROCESS, others) == before
    settled(new)
