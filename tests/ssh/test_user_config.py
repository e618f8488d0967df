"""Reading ~/.ssh/config, including its Include directives and proxy settings."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops.errors import UsageError
from etcdops.remote.ssh.openssh import query_ssh, split_address
from etcdops.remote.ssh.ssh_config import FileConfig, UserConfig, read_user_config

pytestmark = pytest.mark.sshd


def write(directory: Path, files: dict[str, str]) -> tuple[Path, Path]:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text.replace("FOLDER", str(directory)))
    return directory / "home/config", directory / "etc/ssh_config"


@pytest.mark.parametrize(
    ("files", "lines"),
    [
        ({}, ["Host *"]),
        (
            {"home/config": "User a\n", "etc/ssh_config": "User b\n"},
            ["User a", "Host *", "User b"],
        ),
        # Relative paths start at ~/.ssh for the user's file and at /etc/ssh for the
        # system's. A glob is sorted, and may match nothing.
        (
            {
                "home/config": "Include conf.d/* missing/*\nUser z",
                "home/conf.d/b": "Port 2",
                "home/conf.d/a": "Port 1",
            },
            ["Port 1", "Host *", "Port 2", "Host *", "User z", "Host *"],
        ),
        (
            {"etc/ssh_config": "include=extra", "etc/extra": "User b"},
            ["Host *", "User b", "Host *"],
        ),
        # Lines after an Include belong to the section that contains the Include.
        (
            {
                "home/config": 'Host a\n  Include "FOLDER/x y" # comment\n  User u',
                "x y": "Host b\n  Port 3",
            },
            ["Host a", "Host b", "  Port 3", "Host a", "  User u", "Host *"],
        ),
        (
            {
                "home/config": "Include one",
                "home/one": "Include two",
                "home/two": "Port 2",
            },
            ["Port 2", *["Host *"] * 3],
        ),
    ],
)
def test_includes_are_expanded_in_place(
    tmp_path: Path, files: dict[str, str], lines: list[str]
) -> None:
    assert read_user_config(*write(tmp_path, files)).splitlines() == lines


def test_recursive_include_is_reported(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="more than 16 levels of Include"):
        read_user_config(*write(tmp_path, {"home/config": "Include config"}))


def test_unreadable_config_is_reported(tmp_path: Path) -> None:
    (tmp_path / "config").mkdir()
    with pytest.raises(UsageError, match=r"config: Is a directory"):
        read_user_config(tmp_path / "config", tmp_path / "none")


@pytest.mark.parametrize(  # the results of "ssh -G"
    ("settings", "jump", "command"),
    [
        ("ProxyJump none", None, None),
        ("ProxyJump None\nProxyJump gw", None, None),
        ("ProxyJump none\nProxyCommand nc", None, "nc"),
        ("ProxyCommand none\nProxyJump gw", None, None),
        ("ProxyCommand nc\nProxyJump gw", None, "nc"),
        ("ProxyCommand nc\nProxyJump none", None, "nc"),
        ("ProxyJump gw", "gw", None),
    ],
)
def test_first_proxy_setting_wins(
    settings: str, jump: str | None, command: str | None
) -> None:
    first, *rest = settings.split("\n")
    options = FileConfig.from_text(
        "\n".join(["Host db", first, "Host *", *rest])
    ).lookup("db")
    assert (options.get("proxyjump"), options.get("proxycommand")) == (jump, command)


# Settings that operating systems and other programs write. Fedora's start with a Match
# that paramiko rejects, and contain an Include.
FEDORA = (
    "Match final all\n\tInclude FOLDER/crypto-policies\n\tGSSAPIAuthentication"
    " yes\n\tForwardX11Trusted yes\n"
)
MACOS = (
    "Host *\n    UseKeychain yes\n    AddKeysToAgent yes\n    SendEnv LANG"
    " LC_*\nIgnoreUnknown UseKeychain\n"
)
ONE_PASSWORD = (
    'Host *\n\tIdentityAgent "~/Library/Group'
    ' Containers/2BUA8C4S2C.com.1password/t/agent.sock"\n'
)
HOST = (
    "Host db1\n  HostName 10.0.0.11  # database\n  User ops\n  Port = 2222\n  ProxyJump"
    " gw\n"
)


@pytest.mark.parametrize(
    ("text", "other"),
    [
        (HOST + FEDORA, {}),
        ("IgnoreUnknown UseKeychain\n" + HOST + MACOS, {}),
        (
            HOST + ONE_PASSWORD,
            {
                "identityagent": (
                    "Library/Group Containers/2BUA8C4S2C.com.1password/t/agent.sock"
                )
            },
        ),
        ("Match host db1\n  User other\n" + HOST, {"user": "other"}),
        (HOST.replace("User ops", "User root"), {"user": "root"}),
        (HOST.replace("  User ops\n", ""), {"user": None}),
        (
            HOST.replace("ProxyJump gw", "ProxyCommand nc -x a#b %h %p 2>/dev/null"),
            {"proxyjump": None},
        ),
    ],
)
def test_ssh_and_paramiko_resolve_the_same_settings(
    user_config: Callable[[str], None],
    tmp_path: Path,
    text: str,
    other: dict[str, str | None],
) -> None:
    user_config(text.replace("FOLDER", str(tmp_path)))
    options = UserConfig().lookup("db1")
    wanted = {
        "hostname": "10.0.0.11",
        "user": "ops",
        "port": "2222",
        "proxyjump": "gw",
        "identityagent": None,
        **other,
    }
    assert {
        key: options.get(key) or None for key in wanted if key != "identityagent"
    } == {key: value for key, value in wanted.items() if key != "identityagent"}
    assert (options.get("identityagent") or "").endswith(wanted["identityagent"] or "")


def test_config_error_from_ssh_is_passed_on(
    user_config: Callable[[str], None], request: pytest.FixtureRequest
) -> None:
    user_config("Host db1\n Port 22 # a comment\n Nonsense yes\n")
    if request.node.callspec.params["user_config"] == "files":
        assert query_ssh("db1") is None
        return
    config = UserConfig()
    for _ in range(2):  # the second connection gets the same error
        with pytest.raises(UsageError) as caught:
            config.lookup("db1")
        assert str(caught.value).startswith("ssh rejected its configuration: /")
        assert str(caught.value).endswith(
            "/.ssh/config: line 3: Bad configuration option: nonsense"
        )


@pytest.mark.parametrize(
    ("address", "parts"),
    [
        ("db1", ("", "db1", 0)),
        ("ops@db1:2222", ("ops", "db1", 2222)),
        ("me@example.net@db1", ("me@example.net", "db1", 0)),
        ("[10.0.0.5]", ("", "10.0.0.5", 0)),
        ("ops@fe80::1", ("ops", "fe80::1", 0)),
        ("ops@[fe80::1]:22", ("ops", "fe80::1", 22)),
        ("ssh://ops@db1:23", ("ops", "db1", 23)),
    ],
)
def test_address_is_split_into_user_host_and_port(
    address: str, parts: tuple[str, str, int]
) -> None:
    assert split_address(address) == parts


def test_ssh_that_is_not_openssh_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ssh").write_text("#!/bin/sh\necho 'Unknown option -G' >&2\nexit 1\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert query_ssh("db1") is None
