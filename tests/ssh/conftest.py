"""A real sshd of our own on 127.0.0.1, with its own host key, authorized key, log and
users, where a test wants one.

It runs in a mount namespace in which /etc/passwd is ours: so there are users to log in
as, and no shell start-up file of this machine has a say.

Without root, that takes a user namespace, and sshd cannot change its user. So all users
have our uid, and the shell of root and toor enters a namespace in which that is 0.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import random
import shlex
import shutil
import socket
import socketserver
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.config.settings import Member, SshSection
from etcdops.remote.ssh import Fleet

# name, uid, shell: root; root by another name; somebody with sudo; somebody without a
# shell
USERS = (
    ("root", 0, "/bin/sh"),
    ("toor", 0, "/bin/sh"),
    ("operator", 64001, "/bin/sh"),
    ("ghost", 64002, "/bin/false"),
)
IS_ROOT = os.geteuid() == 0
# ssh refuses what its ssh_config includes if that is not root's, as in a user namespace
BIND = """
mount --bind "$1" /etc/passwd && mount --bind "$2" /etc/shadow &&
    mount --bind /dev/null /etc/ssh/ssh_config && shift 2 && exec "$@"
"""


def with_passwd(file: Path) -> list[str]:
    """The words before a command that runs as root, with ``file`` as /etc/passwd."""
    shadow = file.with_name("shadow")  # on this machine, root may be locked
    shadow.write_text("root:*:::::::\n")
    user = [] if IS_ROOT else ["--map-root-user"]
    return ["unshare", *user, "--mount", "sh", "-c", BIND, "sh", str(file), str(shadow)]


def passwd(home: Path, shell: str) -> str:
    """The text of /etc/passwd with ``USERS``, who have ``shell`` for /bin/sh."""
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
    """Write a program of the same name that runs ``shell`` with the uid 0."""
    program = directory / Path(shell).name
    unshare = shutil.which("unshare")
    program.write_text(f'#!/bin/sh\nexec {unshare} --map-root-user {shell} "$@"\n')
    program.chmod(0o755)
    return str(program)


def keygen(path: Path, kind: str = "ed25519", passphrase: str = "") -> Path:
    command = [
        "ssh-keygen",
        "-q",
        "-t",
        kind,
        "-N",
        passphrase,
        "-C",
        path.name,
        "-f",
        str(path),
    ]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
    return path


def free_port() -> int:
    """One below those that outgoing connections get: none of them takes it before a
    server does."""
    for port in random.sample(range(10_000, 32_000), 100):
        with contextlib.suppress(OSError), socket.socket() as sock:
            sock.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no free port")


@dataclass
class Sshd:
    """One running sshd; its files are in ``directory``."""

    directory: Path
    port: int
    host_key: Path
    process: subprocess.Popen[bytes]

    @property
    def public(self) -> str:
        """Its host key, as `TYPE BASE64`."""
        return " ".join(Path(f"{self.host_key}.pub").read_text().split()[:2])

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(10)


@dataclass
class Ground:
    """Where a test plays: a home folder of its own, the key that every sshd accepts,
    and sshds on demand."""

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
        """Start one with ``options`` (lines of sshd_config), and wait until it answers.

        ``shell`` is the login shell of all users but ghost, and ``rc`` what its
        start-up file says.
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
        else:  # as root, it would try to change its user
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
        """The ssh section of a config.yaml: our key, our known_hosts, and
        ``settings``."""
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
        """Members m1, m2, ... at 127.0.0.1 and ``ports``."""
        members = [
            Member(name=f"m{n}", address="192.0.2.1", ssh="127.0.0.1", port=port)
            for n, port in enumerate(ports, 1)
        ]
        return Fleet(members, self.ssh(**settings), Path, ask=ask)


@pytest.fixture
def ground(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Ground]:
    # before LOGNAME changes, or all users of this machine would share one such folder
    tmp_path_factory.getbasetemp()
    # Not tmp_path: that is closed to the users which some tests log in as.
    directory = Path(tempfile.mkdtemp(prefix="etcdops-ssh-"))
    directory.chmod(0o755)
    (directory / "home").mkdir()
    monkeypatch.setenv("HOME", str(directory / "home"))
    monkeypatch.setenv("LOGNAME", "somebody")
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.delenv("ETCDOPS_SUDO_PASSWORD", raising=False)
    ground = Ground(directory, keygen(directory / "key"))
    yield ground
    for server in ground.started:
        server.stop()
    shutil.rmtree(directory)


@pytest.fixture(params=["ssh", "files"])
def user_config(
    request: pytest.FixtureRequest, ground: Ground, monkeypatch: pytest.MonkeyPatch
) -> Callable[[str], None]:
    """Write ~/.ssh/config; KEY stands for the key that every sshd takes. Once `ssh -G`
    reads it, and once paramiko."""
    home = ground.directory / "home"
    if request.param == "ssh":  # which looks for the home folder in /etc/passwd only
        users = ground.directory / "home-passwd"
        users.write_text(f"root:x:0:0::{home}:/bin/sh\n")
        program = ground.directory / "bin" / "ssh"
        program.parent.mkdir()
        command = [*with_passwd(users), str(shutil.which("ssh"))]
        program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
        monkeypatch.setattr(
            pwd,
            "getpwuid",
            lambda number: SimpleNamespace(pw_name="root", pw_dir=str(home)),
        )

    def write(text: str) -> None:
        (home / ".ssh").mkdir(exist_ok=True)
        (home / ".ssh" / "config").write_text(text.replace("KEY", str(ground.key)))

    return write


@pytest.fixture
def agent(
    monkeypatch: pytest.MonkeyPatch, ground: Ground
) -> Iterator[Callable[..., None]]:
    """An ssh-agent of our own, empty; call it with a key to add (passphrase: "secret"),
    and options of ssh-add.

    Before it signs with a key that was added with -c, it runs the file `confirm`, and
    notes the question in `asked`.
    """
    sock = ground.directory / "agent"
    helper = ground.directory / "askpass"
    helper.write_text(
        f'#!/bin/sh\necho "$1" >>{ground.directory}/asked\ncase $1 in *passphrase*) echo'
        f" secret ;; *) . {ground.directory}/confirm ;; esac\n"
    )
    helper.chmod(0o755)
    (ground.directory / "confirm").touch()
    environment = {
        **os.environ,
        "SSH_ASKPASS": str(helper),
        "SSH_ASKPASS_REQUIRE": "force",
        "DISPLAY": ":0",
    }
    process = subprocess.Popen(
        ["ssh-agent", "-D", "-a", str(sock)], stdout=subprocess.DEVNULL, env=environment
    )
    deadline = time.monotonic() + 5
    while not sock.exists():
        assert time.monotonic() < deadline
        time.sleep(0.01)
    monkeypatch.setenv("SSH_AUTH_SOCK", str(sock))

    def add(key: Path, *options: str) -> None:
        command = ["ssh-add", "-q", *options, str(key)]
        environment["SSH_AUTH_SOCK"] = str(sock)
        subprocess.run(command, check=True, env=environment, stdin=subprocess.DEVNULL)

    yield add
    process.terminate()
    process.wait(5)


@pytest.fixture
def sshd(ground: Ground) -> Sshd:
    return ground.sshd()


@pytest.fixture
def fleet(ground: Ground, sshd: Sshd) -> Iterator[Fleet]:
    """Three members, all on the same sshd."""
    with ground.fleet(sshd.port, sshd.port, sshd.port) as fleet:
        yield fleet


@pytest.fixture
def silent_port() -> Iterator[int]:
    """A port that answers nothing at all, not even to a connection: its queue is
    full."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        for _ in range(4):
            client = stack.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(listener.getsockname())
        yield listener.getsockname()[1]


@pytest.fixture
def speak() -> Iterator[Callable[[bytes, bool], int]]:
    """Start a server that says these words to whoever connects, and then nothing more,
    or hangs up."""
    servers = []

    def start(words: bytes, hang_up: bool) -> int:
        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                self.request.sendall(words)
                while not hang_up and self.request.recv(4096):
                    pass

        server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
        server.daemon_threads = True
        threading.Thread(
            target=server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True
        ).start()
        servers.append(server)
        return server.server_address[1]

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()
