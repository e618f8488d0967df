"""etcd as a plain process on loopback, without a lab host."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from tests.support.ports import free_port

ENV = {"PATH": os.defpath}


def free_url() -> str:
    return f"http://127.0.0.1:{free_port()}"


class Member:
    """An etcd process, which by default forms a one-member cluster."""

    def __init__(self, programs: Path, directory: Path, *flags: str) -> None:
        self.programs, self.directory, self.flags = programs, directory, flags
        self.url, self.peer_url = free_url(), free_url()
        directory.mkdir()

    def start(self) -> Member:
        self.log = (self.directory / "log").open("w+")
        self.process = subprocess.Popen(
            self.words(), stdout=self.log, stderr=subprocess.STDOUT, env=ENV
        )
        return self

    def words(self) -> list[str]:
        urls = {
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": self.peer_url,
        }
        urls |= {
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": f"default={self.peer_url}",
        }
        mine = [f"--{name}={value}" for name, value in urls.items()]
        return [
            f"{self.programs}/etcd",
            f"--data-dir={self.directory}/data",
            "--unsafe-no-fsync",
            *mine,
            *self.flags,
        ]

    def ready(self) -> Member:
        deadline = time.monotonic() + 60
        while "is healthy" not in self.ctl("endpoint", "health"):
            assert time.monotonic() < deadline, self.said()
            time.sleep(0.1)
        return self

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def last_lines(self) -> str:
        """Start etcd, wait until it exits by itself, and return its log."""
        self.start()
        try:
            self.process.wait(60)
        finally:
            self.stop()
        return self.said()

    def said(self) -> str:
        return (self.directory / "log").read_text()

    def ctl(self, *words: str, stdin: str = "", seconds: int = 5) -> str:
        argv = [
            f"{self.programs}/etcdctl",
            f"--endpoints={self.url}",
            f"--command-timeout={seconds}s",
            *words,
        ]
        done = subprocess.run(
            argv, input=stdin, capture_output=True, text=True, env=ENV, timeout=60
        )
        return done.stdout + done.stderr


def until(text: str, ask: Callable[[], str]) -> str:
    """Call ``ask`` until its result contains ``text``, and return that result."""
    deadline = time.monotonic() + 60
    while text not in (said := ask()):
        assert time.monotonic() < deadline, said
        time.sleep(0.1)
    return said
