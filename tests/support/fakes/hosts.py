"""Directories that simulate hosts, for running the real task code and host scripts.

The ``fake_hosts`` fixture connects every ``Fleet`` to them instead of using SSH:

    fake_hosts["etcd02"].put("/var/lib/etcd/aside-1/db", "old")
    set_aside.drop(fake_hosts.run(yes=True), "1")
    assert fake_hosts["etcd02"].files() == {}

Commands run on the local machine. The host's directory is prepended to each path in a
command and stripped from its output. Paths in standard input are not rewritten, so
apply.sh does not work here. A command can find only the programs listed below and never
runs as root, so a path that escapes rewriting cannot modify the local system.
"""

import contextlib
import itertools
import os
import re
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
from tests.support.builders import cluster_state

# Local programs that a command may call. They operate only on files.
REAL = """
    awk base64 basename cat chmod cp cut date dd dirname du env find flock grep gzip
    head id install ln ls mkdir mkfifo mktemp mv od printf readlink rm rmdir sed sh
    sha256sum sleep sort stat tac tail tar timeout touch tr true truncate uname wc
"""
DO_NOTHING = ("chown", "getent", "journalctl", "logger", "sync", "useradd")
PROGRAMS = Path(__file__).parent / "programs"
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
# Matches the start of a host path: a known top-level directory, the / in `tar -C /` and
# `find / -xdev`, or the / in "/$name".
PATH_BEGINS = re.compile(
    r"(?<![\w})*./])"
    r"(?=/(?:boot|etc|home|mnt|opt|proc|root|run|srv|sys|tmp|usr/local|var)\b)"
    r'|(?<=-C )(?=/ )|(?<= )(?=/ -xdev)|(?<= ")(?=/\$)'
)
CLEAN_ENVIRONMENT = sudo.command_line(sudo.ENVIRONMENT)
NOBODY = 65534
# Arguments for setpriv. With ``user=``, Popen would use fork instead of vfork, which is
# slow in a process as large as a pytest worker.
AS_NOBODY = (f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--")
# Linux PIDs never exceed 2**22, so `kill` cannot hit a real process with these.
FIRST_PID = 5_000_000


class FakeHost:
    """A fresh systemd host. Methods take paths as they appear on the host."""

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
        """Return the local path that corresponds to ``path`` on the host."""
        return self._root / path.lstrip("/")

    def put(self, path: str, text: str = "") -> None:
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(self._with_root(text))

    def link(self, path: str, target: str) -> None:
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).symlink_to(self._with_root(target))

    def files(self) -> dict[str, str]:
        """Return the text of each file outside /proc and /run, keyed by path."""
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
        """Install a shell script as the program ``name``."""
        path = self._folder / "bin" / name
        path.write_text(f"#!/bin/sh\n{self._with_root(script)}\n")
        path.chmod(0o755)

    def process(self, program: str, argv: Sequence[str]) -> int:
        """Add a fake process to /proc and return its PID."""
        pid = next(self._pids)
        self.put(f"/proc/{pid}/cmdline", "".join(f"{word}\0" for word in argv))
        self.put(f"/proc/{pid}/comm", f"{Path(program).name}\n")
        self.link(f"/proc/{pid}/exe", program)
        if not self.path(program).exists():
            self.put(program)
        return pid

    def give_to_etcd(self, path: str) -> None:
        """Make `stat` report etcd instead of root as the owner of ``path``."""
        (self._folder / "owned-by-etcd").symlink_to(self.path(path))

    def start(self, unit: str) -> None:
        (self._folder / "active" / unit).touch()

    def is_active(self, unit: str) -> bool:
        return (self._folder / "active" / unit).exists()

    def systemctl_calls(self) -> list[str]:
        """Return the systemctl calls, oldest first, such as ``"stop etcd.service"``."""
        return (self._folder / "systemctl.log").read_text().splitlines()

    def _with_root(self, text: str) -> str:
        return PATH_BEGINS.sub(str(self._root), text)

    def _without_root(self, text: str) -> str:
        return text.replace(str(self._root), "")

    def _spawn(self, line: str) -> subprocess.Popen[bytes]:
        argv = [_installed("sh"), "-c", self._with_root(line)]
        if os.geteuid() == 0:
            argv = [_installed("setpriv"), *AS_NOBODY, *argv]
            _give_to_nobody(self._folder)
        directory = self._folder
        return subprocess.Popen(
            argv,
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
        )


class FakeLink:
    """A replacement for ``SshConnection`` that runs commands on a ``FakeHost``."""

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
        marker: bytes = b"",
        password: bytes = b"",
        stall_timeout: float | None = None,
    ) -> CommandResult:
        start = time.monotonic()
        # Remove `env -i`, which would replace the PATH that confines the command.
        before, found, rest = os.fsdecode(command).partition(CLEAN_ENVIRONMENT)
        assert found, command
        process = self._host._spawn(f"{before}exec{rest}")
        self._processes.append(process)
        chunks = [stdin] if isinstance(stdin, bytes) else stdin
        in_background(partial(_feed, process.stdin, chunks))
        streams = (process.stdout, process.stderr)
        readers = [
            OutputReader(stream.read, take, marker)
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
        """Kill any commands that are still running."""
        self.is_alive = False
        for process in self._processes:
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


class FakeHosts(dict[str, FakeHost]):
    """Fake hosts keyed by member name, each created on first access."""

    def __init__(self, directory: Path) -> None:
        self._folder = directory
        self._links: list[FakeLink] = []

    def __missing__(self, name: str) -> FakeHost:
        self[name] = FakeHost(self._folder / name, name)
        return self[name]

    def run(self, config: Config | None = None, **options: Any) -> Run:
        """Return a ``Run`` with these options, for etcd01 to etcd03 by default."""
        run = Run(self._folder / "config.yaml", **options)
        run.config = config or cluster_state.config()
        return run

    def connect(self, member: Member) -> FakeLink:
        """Connect to a fake host, as a replacement for ``Fleet.connect``."""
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
            path = f"{parent}/{name}"
            # A concurrent command may have just deleted the file.
            with contextlib.suppress(FileNotFoundError):
                # Even a redundant chown updates the ctime, which some scripts read.
                if os.lstat(path).st_uid != NOBODY:
                    os.lchown(path, NOBODY, NOBODY)


def _feed(stdin: IO[bytes], chunks: Iterable[bytes]) -> None:
    """Write ``chunks`` to the command, stopping if it closes its input."""
    with contextlib.suppress(BrokenPipeError), stdin:
        for chunk in chunks:
            stdin.write(chunk)
