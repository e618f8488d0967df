"""The files generated for Prometheus and Grafana.

tests/lab/monitoring/test_monitoring.py checks them with the real programs.
"""

import json
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from ruamel.yaml import YAML

from etcdops import paths
from etcdops.config.settings import MonitoringSection
from etcdops.errors import Refused, UsageError
from etcdops.pki import revocation
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.pki.read_certificate import inspect
from etcdops.tasks.monitoring.prometheus_files import (
    needs_certificate,
    render_files,
    renewal_reason,
    targets,
    write_monitoring,
)
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run

V6 = ({"name": "etcd01", "address": "fd00::1"},)


@pytest.mark.parametrize(
    ("settings", "port", "tls"),
    [
        ({}, 2379, True),
        ({"listen-metrics-urls": "http://127.0.0.1:2381"}, 2379, True),
        ({"listen-metrics-urls": "http://localhost:2381"}, 2379, True),
        ({"listen-metrics-urls": "https://0.0.0.0:2381"}, 2379, True),
        (
            {"listen-metrics-urls": "http://127.0.0.1:2381, http://0.0.0.0:2383"},
            2383,
            False,
        ),
        ({"listen-metrics-urls": "http://[::]:2381"}, 2381, False),
    ],
)
def test_external_metrics_port_needs_no_certificate(
    settings: dict[str, str], port: int, tls: bool
) -> None:
    known = config(members=(*V6, "etcd02"), settings=settings)
    assert targets(known) == {
        "etcd01": f"[fd00::1]:{port}",
        "etcd02": f"192.0.2.12:{2479 if tls else port}",
    }
    assert needs_certificate(known) == tls


def test_prometheus_finds_every_member() -> None:
    written = render_files(config())
    groups = YAML(typ="safe").load(written["targets.yml"])
    assert [(group["targets"], group["labels"]["member"]) for group in groups] == [
        (["192.0.2.11:2379"], "etcd01"),
        (["192.0.2.12:2479"], "etcd02"),
        (["192.0.2.13:2579"], "etcd03"),
    ]
    assert YAML(typ="safe").load(written["exporters.yml"]) == [
        {"targets": [f"192.0.2.1{n}:9100" for n in (1, 2, 3)]}
    ]
    job, _ = YAML(typ="safe").load(written["prometheus.yml"])["scrape_configs"]
    assert job["scheme"] == "https"
    plain, _ = YAML(typ="safe").load(render_files(config(tls=False))["prometheus.yml"])[
        "scrape_configs"
    ]
    assert "scheme" not in plain


def test_every_alert_has_a_runbook_entry_and_a_rule_test() -> None:
    page = (paths.ROOT / "docs/monitoring.md").read_text()
    soon = datetime(2027, 1, 1, tzinfo=UTC)
    wiki = MonitoringSection(runbook_url="https://wiki.example.net/etcd")
    linked = config().model_copy(update={"monitoring": wiki})
    (group,) = YAML(typ="safe").load(render_files(linked, soon)["rules.yml"])["groups"]
    tests = render_files(config())["rules_test.yml"].decode()
    for rule in group["rules"]:
        name = rule["alert"]
        heading = f"### {name}\n\n{rule['labels']['severity'].capitalize()}, "
        assert heading in page
        link = f"https://wiki.example.net/etcd#{name.lower()}"
        assert rule["annotations"]["runbook_url"] == link
        if name == "EtcdPrometheusCertificateExpires":  # promtool tests start in 1970
            assert rule["expr"] == f"vector(time()) > {soon.timestamp():.0f}"
        else:
            assert f'"{name}"' in tests
    assert page.count("### ") == len(group["rules"])


def test_dashboard_panels_fill_the_grid_without_overlap() -> None:
    panels = json.loads(render_files(config())["dashboard.json"])["panels"]
    taken: set[tuple[int, int]] = set()
    for panel in panels:
        place = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(place["x"], place["x"] + place["w"])
            for y in range(place["y"], place["y"] + place["h"])
        }
        assert not cells & taken, panel["title"]
        taken |= cells
    assert taken == {
        (x, y) for x in range(24) for y in range(max(y for _, y in taken) + 1)
    }


class Written:
    """A ``write_monitoring`` call for the project in ``directory``."""

    def __init__(self, directory: Path, **cluster: Any) -> None:
        self.directory = directory / "monitoring"
        self.pki = directory / "pki"
        self.config = config(**cluster)
        self.config._path = directory / "config.yaml"

    def __call__(self, directory: str = "") -> str:
        lines: list[str] = []
        ui = SimpleNamespace(step=lambda text: None, result=lines.append)
        keystore = Keystore(self.pki, self.config.pki)
        run = build_run(config=self.config, ui=ui, keystore=keystore)
        write_monitoring(run, directory, unenforced=True)
        return lines[0].partition(":")[0]

    def ca(self) -> CA:
        ca = CA.create("test", "ecdsa-p256", timedelta(days=999), datetime.now(UTC))
        self.pki.mkdir(exist_ok=True)
        (self.pki / "ca.pem").write_bytes(ca.certificate_pem)
        assert ca.key_pem
        (self.pki / "ca-key.pem").write_bytes(ca.key_pem)
        return ca


def test_prometheus_gets_its_own_certificate(tmp_path: Path) -> None:
    write = Written(tmp_path)
    with pytest.raises(UsageError, match="there is no CA yet"):
        write()
    assert not write.directory.exists()
    ca = write.ca()
    assert write() == "done"
    pem, key = (
        write.directory / "prometheus.pem",
        write.directory / "prometheus-key.pem",
    )
    assert key.stat().st_mode & 0o777 == 0o600
    info = inspect(pem.read_bytes())
    assert (info.common_name, ca.has_signed(pem.read_bytes())) == ("prometheus", True)
    assert write() == "nothing to do"
    assert write.ca().has_signed(pem.read_bytes()) is False
    assert write() == "done"
    assert inspect(pem.read_bytes()).serial != info.serial


def test_a_certificate_is_renewed_before_it_expires(tmp_path: Path) -> None:
    write, now = Written(tmp_path), datetime.now(UTC)
    ca = write.ca()
    assert renewal_reason(write.config, now) == ""
    write()
    assert renewal_reason(write.config, now) == ""
    old = ca.issue(
        LeafRequest("client", "prometheus"),
        "ecdsa-p256",
        timedelta(seconds=60),
        datetime.now(UTC),
    )
    kept = write.pki / "clients/prometheus"
    (kept / "client.pem").write_bytes(old.certificate_pem)
    (kept / "client-key.pem").write_bytes(old.key_pem)
    assert renewal_reason(write.config, now).startswith(
        "clients/prometheus/client.pem: only valid until "
    )
    unused = config(settings={"listen-metrics-urls": "http://0.0.0.0:2381"})
    unused._path = write.config.path
    assert renewal_reason(unused, now) == ""
    (kept / "client.pem").write_text("damaged")
    assert (
        renewal_reason(write.config, now)
        == "clients/prometheus/client.pem: it cannot be read as a certificate"
    )
    assert write() == "done"
    assert (
        inspect((write.directory / "prometheus.pem").read_bytes()).days_left(
            datetime.now(UTC)
        )
        > 300
    )


def test_certificate_from_an_older_release_is_kept(tmp_path: Path) -> None:
    """Older releases kept it only in monitoring/, and the CA key may be offline."""
    write = Written(tmp_path)
    write.ca()
    write()
    shutil.rmtree(write.pki / "clients")
    (write.pki / "ca-key.pem").unlink()
    assert write() == "nothing to do"
    assert renewal_reason(write.config, datetime.now(UTC)) == ""


def test_a_revoked_certificate_is_replaced(tmp_path: Path) -> None:
    write = Written(tmp_path)
    write.ca()
    write()
    noted = revocation.serials_in(write.pki / "clients/prometheus")
    assert noted == {
        *revocation.serials_of((write.directory / "prometheus.pem").read_bytes())
    }
    revocation.add(write.pki, noted, datetime.now(UTC), for_members=False)
    shutil.rmtree(write.pki / "clients")  # client.revoke moves it away
    assert renewal_reason(write.config, datetime.now(UTC)) == ""
    assert write() == "done"
    assert not noted & {
        *revocation.serials_of((write.directory / "prometheus.pem").read_bytes())
    }


def test_unrelated_files_are_not_overwritten(tmp_path: Path) -> None:
    write = Written(tmp_path, tls=False)
    other = tmp_path / "etc"
    other.mkdir()
    (other / "prometheus.yml").write_text("mine")
    with pytest.raises(Refused, match="contains unrelated files"):
        write(str(other))
    assert (other / "prometheus.yml").read_text() == "mine"
    # A temporary file left by a killed run does not count as unrelated.
    (other / "prometheus.yml").rename(other / ".prometheus.yml.new")
    assert write(str(other)) == "done"
    assert not (other / "ca.pem").exists()
