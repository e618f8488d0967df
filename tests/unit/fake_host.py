"""Folders that stand for hosts: the product's own Python and scripts run against them.

The fixture ``fake_hosts`` puts them behind every ``Fleet``, in the place of SSH:

    fake_hosts["etcd02"].put("/var/lib/etcd/aside-1/db", "old")
    set_aside.drop(fake_hosts.run(yes=True), "1")
    assert fake_hosts["etcd02"].files() == {}

A command runs on this machine, with the folder before each of its paths, and its output
comes back without that. Paths in standard input stay as they are, so apply.sh
cannot work here. A command finds only the programs that are named below, and never runs
as root. So a path that was missed cannot change this machine's system.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Any

from etcdops.config.settings import Config, Member
from etcdops.errors import Unreachable
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult, sudo
from etcdops.remote.ssh.background import in_background
from etcdops.remote.ssh.connection import OutputReader, Relay
from tests.unit import build

# The programs of this machine that a command may call: they only work on files.
REAL = """
    awk base64 basename cat chmod cp cut date dd dirname du env find flock grep gzip
    head id install ln ls mkdir mkfifo mktemp mv od readlink rm rmdir sed sh sha256sum
    sleep sort stat tac tail tar timeout touch tr truncate uname wc
"""
DO_NOTHING = ("chown", "getent", "journalctl", "logger", "sync", "useradd")
PROGRAMS = Path(__file__).parent / "fake_programs"
FOLDERS = (
    "/etc/etcd",
    "/etc/systemd/system/multi-user.target.wants",
    "/opt/etcd",
    "/proc/net",
    "/run",
    "/tmp",
    "/usr/local/bin",
    "/var/lib/etcd",
    "/var/tmp",
)
# Where a path of the host begins: at one of its top folders, at the / of `tar -C /`,
# and at that of "/$name".
PATH_BEGINS = re.compile(
    r"(?<![\w})*./])"
    r"(?=/(?:boot|etc|home|mnt|opt|proc|root|run|srv|sys|tmp|usr/local|var)\b)"
    r'|(?<=-C )(?=/ )|(?<= ")(?=/\$)'
)
NOBODY = 65534
# Linux has no pid above 2**22, so `kill` finds no real process by these.
FIRST_PID = 5_000_000


class FakeHost:
    """A fresh host with systemd. All paths are given as the host has them."""

    def __init__(self, directory: Path, name: str) -> None:
        self.is_reachable = True
        self._folder = directory
        self._root = directory / "root"
        self._pids = itertools.count(FIRST_PID)
        for path in FOLDERS:
            self.path(path).mkdir(parents=True)
        self.put("/proc/uptime", "100.00 100.00\n")
        self.put("/proc/sys/kernel/random/boot_id", f"boot-of-{name}\n")
        self.put("/proc/net/tcp")
        self.put("/proc/net/tcp6")
        (directory / "active").mkdir()
        (directory / "systemctl.log").touch()
        (directory / "real").mkdir()
        for program in REAL.split():
            (directory / "real" / program).symlink_to(_installed(program))
        shutil.copytree(PROGRAMS, directory / "bin")
        for program in DO_NOTHING:
            self.program(program, "")

    def path(self, path: str) -> Path:
        """Where ``path`` is on this machine."""
        return self._root / path.lstrip("/")

    def put(self, path: str, text: str = "") -> None:
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(self._with_root(text))

    def link(self, path: str, target: str) -> None:
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).symlink_to(self._with_root(target))

    def files(self) -> dict[str, str]:
        """The text of each file that a reboot would leave, by its path."""
        return {
            self._without_root(str(path)): self._without_root(
                path.read_text(errors="replace")
            )
            for top in self._root.iterdir()
            if top.name not in {"proc", "run"}
            for path in top.rglob("*")
            if path.is_file()
        }

    def program(self, name: str, script: str) -> None:
        """Let this shell script stand for the program ``name``."""
        path = self._folder / "bin" / name
        path.write_text(f"#!/bin/sh\n{self._with_root(script)}\n")
        path.chmod(0o755)

    def process(self, program: str, argv: Sequence[str]) -> int:
        """Show a process in /proc, and return its pid."""
        pid = next(self._pids)
        self.put(f"/proc/{pid}/cmdline", "".join(f"{word}\0" for word in argv))
        self.put(f"/proc/{pid}/comm", f"{Path(program).name}\n")
        self.link(f"/proc/{pid}/exe", program)
        if not self.path(program).exists():
            self.put(program)
        return pid

    def give_to_etcd(self, path: str) -> None:
        """Let `stat` say that the user etcd owns ``path``, and not root."""
        (self._folder / "owned-by-etcd").symlink_to(self.path(path))

    def start(self, unit: str) -> None:
        (self._folder / "active" / unit).touch()

    def is_active(self, unit: str) -> bool:
        return (self._folder / "active" / unit).exists()

    def systemctl_calls(self) -> list[str]:
        """Such as ``["stop etcd.service"]``, the oldest first."""
        return (self._folder / "systemctl.log").read_text().splitlines()

    def _with_root(self, text: str) -> str:
        return PATH_BEGINS.sub(str(self._root), text)

    def _without_root(self, text: str) -> str:
        return text.replace(str(self._root), "")

    def _spawn(self, argv: Sequence[str]) -> subprocess.Popen[bytes]:
        user: dict[str, Any] = {}
        if os.geteuid() == 0:
            user = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
            _give_to_nobody(self._folder)
        directory = self._folder
        return subprocess.Popen(
            [self._with_root(word) for word in argv],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            bufsize=0,
            cwd=self._root,
            env={
                "PATH": f"{self.path('/usr/local/bin')}:{directory}/bin:{directory}/real",
                "LC_ALL": "C",
                "TMPDIR": str(self.path("/tmp")),
                "ROOT": str(self._root),
                "FAKE": str(directory),
            },
            start_new_session=True,
            **user,
        )


class FakeLink:
    """Stands for ``ssh.link.SshConnection``: runs the commands of a ``FakeHost``."""

    user = "root"

    def __init__(self, host: FakeHost) -> None:
        self.is_alive = True
        self._host = host
        self._processes: list[subprocess.Popen[bytes]] = []

    def execute(
        self,
        command: bytes,
        stdin: bytes | Iterable[bytes],
        limit: float,
        relay: Relay | None = None,
        first_line: bytes = b"",
        password: bytes = b"",
        stall_timeout: float | None = None,
    ) -> CommandResult:
        start = time.monotonic()
        _exec, *words = shlex.split(os.fsdecode(command).removeprefix(sudo.CSH_GUARD))
        process = self._host._spawn(words[len(sudo.ENVIRONMENT) :])
        self._processes.append(process)
        chunks = [stdin] if isinstance(stdin, bytes) else stdin
        in_background(partial(_feed, process.stdin, chunks))
        streams = (process.stdout, process.stderr)
        readers = [
            OutputReader(stream.read, take, first_line)
            for stream, take in zip(streams, relay or (None, None), strict=True)
        ]
        stdout, stderr = (
            self._host._without_root(reader.result(start + limit)) for reader in readers
        )
        for stream in streams:
            stream.close()
        return CommandResult(
            process.wait(limit), stdout, stderr, time.monotonic() - start
        )

    def close(self) -> None:
        """End the commands that still run."""
        self.is_alive = False
        for process in self._processes:
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


class FakeHosts(dict[str, FakeHost]):
    """The hosts by the names of their members. Each is made when it is first named."""

    def __init__(self, directory: Path) -> None:
        self._folder = directory
        self._links: list[FakeLink] = []

    def __missing__(self, name: str) -> FakeHost:
        self[name] = FakeHost(self._folder / name, name)
        return self[name]

    def run(self, config: Config | None = None, **options: Any) -> Run:
        """A run for etcd01 to etcd03, or for ``config``; ``options`` as in ``Run``."""
        run = Run(self._folder / "config.yaml", **options)
        run.config = config or build.config()
        return run

    def connect(self, member: Member) -> FakeLink:
        """Stands for ``Fleet.connect``."""
        host = self[member.name]
        if not host.is_reachable:
            raise Unreachable(f"no answer from {member.address}")
        self._links.append(link := FakeLink(host))
        return link

    def close(self) -> None:
        for link in self._links:
            link.close()


def _installed(program: str) -> str:
    path = shutil.which(program, path="/usr/bin:/bin")
    assert path, f"a fake host needs the program {program}"
    return path


def _give_to_nobody(directory: Path) -> None:
    for parent, directories, files in os.walk(directory):
        for name in (".", *directories, *files):
            # another command may delete it at this moment
            with contextlib.suppress(FileNotFoundError):
                os.lchown(f"{parent}/{name}", NOBODY, NOBODY)


def _feed(stdin: IO[bytes], chunks: Iterable[bytes]) -> None:
    """Send ``chunks``, as far as the command reads them."""
    with contextlib.suppress(BrokenPipeError), stdin:
        for chunk in chunks:
            stdin.write(chunk)
