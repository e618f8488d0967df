"""`inv monitoring` and `inv export-metrics` with Prometheus and node-exporter."""

import json
import re
from pathlib import Path

import pytest

from etcdops import paths
from tests.support.hosts import NAMES, NEW, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.services.prometheus import Prometheus, start_exporter

TRACES = (
    "ls -d /usr/local/lib/etcdops/metrics /etc/systemd/system/etcdops-metrics.*"
    " /etc/systemd/system/*/etcdops-metrics.* /var/lib/etcdops/backup"
    " /var/lib/etcdops/upkeep /var/lib/prometheus/*/*; true"
)


def every_panel_answers(cluster: Project, prometheus: Prometheus) -> bool:
    """Return whether every dashboard query has data, ignoring its idle fallback."""
    cluster.etcdctl(NAMES[0], "put /monitored 1")
    # Produce a failed request.
    cluster.etcdctl(NAMES[0], "get /monitored --rev=1000000 2>&1 || true")
    panels = json.loads((paths.TEMPLATES / "monitoring/dashboard.json").read_text())[
        "panels"
    ]
    alerts, *others = (
        panel["targets"][0]["expr"].replace("$cluster", "test") for panel in panels
    )
    (only,) = prometheus.query(alerts)
    assert only["metric"] == {"alertname": "No alert is firing"}
    return all(prometheus.query(query.partition(" or ")[0]) for query in others)


def test_extra_metrics_are_exported_and_removed(
    cluster: Project, hosts: Hosts, tmp_path: Path
) -> None:
    cluster.inv("export-metrics").failed(3)
    assert "no-node-exporter" in cluster.refusal_kinds()
    start_exporter(hosts)
    cluster.inv("export-metrics").ok()
    hosts.sh(NAMES[0], "echo '# outdated' >>/usr/local/lib/etcdops/metrics")
    cluster.inv("deploy").ok()  # updates an installed timer
    assert phrase("nothing to do") in cluster.inv("export-metrics").ok().stdout
    cluster.inv("upkeep").ok()  # takes and tests a backup
    hosts.each("systemctl start etcdops-metrics.service")
    for text in hosts.each("cat /var/lib/prometheus/*/etcdops.prom").values():
        assert re.search(
            r"^etcdops_restore_tested_timestamp_seconds\S* [1-9]\d{9}$",
            text,
            re.MULTILINE,
        ), text
    cluster.inv("monitoring", f"--dir={tmp_path}/monitoring").ok()
    again = cluster.inv("monitoring", f"--dir={tmp_path}/monitoring").ok()
    assert phrase("nothing to do") in again.stdout
    cluster.inv("export-metrics", "--remove").ok()
    assert set(
        hosts.each(f"systemctl stop test-exporter; {TRACES} 2>/dev/null").values()
    ) == {""}


@pytest.mark.third_party
def test_prometheus_scrapes_etcd_and_the_exported_metrics(
    cluster: Project, hosts: Hosts, tmp_path: Path
) -> None:
    start_exporter(hosts)
    cluster.inv("export-metrics").ok()
    # Make a test restore due, even if an earlier test has run upkeep.
    (cluster.directory / ".etcdops/upkeep-test.json").unlink(missing_ok=True)
    cluster.inv("upkeep").ok()
    hosts.each("systemctl start etcdops-metrics.service")

    directory = tmp_path / "monitoring"
    cluster.inv("monitoring", f"--dir={directory}").ok()
    with Prometheus(directory, tmp_path / "data", interval="1s") as prometheus:
        prometheus.check()
        prometheus.answers(
            f'count(up{{job="etcd", cluster="test"}} == 1) == {len(NAMES)}'
        )
        prometheus.answers(
            f"count(etcdops_restore_tested_timestamp_seconds > 0) == {len(NAMES)}"
        )
        hosts.eventually(lambda: every_panel_answers(cluster, prometheus))
        assert (
            len(
                prometheus.query(
                    "etcdops_certificate_end_timestamp_seconds > time() + 360 * 86400"
                )
            )
            == 15
        )
        assert len(
            prometheus.query("time() - etcdops_backup_newest_timestamp_seconds < 600")
        ) == len(NAMES)
        assert {
            sample["value"][1]
            for sample in prometheus.query("etcdops_alarm or etcdops_start_blocked")
        } == {"0"}
        assert prometheus.pending_or_firing() == []
    cluster.inv("export-metrics", "--remove").ok()
    hosts.each("systemctl stop test-exporter")


@pytest.mark.third_party
@pytest.mark.parametrize("version", ["3.4.23", "3.5.30", NEW])  # the test above has 3.6
def test_every_dashboard_panel_has_data(
    project: NewProject, hosts: Hosts, tmp_path: Path, version: str
) -> None:
    new = project(version=version)
    new.inv("deploy").ok()
    start_exporter(hosts)
    new.inv("export-metrics").ok()
    new.inv("upkeep").ok()
    hosts.each("systemctl start etcdops-metrics.service")
    directory = tmp_path / "monitoring"
    new.inv("monitoring", f"--dir={directory}", "--unenforced").ok()
    with Prometheus(directory, tmp_path / "data", interval="1s") as prometheus:
        prometheus.answers(
            f"count(etcdops_backup_newest_timestamp_seconds) == {len(NAMES)}"
        )
        hosts.eventually(lambda: every_panel_answers(new, prometheus))
        # The rules may have last run before each host was scraped for the first time.
        hosts.eventually(lambda: prometheus.pending_or_firing() == [])
