"""The ssh command that `inv ssh` runs."""

import shlex
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import UsageError
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.status.ssh_task import log_in, ssh_command
from tests.support.builders.cluster_state import config
from tests.support.fakes.fleet import EtcdctlFleet, FakeFleet, ended, run_of


@pytest.mark.parametrize(
    ("ssh", "member", "options", "host"),
    [
        ({}, {}, ["-oUser=root"], "192.0.2.1"),
        (
            {"user": "ops", "key": "/my keys/id", "port": 2222},
            {},
            ['-oIdentityFile="/my keys/id"', "-oPort=2222", "-oUser=ops"],
            "192.0.2.1",
        ),
        (
            {"port": 2222, "host_keys": "strict"},
            {"ssh": "[2001:db8::1]:23", "port": 24},
            ["-oPort=24", "-oUser=root"],
            "2001:db8::1",
        ),
        ({}, {"ssh": "db1"}, ["-oUser=of-db1"], "db1"),
    ],
)
def test_ssh_options_come_from_config_yaml(
    ssh: dict[str, Any], member: dict[str, Any], options: list[str], host: str
) -> None:
    strict = "yes" if "host_keys" in ssh else "accept-new"
    assert command(ssh, member) == [
        "ssh",
        *options[:-1],
        f"-oStrictHostKeyChecking={strict}",
        options[-1],
        '-oUserKnownHostsFile="/k/known"',
        host,
    ]


def test_the_jump_host_gets_the_same_user_and_key() -> None:
    """With ProxyJump, ssh would log in as the local user with the default keys."""
    *_, option, _ = command({"user": "ops", "key": "/k/100%", "gateway": "jump:23"}, {})
    name, _, line = option.partition("=")
    *before, host, flag, target = shlex.split(line)
    assert (name, host, flag, target) == ("-oProxyCommand", "jump", "-W", "[%h]:%p")
    assert {"-oUser=ops", "-oPort=23", '-oIdentityFile="/k/100%%"'} <= {*before}


def command(ssh: dict[str, Any], member: dict[str, Any]) -> list[str]:
    settings = config(members=({"name": "a", "address": "192.0.2.1", **member},))
    section = settings.ssh.model_validate({**ssh, "known_hosts": "/k/known"})
    settings = settings.model_copy(update={"ssh": section})

    def lookup(host: str) -> dict[str, str]:
        return {"user": "of-db1"} if host == "db1" else {}

    return ssh_command(settings, settings.members[0], lookup)


@pytest.mark.parametrize("name", ["", "etcd01,etcd02", "etcd09"])
def test_login_needs_exactly_one_known_member(name: str) -> None:
    run = run_of(EtcdctlFleet(ended("")))
    run.words = (name, "df")
    with pytest.raises(UsageError, match="no member is called"):
        log_in(run)


def test_failed_command_output_is_shown_with_its_host(capsys: Any) -> None:
    run = run_of(FakeFleet(lambda name: SimpleNamespace(name=name, run=answer)))  # type: ignore[arg-type]
    run.words = ("all", "--", "systemctl", "is-active", "x")
    assert log_in(run) == 3
    assert "etcd02  inactive" in capsys.readouterr().out.splitlines()


def answer(script: str, command: str, check: bool) -> CommandResult:
    assert (command, check) == ("systemctl is-active x", False)
    return CommandResult(3, "inactive\n", "", 0.0)
