"""A real sshd on 127.0.0.1, with its own keys, log and users.

sshd runs in a mount namespace with a private /etc/passwd. This provides users to log in
as, and keeps this machine's shell startup files from affecting the tests.

Without root, that requires a user namespace, in which sshd cannot switch users. All
users then share the current uid, and the login shell of root and toor enters a
namespace that maps it to 0.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from etcdops.config.settings import (
    Member,
    SshSection,
)
from etcdops.remote.ssh import Fleet
from tests.support.ports import free_port

# The name, uid and shell of root, an alias of root, a user with sudo, and a user
# without a shell.
USERS = (
    ("root", 0, "/bin/sh"),
    ("toor", 0, "/bin/sh"),
    ("operator", 64001, "/bin/sh"),
    ("ghost", 64002, "/bin/false"),
)
IS_ROOT = os.geteuid() == 0
# Hide ssh_config: ssh rejects included files that root does not own, and in a user
# namespace root owns none of them.
BIND = """
mount --bind "$1" /etc/passwd && mount --bind "$2" /etc/shadow &&
    mount --bind /dev/null /etc/ssh/ssh_config && shift 2 && exec "$@"
"""
SFTP_ONLY = ("Subsystem sftp internal-sftp", "ForceCommand internal-sftp")


def with_passwd(file: Path) -> list[str]:
    """Return an argv prefix that runs a command as root, with ``file`` as passwd."""
    shadow = file.with_name("shadow")  # root may be locked on this machine
    shadow.write_text("root:*:::::::\n")
    user = [] if IS_ROOT else ["--map-root-user"]
    return ["unshare", *user, "--mount", "sh", "-c", BIND, "sh", str(file), str(shadow)]


def passwd(home: Path, shell: str) -> str:
    """Return an /etc/passwd for ``USERS``, with ``shell`` in place of /bin/sh."""
    lines = []
    for name, uid, usual in USERS:
        login = usual.replace("/bin/sh", shell)
        if IS_ROOT:
            lines.append(f"{name}:x:{uid}:65534::{home}:{login}\n")
        else:
            login = as_root(login, home) if uid == 0 else login
            lines.append(f"{name}:x:{os.geteuid()}:0::{home}:{login}\n")
    return "".join(lines) + "sshd:x:64000:65534::/run/sshd:/usr/sbin/nologin\n"


def as_root(shell: str, directory: Path) -> str:
    """Write a wrapper of the same name that runs ``shell`` with uid 0."""
    program = directory / Path(shell).name
    unshare = shutil.which("unshare")
    program.write_text(f'#!/bin/sh\nexec {unshare} --map-root-user {shell} "$@"\n')
    program.chmod(0o755)
    return str(program)


def keygen(path: Path, kind: str = "ed25519", passphrase: str = "") -> Path:
    command = ["ssh-keygen", "-q", "-t", kind, "-N", passphrase, "-C", path.name]
    # The default RSA key size and number of KDF rounds take seconds.
    size = ["-b", "2048"] if kind == "rsa" else []
    command += [*size, "-a", "1", "-f", str(path)]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
    return path


@dataclass
class Sshd:
    """A running sshd, with its files in ``directory``."""

    directory: Path
    port: int
    host_key: Path
    process: subprocess.Popen[bytes]

    @property
    def public(self) -> str:
        """The public host key, as `TYPE BASE64`."""
        return " ".join(Path(f"{self.host_key}.pub").read_text().split()[:2])

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(10)


@dataclass
class SshSandbox:
    """A test's sandbox: a home directory, a client key, and sshds on demand.

    Every sshd that it starts accepts ``key``.
    """

    directory: Path
    key: Path
    started: list[Sshd] = field(default_factory=list)

    def keygen(self, name: str, kind: str = "ed25519", passphrase: str = "") -> Path:
        return keygen(self.directory / name, kind, passphrase)

    @property
    def known_hosts(self) -> Path:
        return self.directory / "known_hosts"

    def sshd(
        self,
        *options: str,
        host_keys: tuple[Path, ...] = (),
        port: int = 0,
        shell: str = "/bin/sh",
        rc: str = "",
    ) -> Sshd:
        """Start an sshd and wait until it responds.

        ``options`` are lines for sshd_config. ``shell`` is the login shell of every
        user except ghost, and ``rc`` is the content of its startup file.
        """
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        directory.chmod(0o755)
        port = port or free_port()
        host_keys = host_keys or (keygen(directory / "host_key"),)
        shutil.copy(f"{self.key}.pub", directory / "authorized_keys")
        lines = [
            *options,
            f"Port {port}",
            "ListenAddress 127.0.0.1",
            *(f"HostKey {path}" for path in host_keys),
            f"AuthorizedKeysFile {directory}/authorized_keys",
            "PidFile none",
            "StrictModes no",
            "UsePAM no",
            "UseDNS no",
            "PasswordAuthentication no",
            "KbdInteractiveAuthentication no",
            "PermitRootLogin yes",
            "LogLevel DEBUG1",
        ]
        (directory / "config").write_text("\n".join(lines) + "\n")
        for name in (".bashrc", ".zshenv", ".cshrc", ".config/fish/config.fish"):
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(rc)
        (directory / "passwd").write_text(passwd(directory, shell))
        command = with_passwd(directory / "passwd")
        if IS_ROOT:
            Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
        else:  # as root, sshd would try to switch users
            command += ["unshare", f"--map-user={os.geteuid()}", "--map-group=0"]
        command += ["/usr/sbin/sshd", "-D", "-f", str(directory / "config")]
        command += ["-E", str(directory / "log")]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        server = Sshd(directory, port, host_keys[0], process)
        self.started.append(server)
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            assert process.poll() is None, server.log
            with (
                contextlib.suppress(OSError),
                socket.create_connection(("127.0.0.1", port), 1) as sock,
            ):
                assert sock.recv(4) == b"SSH-"
                return server
            time.sleep(0.01)
        raise AssertionError(server.log)

    def ssh(self, **settings: Any) -> SshSection:
        """Return ssh settings for this key and known_hosts, plus ``settings``."""
        start = {
            "user": "root",
            "key": str(self.key),
            "known_hosts": str(self.known_hosts),
            "connect_timeout": 5.0,
        }
        return SshSection(**{**start, **settings})

    def fleet(
        self, *ports: int, ask: Callable[[str], str] | None = None, **settings: Any
    ) -> Fleet:
        """Return a fleet of members m1, m2, ... on these ports of 127.0.0.1."""
        members = [
            Member(name=f"m{n}", address="192.0.2.1", ssh="127.0.0.1", port=port)
            for n, port in enumerate(ports, 1)
        ]
        return Fleet(members, self.ssh(**settings), Path, ask=ask)


@pytest.fixture
def sandbox(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SshSandbox]:
    # Create the base directory before LOGNAME changes, or all users of this machine
    # would share it.
    tmp_path_factory.getbasetemp()
    # tmp_path is not accessible to the users that some tests log in as.
    directory = Path(tempfile.mkdtemp(prefix="etcdops-ssh-"))
    directory.chmod(0o755)
    (directory / "home").mkdir()
    monkeypatch.setenv("HOME", str(directory / "home"))
    monkeypatch.setenv("LOGNAME", "somebody")
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.delenv("ETCDOPS_SUDO_PASSWORD", raising=False)
    sandbox = SshSandbox(directory, keygen(directory / "key"))
    yield sandbox
    for server in sandbox.started:
        server.stop()
    shutil.rmtree(directory)


def descendants(pid: int) -> list[int]:
    """Return the IDs of all processes descended from ``pid``.

    When sshd does not run as root, it serves each connection in a grandchild.
    """
    try:
        words = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except FileNotFoundError, ProcessLookupError:  # the process just exited
        return []
    return [each for word in words for each in (int(word), *descendants(int(word)))]
