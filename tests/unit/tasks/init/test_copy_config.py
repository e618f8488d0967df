"""A copy's config.yaml runs etcd like production, but never points to production."""

from pathlib import Path

import pytest

from etcdops.config.edit_config import Draft
from etcdops.config.load import parse_config
from etcdops.config.settings import Config
from etcdops.errors import UsageError
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.remote.runs.run import Run
from etcdops.tasks.init import copy_config
from etcdops.tasks.init.copy_config import copy_text, write_copy
from etcdops.tasks.init.from_store import StoredProject

RECIPIENT = "age190xgcznzk6md0qedst54dn8m7zne0qdu6pfa2gllq9s629j5wprse7g74t"
PRODUCTION = f"""
cluster:
  name: prod
  version: 3.5.30
  client_port: 12379
  listen: [0.0.0.0]
  wal_dir: /disks/log
  start_timeout: 300
  settings: {{snapshot-count: 7000, auto-compaction-retention: '1', pre-vote: true}}
  unit: {{Service: {{MemoryMax: 4G}}}}
members:
  - {{name: a, address: 10.0.0.11, ssh: ops@a.example.net}}
ssh: {{user: ops, gateway: jump.example.net, connect_timeout: 3}}
firewall: {{clients: [10.0.0.0/24]}}
pki: {{dir: /srv/prod/pki, key: rsa-2048, names: [etcd.example.net]}}
backup:
  s3: {{bucket: backups, prefix: prod}}
  keep: {{last: 2}}
  continuous: {{keep: 7d}}
  include_folder: true
  age: {{recipients: [{RECIPIENT}], identity: /old/age.txt}}
upkeep: {{delete_old_data: 7d}}
notify: {{url: 'https://hc.example.net/prod'}}
"""
BUCKET = {"s3": {"bucket": "backups", "prefix": "prod"}}


def copy_of(directory: Path, login: str, store: dict[str, object] = BUCKET) -> Config:
    source = StoredProject(store, directory / "key.txt", {CONFIG: PRODUCTION.encode()})
    path = directory / "config.yaml"
    return parse_config(copy_text(path, source, [login], "staging"), path)


def test_a_copy_runs_etcd_as_production_does(tmp_path: Path) -> None:
    production = parse_config(PRODUCTION, tmp_path / "config.yaml")
    copy = copy_of(tmp_path, "10.0.9.11")
    assert copy.cluster == production.cluster.model_copy(update={"name": "staging"})
    assert copy.ssh == production.ssh
    assert copy.pki.key == "rsa-2048"
    assert copy.backup.age.recipients == [RECIPIENT]
    assert copy.backup.age.identity == "key.txt"


def test_copy_has_no_settings_that_point_to_production(tmp_path: Path) -> None:
    copy = copy_of(tmp_path, "root@10.0.9.11")
    assert [member.address for member in copy.members] == ["10.0.9.11"]
    assert copy.ssh.user == "root"
    assert (copy.pki.dir, copy.pki.names) == ("pki", None)
    assert copy.backup.model_fields_set == {"dir", "age"}
    assert not (copy.notify or copy.firewall or copy.upkeep.delete_old_data)
    assert (copy.copy_of.cluster, copy.copy_of.s3.prefix) == ("prod", "prod")


def test_addresses_and_hooks_are_omitted_and_reported(
    tmp_path: Path, monkeypatch, capsys
) -> None:
    run = Run(tmp_path / "config.yaml")
    production = Draft.parse(PRODUCTION.encode(), run.path)
    leading_there = {
        "cluster.listen": ["10.0.0.100"],
        "cluster.settings.listen-metrics-urls": "http://10.0.0.11:2381",
        "cluster.settings.experimental-distributed-tracing-address": "10.0.0.5:4317",
        "cluster.unit.Service.ExecStartPost": "/usr/local/bin/take-address",
        "cluster.unit.Unit.OnFailure": "page.service",
    }
    own = {"cluster.settings.listen-client-http-urls": "https://{address}:2382"}
    content = production.with_values(leading_there | own).render("add the settings")
    source = StoredProject(BUCKET, None, {CONFIG: content})
    monkeypatch.setattr(copy_config, "read_source", lambda *_: source)
    write_copy(run, "s3://backups/prod", "", "prod", "10.0.9.11", "staging")
    assert "10.0.0." not in run.path.read_text().replace("10.0.0.0", "")
    assert run.config.cluster.unit == {"Service": {"MemoryMax": "4G"}}
    assert "listen-client-http-urls" in run.config.cluster.settings
    assert ", ".join(leading_there) in capsys.readouterr().err


def test_copy_never_uses_the_production_store(tmp_path: Path) -> None:
    copy = copy_of(tmp_path, "10.0.9.11", {"dir": str(tmp_path / "backups")})
    assert copy.backup.dir == "backups-staging"


@pytest.mark.parametrize("login", ["root@10.0.0.11", "a.example.net"])
def test_a_host_of_production_is_refused(tmp_path: Path, login: str) -> None:
    with pytest.raises(UsageError, match="is a host of prod"):
        copy_of(tmp_path, login)


@pytest.mark.parametrize(
    ("alias", "address"), [("db1", "10.0.0.11"), ("a.example.net", "10.0.9.11")]
)
def test_an_alias_for_a_host_of_production_is_refused(
    tmp_path: Path, alias: str, address: str
) -> None:
    source = StoredProject(BUCKET, None, {CONFIG: PRODUCTION.encode()})
    with pytest.raises(UsageError, match="is a host of prod"):
        copy_text(tmp_path / "config.yaml", source, [alias], "copy", {alias: address})


@pytest.mark.parametrize(
    ("store", "hosts", "name"),
    [
        ("", "10.0.9.11", "staging"),
        ("store", "", "staging"),
        ("store", "10.0.9.11", ""),
        ("store", "10.0.9.11", "prod"),
    ],
)
def test_copy_needs_a_store_a_name_and_hosts(
    tmp_path: Path, store: str, hosts: str, name: str
) -> None:
    with pytest.raises(UsageError, match="a copy needs"):
        write_copy(Run(tmp_path / "config.yaml"), store, "", "prod", hosts, name)
    assert list(tmp_path.iterdir()) == []
