"""How adopt imports the settings that common roles and guides give etcd."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops.config.settings import Config, Member
from etcdops.formats.etcd.api_v2 import v2_backup_warning
from etcdops.tasks.adopt import config_yaml, differences, preflight, previous_installer
from etcdops.tasks.adopt.running_etcd import RunningMember
from tests.support.builders.cluster_state import NAMES, address, status, view
from tests.unit.tasks.adopt.found_etcd import FILE, running


def cluster(version: str = "3.5.30", **settings: str) -> list[RunningMember]:
    """Return three members; ``{0}`` in a value is the address and ``{1}`` the name."""
    return [
        running(
            name,
            view=view(name, status=status(name, version=version)),
            **{
                key: value.format(address(name), name)
                for key, value in settings.items()
            },
        )
        for name in NAMES
    ]


def described(members: list[RunningMember], old: str = "") -> tuple[str, Config]:
    listed = [Member(name=name, address=address(name)) for name in NAMES]
    return config_yaml.describe(config_yaml.ExistingConfig(FILE, old), members, listed)


NO_COMPACTION = {"auto-compaction-retention": "0"}


@pytest.mark.parametrize(
    ("flags", "mode", "retention"),
    [
        ({}, "periodic", "0"),
        ({"auto_compaction_mode": "revision"}, "revision", "0"),
        ({"auto_compaction_retention": "8"}, "periodic", "8"),
    ],
)
def test_takeover_keeps_the_members_compaction(flags, mode, retention) -> None:
    members = cluster(**flags)
    text, config = described(members)
    settings = config.cluster.all_settings
    assert settings["auto-compaction-mode"] == mode
    assert settings["auto-compaction-retention"] == retention
    assert "retention" not in str(differences.find(config, members))
    chosen = text.replace(f'retention: "{retention}"', 'retention: "1h"')
    assert described(members, chosen)[0] == chosen != text


@pytest.mark.parametrize(
    ("name", "value", "written"),
    [
        (
            "listen-metrics-urls",
            "http://{0}:2381,http://127.0.0.1:2381",
            "http://{address}:2381,http://127.0.0.1:2381",
        ),
        ("listen-client-http-urls", "https://{0}:2378", "https://{address}:2378"),
        ("experimental-distributed-tracing-instance-id", "{1}", "{name}"),
    ],
)
def test_per_member_values_become_placeholders(
    name: str, value: str, written: str
) -> None:
    members = cluster(**{name: value})
    _, config = described(members)
    assert config.cluster.settings == NO_COMPACTION | {name: written}
    for member in members:
        own = config.cluster.settings_of(config.member(member.name))
        assert own[name] == member.settings.get(name)
        left = differences.find(config, members)[member.name]
        assert not [what for what, _ in left if what.startswith(name)]


def test_extra_address_of_one_host_is_omitted_and_reported() -> None:
    members = cluster(listen_metrics_urls="http://10.9.9.1:2381,http://127.0.0.1:2381")
    _, config = described(members)
    assert config.cluster.settings == NO_COMPACTION | {
        "listen-metrics-urls": "http://127.0.0.1:2381"
    }
    left = dict(differences.find(config, members)["etcd01"])
    why = left["listen-metrics-urls http://10.9.9.1:2381,http://127.0.0.1:2381"]
    assert "write 0.0.0.0" in why


@pytest.mark.parametrize("version", ["3.6.14", "3.6.99"])
def test_flags_become_feature_gates_also_on_a_second_adopt(version: str) -> None:
    flags = {"experimental_initial_corrupt_check": "True", "enable_v2": "true"}
    text, _ = described(cluster(**flags))
    gates = {"feature-gates": "CompactHashCheck=true,InitialCorruptCheck=true"}
    for members, old in ((cluster(version, **flags), ""), (cluster(version), text)):
        _, config = described(members, old)
        assert config.cluster.settings == NO_COMPACTION | gates
        assert config.cluster.version == version


def test_auto_tls_is_accepted_if_a_certificate_is_set() -> None:
    assert (
        preflight.member_refusals(running(auto_tls="true", peer_auto_tls="true")) == []
    )


def test_single_host_defaults_are_refused_with_instructions() -> None:
    member = running(scheme="http")
    assert member.listed
    listed = replace(
        member.listed, name="default", peer_urls=("http://localhost:2380",)
    )
    alone = replace(member, view=replace(member.view, members=(listed,)))
    hints = {reason.kind: reason.hint for reason in preflight.member_refusals(alone)}
    assert "set name (ETCD_NAME) to etcd01" in hints["default-name"]
    assert "update 1 --peer-urls=http://192.0.2.11:2380`;" in hints["loopback-peer-url"]


@pytest.mark.parametrize(
    ("known", "words"),
    [
        ({"unit_text": "EnvironmentFile=-/etc/etcd.env"}, "--skip-tags=etcd"),
        ({"unit_text": "# This file is being maintained by Puppet."}, "in Puppet"),
        ({"config": "# Ansible managed"}, "in Ansible"),
        ({}, "Ansible or any similar tool"),
    ],
)
def test_advice_names_the_previous_installer(known: dict[str, Any], words: str) -> None:
    assert words in previous_installer.advice([running(of=known)])


@pytest.mark.parametrize(
    ("settings", "is_said"),
    [
        ({"enable-v2": "True"}, True),
        ({"enable-v2": False}, False),
        ({"enable-v2": True, "experimental-enable-v2v3": "/v2"}, False),
        ({}, False),
    ],
)
def test_v2_warning_is_given_only_for_a_separate_v2_store(
    settings: dict[str, Any], is_said: bool
) -> None:
    assert bool(v2_backup_warning(settings)) == is_said
