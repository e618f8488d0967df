"""The alerts of `inv monitoring` fire for faults, and not during maintenance."""

import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.pki.ca import LeafRequest
from etcdops.pki.layout import PkiDir
from tests.support.clients.leaking_client import leaked_watchers
from tests.support.cluster.alarms import QUOTA, fill
from tests.support.cluster.releases import archives
from tests.support.hosts import NAMES, VERSION, Hosts, Project
from tests.support.projects import NewProject
from tests.support.services.prometheus import Prometheus, start_exporter

pytestmark = pytest.mark.third_party


def monitored(new: Project, hosts: Hosts, directory: Path) -> Path:
    """Deploy a cluster with all its metrics, and return the Prometheus directory."""
    new.inv("deploy").ok()
    start_exporter(hosts)
    new.inv("export-metrics").ok()
    new.inv("backup").ok()
    new.inv("snapshot.schedule").ok()
    new.inv("monitoring", f"--dir={directory / 'monitoring'}", "--unenforced").ok()
    return directory / "monitoring"


def nearly_expired(new: Project, hosts: Hosts, name: str) -> None:
    """Give etcdctl on a host a 5-minute certificate that expires in 20 s."""
    ca = PkiDir(new.directory / "pki").cas()[0].ca
    assert ca
    hosts.sh(name, "cp -p /etc/etcd/ssl/client.pem /etc/etcd/ssl/client.old")
    pair = ca.issue(
        LeafRequest("client", "root"),
        "ecdsa-p256",
        timedelta(seconds=20),
        datetime.now(UTC),
    )
    hosts.sh(name, f"cat >/etc/etcd/ssl/client.pem <<'END'\n{pair.pem.decode()}END")


def test_each_fault_causes_its_alert_and_no_other(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(cluster={"settings": {"quota-backend-bytes": QUOTA}})
    directory = monitored(new, hosts, tmp_path)
    rules = directory / "rules.yml"
    # Shorten the waits of 1 and 5 minutes. Longer ones stay, because those alerts
    # evaluate ranges of several minutes.
    text = re.sub(r"for: ([15])m$", r"for: \1s", rules.read_text(), flags=re.MULTILINE)
    # This alert reads only the current value.
    rules.write_text(re.sub(r"(?s)(EtcdWatchersMany.*?for:) 15m", r"\1 5s", text))
    first, second, third = NAMES
    with Prometheus(directory, tmp_path / "data", interval="1s") as prometheus:

        def expect(*alerts: tuple[str, str]) -> None:
            hosts.each("systemctl start etcdops-metrics.service")
            hosts.eventually(lambda: prometheus.firing() == set(alerts))

        prometheus.answers("count(etcdops_alarm) == 6")
        expect()
        hosts.sh(third, "systemctl stop etcd")
        expect(("EtcdMemberDown", third))
        hosts.sh(second, "systemctl stop etcd")
        expect(("EtcdNoQuorum", ""))
        new.inv("start").ok()
        expect()

        hosts.each(
            "mv /var/backups/etcd /var/backups/away; systemctl start"
            " etcdops-backup.service; true"
        )
        failed = [
            name
            for name, state in hosts.each(
                "systemctl is-failed etcdops-backup.service; true"
            ).items()
            if state == "failed"
        ]
        assert failed
        expect(*(("EtcdBackupFailed", name) for name in failed))
        hosts.each(
            "mv /var/backups/away /var/backups/etcd; systemctl reset-failed"
            " etcdops-backup.service"
        )
        expect()

        # Record an upkeep run that is long past and had a failed job.
        hosts.each("echo 1000 1 2000 >/var/lib/etcdops/upkeep")
        expect(("EtcdUpkeepStopped", ""), ("EtcdUpkeepFailed", ""))
        new.inv("upkeep").ok()
        expect()

        nearly_expired(new, hosts, first)
        expect(("EtcdCertificateExpires", first))
        hosts.sh(first, "mv /etc/etcd/ssl/client.old /etc/etcd/ssl/client.pem")
        expect()

        with leaked_watchers(new, second):
            expect(("EtcdWatchersMany", second))
        expect()

        fill(hosts, "key$n")
        expect(("EtcdQuotaFull", ""))


def test_no_alert_while_a_healthy_cluster_is_maintained(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(version="3.5.30", release=archives(hosts, "3.5.30", VERSION))
    with Prometheus(
        monitored(new, hosts, tmp_path), tmp_path / "data", interval="1s"
    ) as prometheus:
        prometheus.answers("count(etcdops_alarm) == 6")
        new.inv("restart").ok()
        new.inv("rotate-certs").ok()
        new.inv("upgrade", f"--to={VERSION}").ok()
        prometheus.answers(
            f'count(etcd_server_version{{server_version="{VERSION}"}}) == 3'
        )
        hosts.eventually(lambda: prometheus.pending_or_firing() == [])
        assert (
            prometheus.query('count_over_time(ALERTS{alertstate="firing"}[1h])') == []
        )


@pytest.mark.parametrize(
    ("seconds", "alerts"),
    [(0.1, []), (1, ["EtcdDiskSlow", "EtcdNetworkSlow"])],
    ids=["fast", "slow"],
)
def test_latency_alerts_fire_only_for_slow_samples(
    cluster: Project, tmp_path: Path, seconds: float, alerts: list[str]
) -> None:
    """The samples are synthetic, because real ones depend on the test machine."""
    labels = 'job="etcd", cluster="test", member="etcd01"'
    series = [
        f'etcd_{metric}_seconds_bucket{{{labels}, le="{limit}"}}'
        for metric in (
            "disk_wal_fsync_duration",
            "disk_backend_commit_duration",
            "network_peer_round_trip_time",
        )
        for limit in (seconds, "+Inf")
    ]
    series.append(f"etcd_disk_wal_fsync_duration_seconds_count{{{labels}}}")
    check = {
        "expr": 'count by (alertname) (ALERTS{alertname=~".*Slow"})',
        "eval_time": "25m",
        "exp_samples": [
            {"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts
        ],
    }
    case = {
        "interval": "1m",
        "input_series": [{"series": name, "values": "0+60x30"} for name in series],
        "promql_expr_test": [check],
    }
    directory = tmp_path / "monitoring"
    cluster.inv("monitoring", f"--dir={directory}", "--unenforced").ok()
    test_file = directory / "speed_test.json"
    test_file.write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [case]}))
    prometheus = Prometheus(directory, tmp_path / "data")
    assert "SUCCESS" in prometheus.promtool("test", "rules", test_file.name)
