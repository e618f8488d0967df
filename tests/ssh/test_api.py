"""``etcdops.api.connections`` with a real sshd."""

import json

import fabric
import pytest
from invoke import Config, Context
from invoke.exceptions import Exit

from etcdops.api import connections
from etcdops.errors import HostError
from etcdops.remote.runs import run
from tests.ssh.fake_sudo import PASSWORD, Ask, Sudo


@pytest.fixture
def configure(sandbox, monkeypatch):
    def write(port, **ssh):
        member = {
            "name": "m1",
            "address": "192.0.2.1",
            "ssh": "127.0.0.1",
            "port": port,
        }
        login = {"user": "toor", "key": "key", "known_hosts": "known_hosts"}
        config = {
            "cluster": {"name": "test", "version": "3.6.14"},
            "members": [member],
            "ssh": {**login, **ssh},
        }
        (sandbox.directory / "config.yaml").write_text(json.dumps(config))
        monkeypatch.setenv("ETCDOPS_CONFIG", str(sandbox.directory / "config.yaml"))

    return write


def test_connection_uses_the_configured_user_key_and_jump_host(sandbox, configure):
    target, gateway = sandbox.sshd(), sandbox.sshd()
    configure(target.port, gateway=f"127.0.0.1:{gateway.port}")
    with connections(Context())["m1"] as host:
        assert isinstance(host, fabric.Connection)
        assert host.run("echo hello", hide=True, in_stream=False).stdout == "hello\n"
    assert "Accepted publickey for toor" in target.log
    assert "direct-tcpip" in gateway.log
    assert sandbox.known_hosts.read_text().count("ssh-ed25519") == 2


def test_connection_rejects_an_unknown_host_key(sandbox, configure):
    target = sandbox.sshd()
    configure(target.port, host_keys="strict")
    with connections(Context())["m1"] as host, pytest.raises(HostError):
        host.run("true", in_stream=False)
    assert "Accepted publickey" not in target.log


def test_dry_applies_to_run(sandbox, configure, capsys):
    configure(sandbox.sshd().port)
    context = Context(Config(overrides={"run": {"dry": True}}))
    with connections(context)["m1"] as host:
        assert host.run("exit 7", in_stream=False).ok
    assert "exit 7" in capsys.readouterr().out


@pytest.mark.parametrize("is_dry", [True, False])
def test_dry_applies_to_put(sandbox, configure, is_dry):
    configure(sandbox.sshd("Subsystem sftp internal-sftp").port)
    context = Context(Config(overrides={"run": {"dry": is_dry}}))
    target = sandbox.directory / "shared/uploaded"
    target.parent.mkdir()
    target.parent.chmod(0o777)
    with connections(context)["m1"] as host:
        host.put(__file__, str(target))
    assert target.exists() is not is_dry


def test_invalid_config_exits_with_2(configure):
    configure("not a port")
    with pytest.raises(Exit) as raised:
        connections(Context())
    assert raised.value.code == 2


@pytest.fixture
def sudo(sandbox, configure):
    sudo = Sudo(sandbox)
    configure(sudo.sshd.port, user="operator")
    return sudo


@pytest.mark.parametrize(
    ("mode", "variable", "typed", "prompts"),
    [("asks", PASSWORD, "", 0), ("asks", "", PASSWORD, 1), ("free", "", "", 0)],
    ids=["variable", "prompt", "no password needed"],
)
def test_sudo_gets_its_password_like_the_built_in_tasks(
    sudo, monkeypatch, mode, variable, typed, prompts
):
    sudo.mode(mode)
    ask = Ask(typed)
    monkeypatch.setenv("ETCDOPS_SUDO_PASSWORD", variable)
    monkeypatch.setattr(run, "password_prompt", lambda: ask)
    sent = []
    monkeypatch.setattr(
        fabric.Connection,
        "sudo",
        lambda self, command, **_: sent.append(self.config.sudo.password),
    )
    host = connections(Context())["m1"]
    assert not ask.prompts
    host.sudo("true")
    host.sudo("true")
    assert sent == [variable or typed] * 2
    assert len(ask.prompts) == prompts


def test_wrong_sudo_password_is_explained(sudo, monkeypatch):
    sudo.mode("asks")
    monkeypatch.setenv("ETCDOPS_SUDO_PASSWORD", "wrong")
    with pytest.raises(HostError, match="sudo rejected the password") as raised:
        connections(Context())["m1"].sudo("true")
    assert raised.value.host == "m1"


def test_dry_sudo_needs_no_password(sudo):
    sudo.mode("asks")
    context = Context(Config(overrides={"run": {"dry": True}}))
    with connections(context)["m1"] as host:
        assert host.sudo("exit 7", in_stream=False).ok
    assert not sudo.calls
