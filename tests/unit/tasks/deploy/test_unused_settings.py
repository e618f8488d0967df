"""Which settings of config.yaml are reported as having no effect."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import atomic_file, paths
from etcdops.config.load import parse_config
from etcdops.config.settings import NEW_LIFETIME_HOURS, AuthSection, Config
from etcdops.errors import HostError
from etcdops.formats.etcd.credentials import Credentials
from etcdops.paths import ROOT
from etcdops.remote.firewall import ports
from etcdops.remote.firewall.rules import Firewall
from etcdops.remote.firewall.ufw import Ufw
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.tasks.deploy import unused_settings
from etcdops.tasks.deploy.unused_settings import UnusedSetting
from etcdops.tasks.monitoring.prometheus_files import render_files
from etcdops.tasks.upkeep.schedule import unit_files
from tests.support.builders.cluster_state import config, path, prepared, serving
from tests.support.builders.project_dirs import public
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.unit.remote.firewall.samples import firewalld, keeping, zone

MEMBERS = "members: [{name: etcd01, address: 192.0.2.11, port: 22, peer_port: 2390}]"
# The report of each key: its host, if it has one, then the cause and the remedy.
REPORTS = {
    "pki.names": "tls is false; `inv enable-tls`",
    "pki.leaf_lifetime": "(tls is false; `inv enable-tls`|its CA.*; correct one)",
    "copy_of": "itself; correct copy_of.cluster",
    "ssh.key": "no such file; correct it",
    "upkeep": "this machine; .*`inv upkeep.schedule`",
    "upkeep.backup": "only every .*; lower upkeep.every",
    "upkeep.drill": "only every .*; lower upkeep.every",
    "upkeep.every": "different interval; `inv upkeep.schedule`",
    "backup.schedule": "^etcd02: .*no backup timer; `inv snapshot.schedule`",
    "backup.continuous": "archives the WAL; .*`inv upkeep.schedule`",
    "monitoring.textfiles": "^etcd02: .*no metrics; `inv export-metrics`",
    "monitoring.runbook_url": "does not contain it; `inv monitoring`",
    "notify": "no backups.*; `inv snapshot.schedule`",
    "auth.user": "authentication is off; `inv auth-enable`",
    "firewall.clients": "^etcd02: .*effect: (neither|firewalld|ufw) [^;]+; ",
    "cluster.unit.Service.Nice": "^etcd02: .*systemd does not .*; .*systemd-analyze",
}
# For these, doctor shows a warning instead of a note.
NEED_ATTENTION = ("backup.schedule", "upkeep.every", "firewall.", "cluster.unit.")


def keys_of(unused: Iterable[UnusedSetting]) -> list[str]:
    """Return the key of each setting, after checking how it would be reported."""
    keys = []
    for setting in unused:
        report = str(setting.reason)
        assert f"{setting.key} has no effect: " in report
        assert re.search(REPORTS.get(setting.key, "; .*remove it from"), report)
        assert setting.needs_attention == setting.key.startswith(NEED_ATTENTION)
        keys.append(setting.key)
    return keys


def parsed(directory: Path, cluster: str, rest: str) -> Config:
    text = f"cluster: {{name: a, version: 3.6.14, {cluster}}}\n{MEMBERS}\n{rest}\n"
    return parse_config(text, directory / "config.yaml")


@pytest.mark.parametrize(
    ("cluster", "rest", "keys"),
    [
        ("", "pki: {names: [a.example]}", []),
        ("tls: false", "pki: {dir: here, names: [a.example]}", ["pki.names"]),
        (
            "tls: false, settings: {tls-min-version: TLS1.3, log-level: warn}",
            "",
            ["cluster.settings.tls-min-version"],
        ),
        ("tls: false", f"pki: {{leaf_lifetime: {NEW_LIFETIME_HOURS}h}}", []),
        ("tls: false", "pki: {leaf_lifetime: 90d}", ["pki.leaf_lifetime"]),
        ("peer_port: 2391, client_port: 2392", "", ["cluster.peer_port"]),
        ("", "ssh: {port: 2222, key: gone}", ["ssh.port", "ssh.key"]),
        ("", "release: {url: 'https://a.example/b', archive: c}", ["release.url"]),
        ("", "release: {url: 'https://a.example/b'}", []),
        ("", "release: {archive: c}", []),
        ("", "pki: {ca_lifetime: 30d}", []),
        ("", "pki: {ca_lifetime: 30d, leaf_lifetime: 30d}", []),
        ("", "pki: {ca_lifetime: 30d, leaf_lifetime: 90d}", ["pki.leaf_lifetime"]),
        ("", "upkeep: {backup: 1h}", ["upkeep.backup", "upkeep"]),
        ("", "upkeep: {backup: 6h}", ["upkeep"]),
        ("", "upkeep: {every: 7d}", ["upkeep"]),
        ("", "upkeep: {drill: 1h}", ["upkeep.drill", "upkeep"]),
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
    run = build_run(config=settings, fleet=FakeFleet())
    assert keys_of(unused_settings.find(run, {"etcd02": serving()})) == keys


@pytest.mark.parametrize("has_firewall", [False, True])
def test_member_names_without_tls_are_used_only_by_the_firewall(
    has_firewall: bool,
) -> None:
    named = {"name": "etcd02", "address": "192.0.2.12", "names": ["b.example"]}
    settings = config(members=("etcd01", named), tls=False)
    if has_firewall:
        settings = keeping(settings, "10.0.0.0/24")
    keys = keys_of(unused_settings.unused_in_config(settings))
    assert keys == ([] if has_firewall else ["members[].names"])


@pytest.mark.parametrize(
    "store", ["s3: {bucket: ddd}", "sftp: {host: a.example, path: /d}"]
)
def test_unused_directory_names_the_store_in_use(tmp_path: Path, store: str) -> None:
    settings = parsed(tmp_path, "", f"copy_of: {{cluster: b, dir: c, {store}}}")
    (unused,) = unused_settings.unused_in_config(settings)
    assert unused.why.startswith(f"copy_of.{store.partition(':')[0]} ")


def test_one_backup_timer_is_enough_for_notifications(tmp_path: Path) -> None:
    settings = parsed(tmp_path, "", "notify: {command: mail}")
    with_timer = serving(paths={paths.BACKUP: path()})
    facts = {"etcd01": serving("etcd01"), "etcd02": with_timer}
    assert not keys_of(unused_settings.unused_on_hosts(settings, facts))


def here(settings: Config) -> list[str]:
    return keys_of(unused_settings.unused_on_control_machine(settings))


def test_archiver_that_has_run_without_a_unit_counts(tmp_path: Path) -> None:
    settings = parsed(tmp_path, "", "backup: {continuous: {keep: 7d}}")
    ArchiverRecord(ended=datetime.now(UTC)).write(settings)
    assert here(settings) == []


def test_ssh_key_is_reported_only_if_it_cannot_be_found(tmp_path: Path) -> None:
    settings = parsed(tmp_path, "", "ssh: {key: id}")
    assert here(settings) == ["ssh.key"]
    (tmp_path / "id").touch()
    assert here(settings) == []


def test_unreadable_ssh_key_is_not_called_missing(tmp_path: Path) -> None:
    settings = parsed(tmp_path, "", f"ssh: {{key: {'a' * 300}}}")  # too long a name
    (unused,) = unused_settings.unused_on_control_machine(settings)
    assert unused.why == "the file cannot be read"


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
    monkeypatch: pytest.MonkeyPatch, firewall: Firewall | None, why: str
) -> None:
    found = ports.host_ports.HostPorts(firewall=firewall)
    monkeypatch.setattr(ports.host_ports, "ask", lambda *_, **__: found)
    settings = keeping(config(), "10.0.0.0/24", "fd00::/64")
    run = build_run(config=settings, fleet=FakeFleet())
    unused = unused_settings.find(run, {"etcd02": serving()})
    assert "".join(one.why for one in unused) == why
    assert keys_of(unused) == ["firewall.clients"] * bool(why)


@pytest.mark.parametrize(
    ("ignored", "keys"),
    [
        ("", []),
        ("ProtectProc=invisible\n", []),  # from the template, on an old systemd
        ("ProtectProc=invisible\nNice=a=b\n", ["cluster.unit.Service.Nice"]),
    ],
)
def test_unit_setting_that_systemd_ignores_is_reported(
    ignored: str, keys: list[str]
) -> None:
    def verify(script: str, unit: str) -> SimpleNamespace:
        assert (script, unit) == (unused_settings.IGNORED_LINES, paths.UNIT)
        return SimpleNamespace(stdout=ignored)

    settings = config(unit={"Service": {"Nice": "a=b", "MemoryMax": "4G"}})
    fleet = FakeFleet(lambda name: SimpleNamespace(run=verify))
    run = build_run(config=settings, fleet=fleet)
    assert keys_of(unused_settings.find(run, {"etcd02": serving()})) == keys


@pytest.mark.parametrize(
    ("user", "is_on", "keys"),
    [
        ("root", False, ["auth.user"]),
        ("root", True, []),
        ("root", HostError("no response"), []),
        ("", False, []),
    ],
)
def test_user_is_reported_if_a_serving_member_has_authentication_off(
    monkeypatch: pytest.MonkeyPatch, user: str, is_on: Any, keys: list[str]
) -> None:
    def query(run: Any) -> bool:
        assert [*run.config.names] == ["etcd02"]
        if isinstance(is_on, HostError):
            raise is_on
        return bool(is_on)

    monkeypatch.setattr(unused_settings.auth_state, "is_on", query)
    settings = config().model_copy(update={"auth": AuthSection(user=user)})
    run = build_run(config=settings, credentials=Credentials(user, "secret"))
    stopped = {"etcd01": prepared("etcd01")}
    facts = stopped | {name: serving(name) for name in ("etcd02", "etcd03")}
    assert keys_of(unused_settings.find(run, facts)) == keys
    assert not unused_settings.find(run, stopped)


def test_queries_to_the_hosts_keep_the_other_findings(etcd) -> None:
    etcd.configure(unit={"Service": {"Nice": "5"}})
    etcd.configure("firewall", clients=["10.0.0.0/24"])
    etcd.configure("upkeep", backup="12h")
    unused = unused_settings.find(etcd.run(), {"etcd02": serving()})
    assert keys_of(unused) == ["upkeep"]


def test_templates_directory_is_reported_except_in_a_clone(tmp_path: Path) -> None:
    settings = parsed(tmp_path, "", "")
    assert not list(unused_settings.unused_templates(settings))
    (tmp_path / "templates").mkdir()
    (unused,) = unused_settings.unused_templates(settings)
    assert unused.key == "templates/"
    assert "cluster.unit" in unused.hint
    assert "cluster.settings" in unused.hint
    assert not list(unused_settings.unused_templates(parsed(ROOT, "", "")))
