"""The config task responds to a wrong key by describing the related settings."""

import json
import shlex
from pathlib import Path

import pytest


def arguments_in(suggestion: str) -> list[str]:
    _, arguments = suggestion.split(": inv ")
    return shlex.split(arguments.partition(";")[0])


@pytest.mark.parametrize(
    ("guess", "value", "meant"),
    [
        ("backup.retention", "7", "keep"),
        ("notify.webhook", "https://h.example/a?b=1&c=2", "url"),
    ],
)
def test_unknown_setting_lists_its_section_without_the_value(
    inv, config: Path, guess, value, meant
) -> None:
    before = config.read_text()
    done = inv("config", guess, value, config=config)
    assert (done.returncode, config.read_text()) == (2, before)
    assert f" {meant}," in done.stderr
    words = arguments_in(done.stderr)
    assert words == ["config"]
    assert (inv(*words, config=config).returncode, config.read_text()) == (0, before)


def test_unset_section_is_listed_with_its_defaults(inv, config: Path) -> None:
    def timeout() -> str:
        lines = inv("config", config=config).stdout.splitlines()
        return dict(line.split(maxsplit=1) for line in lines)["ssh.command_timeout"]

    assert timeout() == "1"
    # ssh is also the name of a task
    assert '"nobody"' in inv("config", "ssh", config=config).stdout
    assert inv("config", "--unset", "ssh", config=config).returncode == 0
    assert timeout() == "120 (default)"
    assert json.loads(inv("config", "--json", config=config).stdout)["settings"]


@pytest.mark.parametrize(
    ("section", "key"),
    [("backup.keep", "last"), ("firewall", "clients"), ("backup.sftp", "host")],
)
def test_value_for_a_section_describes_its_settings(
    inv, config: Path, section: str, key: str
) -> None:
    before = config.read_text()
    done = inv("config", section, "90d", config=config)
    assert (done.returncode, config.read_text()) == (2, before)
    assert f"    {section}.{key}: " in done.stderr
    assert f"inv config {section}" not in done.stderr
