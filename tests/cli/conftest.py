"""Fixtures that run ./inv as a separate process, with an empty home and no terminal."""

import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.machine import APT, PYTHON, UV, Machine
from tests.support.process import Launcher, Process

ROOT = Path(__file__).resolve().parents[2]

# Prefixes of the environment variables that affect the tasks.
FOREIGN = ("ETCDOPS", "INVOKE", "PYTHON", "SSH_")
Done = subprocess.CompletedProcess[str]


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """This process's environment, without the variables that affect the tasks."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(FOREIGN)
    }
    home = tmp_path / "home"
    (home / ".ssh").mkdir(parents=True)
    # init connects to its hosts, and the addresses in these tests may be real.
    (home / ".ssh/config").write_text("Host 10.* 192.0.2.*\n  ProxyCommand false\n")
    return {
        **kept,
        "HOME": str(home),
        "XDG_CACHE_HOME": str(home / "cache"),
        "COLUMNS": "100",
    }


def pointing_to(config: str | Path, environment: dict[str, str]) -> dict[str, str]:
    """Return the environment with ETCDOPS_CONFIG set to ``config``, unless empty."""
    return {**environment, **({"ETCDOPS_CONFIG": str(config)} if config else {})}


@pytest.fixture
def start(
    environment: dict[str, str], tmp_path: Path
) -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """A function that starts the real ./inv, with ``config`` as ETCDOPS_CONFIG."""
    started = []

    def start(
        *words: str, config: str | Path = "", **options: Any
    ) -> subprocess.Popen[str]:
        env = pointing_to(config, environment)
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        settings = {
            "cwd": tmp_path,
            "env": env,
            "text": True,
            "start_new_session": True,
            **pipes,
            **options,
        }
        process = subprocess.Popen([str(ROOT / "inv"), *words], **settings)
        started.append(process)
        return process

    yield start
    for process in started:
        process.kill()
        process.communicate()


@pytest.fixture(scope="session")
def launcher() -> Iterator[Launcher]:
    """A shared launcher, because Python's startup takes longer than most runs."""
    launcher = Launcher()
    yield launcher
    launcher.close()


@pytest.fixture
def inv(
    environment: dict[str, str], tmp_path: Path, launcher: Launcher
) -> Callable[..., Done]:
    """A function that runs a command and checks the invariants of every run.

    It goes through the launcher. Use ``start`` to test the startup itself.
    """

    def run(
        *words: str, config: str | Path = "", stdin: str = "", cwd: Path = tmp_path
    ) -> Done:
        env = pointing_to(config, environment)
        ended = Process(words, env, stdin.encode(), launcher, str(cwd)).end(30)
        done = Done(words, ended.code, ended.stdout, ended.stderr)
        assert "Traceback" not in done.stderr, done.stderr
        if done.returncode == 2:
            assert done.stdout == "", "a wrong command line prints no result"
        return done

    return run


@pytest.fixture
def nowhere(tmp_path: Path) -> Path:
    """The path of a missing config file, with which any task would exit with 2."""
    return tmp_path / "no-such-config.yaml"


@pytest.fixture
def config(tmp_path: Path) -> Path:
    """A config file with three members whose hosts refuse connections."""
    # Bind and close a socket to find a port on which nothing listens.
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        port = sock.getsockname()[1]
    return write_config(
        tmp_path / "cluster", port, "127.0.0.2", "127.0.0.3", "127.0.0.4"
    )


@pytest.fixture
def silent(tmp_path: Path) -> Iterator[tuple[socket.socket, Path]]:
    """A server that never responds, and a config file with it as the only member."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(10)
        yield (
            server,
            write_config(tmp_path / "silent", server.getsockname()[1], "127.0.0.1"),
        )


def write_config(directory: Path, port: int, *hosts: str) -> Path:
    directory.mkdir()
    members = [
        f"  - {{name: m{number}, address: 192.0.2.{number}, ssh: {host}, port: {port}}}"
        for number, host in enumerate(hosts, 1)
    ]
    lines = [
        "cluster: {name: test, version: 3.6.14}",
        "members:",
        *members,
        (
            "ssh: {user: nobody, known_hosts: known_hosts, connect_timeout: 10,"
            " command_timeout: 1}"
        ),
    ]
    path = directory / "config.yaml"
    path.write_text("\n".join(lines) + "\n")
    return path


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    """A fake control machine with uv installed."""
    machine = Machine(tmp_path / "machine")
    machine.put("uv", UV)
    yield machine
    (machine.state / "go").touch()
    for process in machine.started:
        process.kill()
        process.communicate()


@pytest.fixture
def debian(machine: Machine) -> Machine:
    """A fake Debian machine with a minimal python3, apt-get and no uv.

    The package lists are present, and the user is root.
    """
    (machine.bin / "uv").unlink()
    machine.put("python3", PYTHON)
    machine.put("apt-get", APT)
    machine.put("id", "echo 0")
    (machine.state / "lists").touch()
    return machine
