"""DNS names in config.yaml reach the served certificates without a restart."""

import ssl

import pytest

from tests.support.cluster.certificates import greet
from tests.support.cluster.findings import findings
from tests.support.hosts import NAMES, Project
from tests.support.phrases import phrase

PID = "systemctl show -P MainPID etcd"


@pytest.mark.slow
def test_certificates_include_the_names_in_config_yaml(cluster: Project) -> None:
    before = cluster.hosts.each(PID)
    with pytest.raises(ssl.SSLCertVerificationError):
        greet(cluster, "etcd01", "etcd1.example.net")
    members = [
        {**member, "names": [f"{member['name']}.example.net"]}
        for member in cluster.config["members"]
    ]
    old, cluster.config["members"] = cluster.config["members"], members
    cluster.config["pki"] = {"names": ["lb.example.net", "192.0.2.9"]}
    cluster.write()
    try:
        dry = cluster.inv("deploy", "--dry-run").ok().stdout
        assert "192.0.2.9, etcd01.example.net, lb.example.net" in dry
        doctor = cluster.inv("doctor", "--json").failed(5)
        missing = "etcd01.example.net, lb.example.net, 192.0.2.9"
        assert any(
            "/etc/etcd/ssl/server.pem" in text and missing in text
            for _, text in findings(doctor, "certificates", "error")
        ), doctor
        cluster.inv("deploy").ok()
        for name in NAMES:
            for dialled in (
                f"{name}.example.net",
                "lb.example.net",
                "192.0.2.9",
                "localhost",
            ):
                greet(cluster, name, dialled)
                greet(cluster, name, dialled, 2380)
        assert cluster.inv("deploy", "--json").ok().json()["changes"] == []
        assert findings(cluster.inv("doctor", "--json"), "certificates", "error") == []
        cluster.config["pki"] = {"names": ["lb.example.net"]}
        cluster.write()
        dry = cluster.inv("deploy", "--dry-run").ok().stdout
        assert phrase("is also valid for ") + "192.0.2.9" in dry
    finally:
        cluster.config["members"] = old
        del cluster.config["pki"]
        cluster.write()
    cluster.inv("rotate-certs").ok()
    # If config.yaml lists no names, a renewal keeps the existing ones.
    greet(cluster, "etcd02", "lb.example.net")
    assert cluster.hosts.each(PID) == before
    cluster.adopt()
