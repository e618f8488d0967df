"""What `config` says about a setting."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.config.load import load_config
from etcdops.config.settings import Config
from etcdops.errors import UsageError
from etcdops.tasks.config import one_setting

TEXT = """\
cluster: {name: prod, version: 3.6.14, settings: {snapshot-count: 5000}}
members: [{name: a, address: 192.0.2.1}]
backup: {schedule: {every: 1d, at: '02:30'}}
pki: {names: [etcd.example.net]}
notify: {url: 'https://a.example/token'}
"""


@pytest.fixture
def config(tmp_path: Path) -> Config:
    (tmp_path / "config.yaml").write_text(TEXT)
    return load_config(tmp_path / "config.yaml")


@pytest.mark.parametrize(
    ("key", "old", "new"),
    [
        ("backup.dir", "backups", "/mnt"),
        ("snapshot-count", "5000", "7"),
        ("cluster.tls", "true", "false"),
        ("upkeep.every", "6h", "1d"),
        ("backup.schedule.at", "02:30", "03:00"),
        ("pki.names", '["etcd.example.net"]', "[]"),
    ],
)
def test_the_old_value_is_shown_and_can_be_typed_again(
    config: Config, key: str, old: str, new: str
) -> None:
    assert one_setting.read(config, key) == old
    said = one_setting.change(config, key, new, dry_run=False)
    assert f"(before: {old})" in said
    one_setting.change(load_config(config.path), key, old, dry_run=False)
    assert load_config(config.path).model_dump() == config.model_dump()
    assert one_setting.warning(config, key, new) == ""


@pytest.mark.parametrize(
    ("key", "old", "new", "said"),
    [
        ("cluster.name", "prod", "shop", "cannot change its name"),
        ("cluster.client_port", "2379", "12379", "shuts out every client"),
    ],
)
def test_a_change_that_harms_a_deployed_cluster_is_warned_of(
    config: Config, key: str, old: str, new: str, said: str
) -> None:
    assert one_setting.warning(config, key, old) == ""
    warning = one_setting.warning(config, key, new)
    assert said in warning
    assert warning.endswith(f"inv config {key} {old}")


@pytest.mark.parametrize(("key", "new"), [("notify.url", "https://b.example")])
def test_an_old_secret_is_not_shown(config: Config, key: str, new: str) -> None:
    assert "token" not in one_setting.change(config, key, new, dry_run=True)


@pytest.mark.parametrize(
    ("key", "hint"),
    [
        ("backup.dir=/mnt", "inv config backup.dir /mnt"),
        ("xyzzy", "docs/config.md lists them"),
    ],
)
def test_an_unknown_key_is_not_shown_as_unset(
    config: Config, key: str, hint: str
) -> None:
    with pytest.raises(UsageError) as caught:
        one_setting.read(config, key)
    assert caught.value.hint == hint


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("backup.retention", "backup.keep.last"),
        ("backup.encrypt", "backup.age.recipients"),
        ("notify.webhook", "notify.url"),
        ("notify.mail", "notify.command"),
        ("pki.days", "pki.leaf_lifetime"),
        ("cert.expiry", "pki.leaf_lifetime"),
        ("keep", "backup.keep.last"),
        ("bastion", "ssh.gateway"),
        ("backup.drectory", "backup.dir"),
        ("quota", "cluster.settings.quota-backend-bytes"),
        ("tls.min-version", "cluster.settings.tls-min-version"),
        ("ssh_user", "ssh.user"),
        ("etcd.snapshot-count", "cluster.settings.snapshot-count"),
    ],
)
def test_the_meant_key_is_among_the_first_two(
    config: Config, typed: str, meant: str
) -> None:
    with pytest.raises(one_setting.UnknownSetting) as caught:
        one_setting.change(config, typed, "a b", dry_run=False)
    assert f"inv config {meant} 'a b'" in dict(caught.value.suggestions[:2])
    with pytest.raises(one_setting.UnknownSetting) as caught:
        one_setting.read(config, typed)
    assert f"inv config {meant}" in dict(caught.value.suggestions[:2])
