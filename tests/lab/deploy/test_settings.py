"""Settings that deploy refuses, and configuration drift that it reports."""

import re
import shlex

import pytest

from tests.support.cluster.alarms import fill
from tests.support.cluster.findings import findings
from tests.support.hosts import NAMES, NEW, OLD, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide

pytestmark = pytest.mark.slow
METRICS = "listen-metrics-urls"
WOULD_NOT_WORK = [
    ({METRICS: f"http://{guide.ALL[0]}:2381"}, "cannot-listen"),
    ({METRICS: "http://{address}:22"}, "port-taken"),
    ({"quota-backend-bytes": "2MiB"}, "exceeds-quota"),
    ({"log-outputs": "/var/log/etcd.log"}, "outside-of-sandbox"),
    ({"client-crl-file": "/etc/shadow"}, "config-rejected"),
    ({"cipher-suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"}, "config-rejected"),
    ({"cipher-suites": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"}, "config-rejected"),
    ({"peer-cert-allowed-cn": "{name}"}, "config-rejected"),
    ({"peer-cert-allowed-hostname": "etcd01"}, "config-rejected"),
    ({"client-cert-allowed-hostname": "localhost"}, "config-rejected"),
]
RESTRICTED = {
    "cipher-suites": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "tls-max-version": "TLS1.2",
    "peer-cert-allowed-cn": ",".join(NAMES),
    "enable-grpc-gateway": False,
}


def test_unworkable_settings_are_refused_and_drift_is_reported(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    with ours.changed("cluster", settings={"quota-backend-bytes": 8}):
        ours.refuses(3, kind="exceeds-quota")
    ours.inv("deploy").ok()
    assert fill(hosts, "/big/$n", count=3, size=1_000_000) == 3
    hosts.eventually(lambda: ours.inv("health").code == 0)
    for settings, kind in WOULD_NOT_WORK:
        with ours.changed("cluster", settings=settings):
            dry = ours.refuses(3, task=("deploy", "--dry-run"), kind=kind)
            print(dry.stderr)
            ours.refuses(3, task=("deploy", "--yes"), kind=kind)

    hosts.each(
        "echo ETCD_MAX_TXN_OPS=1024 >>/etc/etcd/etcd.conf; sed -i '/^Type=/a"
        " MemoryMax=3G' /etc/systemd/system/etcd.service; systemctl daemon-reload"
    )
    said = ours.inv("deploy", "--dry-run").ok().stderr
    print(said)
    assert "max-txn-ops=1024" in said
    assert "MemoryMax=3G" in said
    keep, _ = re.findall(r"inv (config cluster\..*)", said)
    ours.inv(*shlex.split(keep)).ok()
    said = ours.inv("deploy").ok().stderr
    assert "max-txn-ops=1024" not in said
    assert said.index("MemoryMax=3G") < said.index("==> " + phrase("Change"))
    running = "tr '\\0' '\\n' </proc/$(systemctl show -P MainPID etcd)/environ"
    kept = hosts.each(f"{running} | grep TXN")
    assert kept == dict.fromkeys(NAMES, "ETCD_MAX_TXN_OPS=1024")


def test_restrictions_warn_and_bind_later_certificates(
    project: NewProject,
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    with ours.changed("cluster", settings=RESTRICTED):
        assert "cipher-suites" in ours.inv("deploy").ok().stderr
        ours.inv("deploy").ok()
        ours.config["pki"] = {"key": "rsa-2048"}
        ours.write()
        ours.refuses(3, task=["rotate-certs"], kind="config-rejected")
    ours.inv("deploy").ok()  # lifting the restrictions locks nobody out


def test_v2_is_turned_off_without_a_question_only_if_it_has_no_keys(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(version="3.5.30", members=members("etcd01"))
    v2 = (
        "cd /etc/etcd/ssl; ETCDCTL_API=2 /usr/local/bin/etcdctl --ca-file=ca.pem"
        " --endpoints=https://127.0.0.1:2379 --cert-file=client.pem"
        " --key-file=client-key.pem"
    )
    with ours.changed("cluster", settings={"enable-v2": True}):
        ours.inv("deploy").ok()
    hosts.sh("etcd01", f"{v2} set /service/leader a")
    ours.refuses(3, phrase("v2 keys ") + "exist", kind="no-terminal")
    hosts.sh("etcd01", f"{v2} rm --recursive /service")
    ours.inv("deploy").ok()


def test_reboot_markers_of_rhel_and_suse_are_detected(
    cluster: Project, hosts: Hosts
) -> None:
    dnf = "#!/bin/sh\nprintf 'Core libraries were updated:\\n  * glibc\\n'; exit 1"
    hosts.sh("etcd01", "touch /run/reboot-needed")
    hosts.put("etcd02", "/usr/local/sbin/needs-restarting", dnf)
    try:
        plan = cluster.inv("reboot", "--if-needed", "--dry-run").ok().stdout
        doctor = cluster.inv("doctor", "--json")
    finally:
        hosts.each("rm -f /run/reboot-needed /usr/local/sbin/needs-restarting")
    assert set(re.findall(r"(?m)^etcd\d+", plan)) == {"etcd01", "etcd02"}
    assert "glibc" in plan
    assert any("range_end" in text for _, text in findings(doctor, "release", "note"))
    cluster.inv("defrag", "etcd03", "--force").ok()


@pytest.mark.parametrize("version", [OLD, NEW])
def test_log_file_works_with_the_suggested_logs_directory(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    ours = project(version=version, members=members("etcd01"))
    ours.inv("deploy").ok()
    settings = {"log-outputs": "/var/log/etcd/etcd.log"}
    unit = {"Service": {"LogsDirectory": "etcd"}}
    with ours.changed("cluster", settings=settings, unit=unit):
        ours.inv("deploy").ok()
    owner = hosts.sh("etcd01", "stat -c %U /var/log/etcd/*; rm -r /var/log/etcd")
    assert owner == "etcd"
