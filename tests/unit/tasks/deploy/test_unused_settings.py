"""Which settings of config.yaml are reported as having no effect."""

from pathlib import Path

import pytest

from etcdops import atomic_file
from etcdops.config.load import parse_config
from etcdops.config.settings import Config
from etcdops.paths import ROOT
from etcdops.remote.firewall.rules import Firewall
from etcdops.remote.firewall.ufw import Ufw
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.tasks.deploy import unused_settings
from etcdops.tasks.monitoring.prometheus_files import render_files
from etcdops.tasks.upkeep.schedule import unit_files
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.project_dirs import public
from tests.unit.remote.firewall.samples import firewalld, keeping, zone

MEMBERS = "members: [{name: etcd01, address: 192.0.2.11, port: 22, peer_port: 2390}]"


def parsed(directory: Path, cluster: str, rest: str) -> Config:
    text = f"cluster: {{name: a, version: 3.6.14, {cluster}}}\n{MEMBERS}\n{rest}\n"
    return parse_config(text, directory / "config.yaml")


@pytest.mark.parametrize(
    ("cluster", "rest", "keys"),
    [
        ("", "pki: {names: [a.example]}", []),
        ("tls: false", "pki: {dir: here, names: [a.example]}", ["pki.names"]),
        (
            "tls: false, settings: {tls-min-version: TLS1.3}",
            "",
            ["cluster.settings.tls-min-version"],
        ),
        ("peer_port: 2391, client_port: 2392", "", ["cluster.peer_port"]),
        ("", "ssh: {port: 2222, key: gone}", ["ssh.port", "ssh.key"]),
        ("", "release: {url: 'https://a.example/b', archive: c}", ["release.url"]),
        ("", "pki: {ca_lifetime: 30d, leaf_lifetime: 90d}", ["pki.leaf_lifetime"]),
        ("", "upkeep: {backup: 1h}", ["upkeep.backup", "upkeep"]),
        ("", "backup: {schedule: {every: 1h}}", ["backup.schedule"]),
        ("", "backup: {continuous: {keep: 7d}}", ["backup.continuous"]),
        (
            "",
            "backup: {continuous: {keep: 7d}, include_folder: true,"
            f" age: {{recipients: [{public('a')[0]}]}}}}",
            [],
        ),
        ("", "monitoring: {textfiles: /srv/a}", ["monitoring.textfiles"]),
        ("", "notify: {command: mail}", ["notify"]),
        ("", "copy_of: {cluster: b, dir: c}", []),
        ("", "copy_of: {cluster: a}", ["copy_of"]),
        ("", "copy_of: {cluster: b, dir: c, s3: {bucket: ddd}}", ["copy_of.dir"]),
    ],
)
def test_settings_without_effect_are_reported(
    tmp_path: Path, cluster: str, rest: str, keys: list[str]
) -> None:
    settings = parsed(tmp_path, cluster, rest)
    unused = [
        *unused_settings.unused_in_config(settings),
        *unused_settings.unused_on_hosts(settings, {"etcd01": serving("etcd01")}),
        *unused_settings.unused_on_control_machine(settings),
    ]
    assert [one.key for one in unused] == keys


def here(settings: Config) -> list[str]:
    return [one.key for one in unused_settings.unused_on_control_machine(settings)]


def test_timer_with_a_different_interval_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    units = LocalUnits(
        tmp_path / "service", tmp_path / "timer", tmp_path / "archiver", ()
    )
    monkeypatch.setattr(LocalUnits, "of", lambda config: units)
    scheduled = parsed(tmp_path, "", "upkeep: {every: 12h}")
    atomic_file.write(unit_files(scheduled, ["inv", "upkeep"], units))
    assert here(scheduled) == []
    assert here(parsed(tmp_path, "", "upkeep: {every: 2h}")) == ["upkeep.every"]
    assert here(parsed(tmp_path, "", "")) == ["upkeep.every"]


def test_alerts_with_a_different_runbook_url_are_reported(tmp_path: Path) -> None:
    def with_url(url: str) -> Config:
        return parsed(tmp_path, "tls: false", f"monitoring: {{runbook_url: '{url}'}}")

    written = with_url("https://a.example/etcd-old")
    rules = tmp_path / "monitoring/rules.yml"
    rules.parent.mkdir()
    by_hand = "# geändert\n".encode("latin-1")
    rules.write_bytes(render_files(written)["rules.yml"] + by_hand)
    assert here(written) == []
    assert here(with_url("https://a.example/etcd")) == ["monitoring.runbook_url"]


@pytest.mark.parametrize(
    ("firewall", "why"),
    [
        (None, "neither firewalld nor ufw is enabled"),
        (firewalld(zone()), ""),
        (Ufw("### tuple ### allow any any 0.0.0.0/0 any 0.0.0.0/0 in_wg0", ["e0"]), ""),
        (
            firewalld(zone(ports="2479/tcp")),
            "firewalld appears to open port 2479 to all addresses",
        ),
        (
            Ufw("IPV6=no"),
            "ufw cannot add a rule for fd00::/64, because its IPv6 support is off",
        ),
    ],
)
def test_ineffective_firewall_clients_are_reported(
    firewall: Firewall | None, why: str
) -> None:
    settings = keeping(config(), "10.0.0.0/24", "fd00::/64")
    unused = unused_settings.unused_in_firewall(settings, "etcd02", firewall)
    assert "".join(one.why for one in unused) == why


def test_templates_directory_is_reported_except_in_a_clone(tmp_path: Path) -> None:
    settings = parsed(tmp_path, "", "")
    assert not list(unused_settings.unused_templates(settings))
    (tmp_path / "templates").mkdir()
    (unused,) = unused_settings.unused_templates(settings)
    assert "cluster.unit" in unused.hint
    assert "cluster.settings" in unused.hint
    assert not list(unused_settings.unused_templates(parsed(ROOT, "", "")))
