"""Becoming root: as uid 0, through sudo with or without a password, or failing to.

These tests put a fake sudo first on the user's PATH. The lab tests use the real one.
"""

import hashlib
import logging
import random
import re
import threading
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.remote.ssh import Fleet
from tests.ssh.fake_sudo import PASSWORD, Ask, Sudo

if TYPE_CHECKING:
    from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd


@pytest.fixture
def sudo(sandbox: SshSandbox) -> Sudo:
    return Sudo(sandbox)


def failures(fleet: Fleet) -> list[OpsError]:
    with fleet:
        errors = [*fleet.try_all(lambda host: host.run("true")).errors.values()]
    assert [error.host for error in errors] == ["m1", "m2", "m3"]
    assert len({error.message for error in errors}) == 1
    for error in errors:
        assert error.exit_code == 4
        assert error.hint
        assert "\n" not in str(error)
        assert PASSWORD not in str(error) + error.hint
    return errors


@pytest.mark.parametrize("user", ["root", "toor"])
def test_root_needs_no_sudo_under_any_name(sudo: Sudo, user: str) -> None:
    (sudo.bin / "mode").write_text("free")
    with sudo.fleet(user=user) as fleet:
        assert fleet["m1"].run("id -u").stdout == "0\n"
    assert "--" not in sudo.calls.replace("-n -- env true", "")


def test_passwordless_sudo_is_probed_once(sudo: Sudo) -> None:
    with sudo.mode("free") as fleet:
        done = fleet["m1"].run('echo "$HOME $1"; cat', "it's; $(id)", stdin=b"payload")
        fleet["m1"].run("true")
    assert done.stdout == "/root it's; $(id)\npayload"
    probe, first, second = sudo.calls.split("-n -- ")[1:]
    assert probe == "env true\n"
    assert first.startswith("env -i PATH=")
    assert second.startswith("env -i PATH=")


def test_a_password_is_asked_for_once_and_never_shown(
    sudo: Sudo, caplog: pytest.LogCaptureFixture, capfd: pytest.CaptureFixture[str]
) -> None:
    sudo.mode("asks")
    ask = Ask(PASSWORD)
    payload = random.Random(0).randbytes(3_000_000)
    with caplog.at_level(logging.DEBUG), sudo.fleet(ask) as fleet:
        sums = fleet.all(
            lambda host: host.run("sha256sum", stdin=payload).stdout.split()[0]
        )
        assert fleet["m2"].run("cat", stdin=[b"a", b"b\n"]).stdout == "ab\n"
        assert fleet["m2"].run("cat").stdout == ""
    assert set(sums.values()) == {hashlib.sha256(payload).hexdigest()}
    (prompt,) = ask.prompts
    assert re.fullmatch(r"\[sudo\] password for operator on m[123]: ", prompt)
    assert ask.threads == [threading.main_thread()]
    assert PASSWORD not in sudo.calls
    assert "-k -S -p  -- env -i" in sudo.calls
    assert PASSWORD not in caplog.text
    assert PASSWORD not in "".join(capfd.readouterr())
    assert PASSWORD not in sudo.sshd.log


def test_input_waits_until_sudo_has_read_the_password(sudo: Sudo) -> None:
    sudo.mode("sudo-rs")
    with sudo.fleet(Ask(PASSWORD)) as fleet:
        assert fleet["m1"].run("cat", stdin=b"data\n").stdout == "data\n"
        assert fleet["m1"].run("cat").stdout == ""


def test_password_prompt_works_outside_a_parallel_call(sudo: Sudo) -> None:
    sudo.mode("asks")
    ask = Ask(PASSWORD)
    with sudo.fleet(ask) as fleet:
        assert fleet["m1"].run("echo in").stdout == "in\n"
    assert len(ask.prompts) == 1


def test_password_variable_takes_precedence_over_the_prompt(
    sudo: Sudo, monkeypatch: pytest.MonkeyPatch
) -> None:
    sudo.mode("asks")
    monkeypatch.setenv("ETCDOPS_SUDO_PASSWORD", PASSWORD)
    ask = Ask("wrong")
    with sudo.fleet(ask) as fleet:
        fleet.all(lambda host: host.run("true"))
    assert ask.prompts == []


@pytest.mark.parametrize(
    ("mode", "said"),
    [
        ("asks", "sudo: 1 incorrect password attempt"),
        ("sudo-rs", "sudo: Authentication failed, try again."),
    ],
)
def test_a_wrong_password_is_tried_once_for_each_host(
    sudo: Sudo, mode: str, said: str
) -> None:
    sudo.mode(mode)
    ask = Ask("wrong")
    errors = failures(sudo.fleet(ask))
    message = f"sudo rejected the password of operator: {said}"
    assert errors[0].message == message
    assert len(ask.prompts) == 1
    assert sudo.calls.count("-k -S") == 3


@pytest.mark.parametrize("ask", [None, Ask("")])
def test_missing_password_is_reported(sudo: Sudo, ask: Ask | None) -> None:
    sudo.mode("asks")
    [error, *_] = failures(sudo.fleet(ask))
    assert error.message == "sudo requires a password for operator"
    assert "ETCDOPS_SUDO_PASSWORD" in error.hint


def test_connection_is_closed_if_root_is_refused(sudo: Sudo) -> None:
    sudo.mode("never")
    with sudo.fleet() as fleet:
        for _ in range(2):
            with pytest.raises(HostError):
                fleet["m1"].run("true")
        assert fleet._connector is not None
        assert not any(
            transport.is_active() for transport in fleet._connector._transports
        )


@pytest.mark.parametrize(
    ("mode", "message", "hint"),
    [
        (
            "never",
            (
                "operator may not use sudo for every command: operator is not in the"
                " sudoers file."
            ),
            "visudo",
        ),
        (
            "asks-in-vain",
            (
                "operator may not use sudo for every command: operator is not in the"
                " sudoers file."
            ),
            "visudo",
        ),
        (
            "sudo-rs-never",
            (
                "operator may not use sudo for every command: sudo: I'm sorry operator."
                " I'm afraid I can't do that"
            ),
            "visudo",
        ),
        (
            "tty",
            "sudo requires a terminal: sudo: sorry, you must have a tty to run sudo",
            "requiretty",
        ),
    ],
)
def test_sudo_refusal_is_explained(
    sudo: Sudo, mode: str, message: str, hint: str
) -> None:
    sudo.mode(mode)
    ask = Ask(PASSWORD)
    [error, *_] = failures(sudo.fleet(ask))
    assert error.message == message
    assert hint in error.hint
    assert len(ask.prompts) == (mode in {"asks-in-vain", "sudo-rs-never"})


def test_missing_sudo_is_reported(sandbox: SshSandbox) -> None:
    (sandbox.directory / "bin").mkdir()
    for name in ("id", "sh", "env"):
        (sandbox.directory / "bin" / name).symlink_to(Path("/usr/bin") / name)
    server = sandbox.sshd(f"SetEnv PATH={sandbox.directory}/bin")
    with (
        sandbox.fleet(server.port, user="operator") as fleet,
        pytest.raises(HostError) as caught,
    ):
        fleet["m1"].run("true")
    assert str(caught.value) == "m1: operator is not root, and sudo is not installed"
    assert "install sudo" in caught.value.hint


def test_user_without_a_shell_is_reported(sandbox: SshSandbox, sshd: Sshd) -> None:
    with (
        sandbox.fleet(sshd.port, user="ghost") as fleet,
        pytest.raises(HostError) as caught,
    ):
        fleet["m1"].run("true")
    assert str(caught.value) == "m1: ghost cannot run commands here"
    assert "shell" in caught.value.hint
