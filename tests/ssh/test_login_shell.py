"""Login shells that print at startup, are not POSIX shells, or run no commands."""

import hashlib
import random
import shutil
from typing import TYPE_CHECKING

import pytest

from etcdops.errors import HostError
from etcdops.remote.ssh.sudo import command_line
from tests.ssh.fake_sudo import PASSWORD, Ask, Sudo
from tests.support.hosts import install
from tests.support.programs import marks_for

if TYPE_CHECKING:
    from tests.support.services.sshd import SshSandbox

pytestmark = pytest.mark.sshd

# A greeting, a common error message, and output without a trailing newline, such as a
# terminal title. One test also enables command tracing.
NOISY = """\
echo Welcome to this host
echo 'stdin: is not a tty; not in the sudoers file' >&2
printf '\\033]0;%s\\007' title
printf 'no new line' >&2
"""
SHELLS = ["bash", "zsh", "fish", "tcsh"]  # tcsh only with sudo
ODD = [
    "it's",
    "a\\b",
    "a\\\\b",
    "\\'",
    "two\nlines",
    "!!",
    "$HOME",
    "`id`",
    "=ls",
    "~",
    "*",
    "",
    "\\\n",
    "%1",
    "{a,b}",
]


def cases(shells: list[str]) -> list[object]:
    return [pytest.param(shell, marks=marks_for(shell)) for shell in shells]


def path_of(shell: str) -> str:
    if not shutil.which(shell):
        install(SHELLS)  # install all, since each apt call takes seconds
    path = shutil.which(shell)
    assert path
    return path


@pytest.mark.parametrize("shell", cases(SHELLS[:3]))
def test_startup_file_output_is_discarded(sandbox: SshSandbox, shell: str) -> None:
    rc = NOISY if shell == "fish" else f"{NOISY}set -x\n"
    server = sandbox.sshd(shell=path_of(shell), rc=rc)
    payload = random.Random(0).randbytes(3_000_000)
    heard: tuple[list[bytes], list[bytes]] = ([], [])
    with sandbox.fleet(server.port) as fleet:
        host = fleet["m1"]
        done = host.run("echo out; echo err >&2")
        assert (done.stdout, done.stderr) == ("out\n", "err\n")
        silent = host.run("exit 3", check=False)
        assert (silent.rc, silent.stdout, silent.stderr) == (3, "", "")
        assert (
            host.run("sha256sum", stdin=payload).stdout.split()[0]
            == hashlib.sha256(payload).hexdigest()
        )
        host.run(
            "cat; echo err >&2", stdin=payload, relay=(heard[0].append, heard[1].append)
        )
    assert (b"".join(heard[0]), b"".join(heard[1])) == (payload, b"err\n")


@pytest.mark.parametrize("shell", cases(SHELLS))
@pytest.mark.parametrize("mode", ["free", "asks"])
def test_sudo_works_with_a_noisy_login_shell(
    sandbox: SshSandbox, shell: str, mode: str
) -> None:
    sudo = Sudo(
        sandbox,
        shell=path_of(shell),
        rc=NOISY.replace(">&2", "") if shell == "tcsh" else NOISY,
    )
    sudo.mode(mode)
    with sudo.fleet(Ask(PASSWORD)) as fleet:
        done = fleet["m1"].run(
            '# a comment\nprintf "%s\\0" "$@"; echo err >&2; cat',
            *ODD,
            stdin=b"payload",
        )
    assert (done.stdout, done.stderr) == ("\0".join([*ODD, "payload"]), "err\n")


def test_sudo_error_omits_startup_file_output(sandbox: SshSandbox) -> None:
    sudo = Sudo(sandbox, shell=path_of("bash"), rc=NOISY)
    with (
        sudo.mode("asks") as fleet,
        pytest.raises(HostError, match=r"m1: sudo requires a password for operator$"),
    ):
        fleet["m1"].run("true")


@pytest.mark.parametrize("user", ["root", "operator"])
def test_nologin_shell_is_reported(sandbox: SshSandbox, user: str) -> None:
    server = sandbox.sshd(shell="/usr/sbin/nologin")
    with (
        sandbox.fleet(server.port, user=user) as fleet,
        pytest.raises(HostError) as caught,
    ):
        fleet["m1"].run("true", check=False)
    assert (
        str(caught.value)
        == f"m1: {user} cannot run commands here: This account is currently not"
        " available."
    )
    assert "shell" in caught.value.hint


def test_command_line_quoting_is_portable_across_shells() -> None:
    words = ["=a", "it's", "a\\b", "x\ny!"]
    start = "exec '=a' 'it'\"'\"'s' 'a'\\\\'b' "
    assert command_line(words) == f"{start}'x\ny!'"
    assert command_line(words, csh=True) == f"{start}'x\\\ny\\!'"


@pytest.mark.parametrize("shell", cases(["tcsh"]))
def test_csh_does_not_run_lines_of_a_script(sandbox: SshSandbox, shell: str) -> None:
    server = sandbox.sshd(shell=path_of(shell))
    with sandbox.fleet(server.port) as fleet, pytest.raises(HostError) as caught:
        fleet["m1"].run(f"true\ntouch {sandbox.directory}/ran\ntrue")
    assert (
        str(caught.value) == "m1: root cannot run commands here: its login shell is csh"
    )
    assert not (sandbox.directory / "ran").exists()
