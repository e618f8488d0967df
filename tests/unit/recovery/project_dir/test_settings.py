"""Which settings are synced, and which of them can run a command."""

from pathlib import Path

import pytest

from etcdops.config.load import parse_values
from etcdops.errors import UsageError
from etcdops.recovery.project_dir import settings
from tests.support.builders.project_dirs import config_text

PATH = Path("/nonexistent/config.yaml")


def key(setting: str) -> tuple[str, ...]:
    return "config.yaml", *setting.split(".")


@pytest.mark.parametrize(
    ("setting", "is_executable"),
    [
        ("release.url", True),
        ("release.sha256", True),
        ("notify.command", True),
        ("notify.url", False),
        ("cluster.version", False),
        ("cluster.unit.Service.ExecStartPre", True),
        ("cluster.unit.Service.BindReadOnlyPaths", True),
        ("cluster.unit.Service.RootDirectory", True),
        ("cluster.unit.Service.MemoryMax", False),
    ],
)
def test_commands_binaries_and_downloads_are_executable(setting, is_executable):
    assert settings.is_executable(key(setting)) is is_executable


def test_shared_settings_exclude_those_of_the_machine() -> None:
    text = b"""\
pki: {dir: a}
ssh: {user: a, key: a, gateway: a, known_hosts: a, port: 1}
backup: {dir: a, s3: {bucket: a}, sftp: {host: a}, age: {identity: a}, keep: null}
release: {sha256: {amd64: a}}
"""
    assert settings.shared(text, PATH) == {
        key("ssh.port"): "1",
        key("release.sha256"): '{"amd64": "a"}',
    }


def test_rewritten_config_combines_its_three_sources() -> None:
    template = config_text("  dir: theirs\n# why")
    shared = settings.shared(config_text("  compress: true"), PATH)
    own = b"backup: {dir: ours, age: {identity: key}}\nssh: {port: 1}"
    text = settings.rewritten(template, shared, own, PATH)
    backup = parse_values(text.decode(), PATH)["backup"]
    assert (backup["dir"], backup["age"]["identity"]) == ("ours", "key")
    assert settings.shared(text, PATH) == shared
    assert b"# why" in text


@pytest.mark.parametrize("own", [b"backup: {age: {identity: key}}", b"ssh: {}"])
def test_identity_is_dropped_with_the_recipients(own: bytes) -> None:
    plain = config_text().partition(b"backup:")[0]
    assert settings.rewritten(plain, settings.shared(plain, PATH), own, PATH) == plain


def test_invalid_combination_of_settings_is_not_written() -> None:
    shared = settings.shared(config_text("  compress: 7"), PATH)
    with pytest.raises(UsageError, match=r"config\.yaml.*compress"):
        settings.rewritten(config_text(), shared, b"ssh: {}", PATH)


def test_unchanged_file_is_kept_even_if_it_is_invalid() -> None:
    text = b"unknown: 1\n"
    assert settings.rewritten(text, settings.shared(text, PATH), text, PATH) == text
