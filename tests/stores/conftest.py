"""Fixtures for the store tests: an S3 server (rclone), an sshd and age keys.

The servers listen on 127.0.0.1.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyrage
import pytest
from botocore.retries.standard import ExponentialBackoff

from etcdops.config.settings import AgeSection, BackupSection, S3Section, SftpSection
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.encrypted import EncryptedStore
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store
from etcdops.remote.ssh.sftp import Sftp
from tests.ssh.conftest import Ground, Sshd, free_port, ground  # noqa: F401
from tests.stores.faulty_s3 import FaultyS3, faulty_s3

KEY, SECRET = "AKIDEXAMPLE000000000", "a-secret-of-the-tests"
BUCKET = "backups"
SFTP_ONLY = ("Subsystem sftp internal-sftp", "ForceCommand internal-sftp")


@dataclass
class S3Server:
    """An `rclone serve s3` process that stores objects as files in ``directory``.

    Requests must have a valid signature.
    """

    directory: Path
    port: int
    address: str = "127.0.0.1"
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def bucket(self) -> Path:
        return self.directory / BUCKET

    def start(self) -> None:
        command = [
            str(Path(sys.prefix) / "bin" / "rclone"),
            "serve",
            "s3",
            "--config",
            os.devnull,
        ]
        # Keep the cache time short, so that the next request sees a test's changes to
        # the files. With 0, rclone would spend all its time cleaning the cache while a
        # file is open.
        command += ["--dir-cache-time", "1ms"]
        command += [
            "--addr",
            f"{self.address}:{self.port}",
            "--auth-key",
            f"{KEY},{SECRET}",
            str(self.directory),
        ]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory.parent)}
        with (self.directory.parent / "rclone.log").open("ab") as log:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
            )
        self.processes.append(process)
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline:
            assert process.poll() is None, (
                self.directory.parent / "rclone.log"
            ).read_text()
            with (
                contextlib.suppress(OSError),
                socket.create_connection((self.address, self.port), 1),
            ):
                return
            time.sleep(0.02)
        raise AssertionError("the S3 server did not start listening")

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait(10)
        self.processes.clear()

    def section(self, bucket: str = BUCKET, prefix: str = "") -> S3Section:
        return S3Section(
            bucket=bucket, prefix=prefix, endpoint=f"http://{self.address}:{self.port}"
        )


@pytest.fixture
def credentials(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Give boto3 the test credentials.

    Also prevent it from using this machine's credentials or a cloud metadata service.
    """
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "no-config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "no-credentials"))


@pytest.fixture
def s3(tmp_path: Path, credentials: None) -> Iterator[S3Server]:
    server = S3Server(tmp_path / "s3", free_port())
    server.bucket.mkdir(parents=True)
    server.start()
    yield server
    server.kill()


@pytest.fixture
def faulty(s3: S3Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultyS3]:
    """A fault-injecting proxy for ``s3``, with boto3's retry delay disabled."""
    monkeypatch.setattr(ExponentialBackoff, "delay_amount", lambda *_: 0)
    with faulty_s3(s3.port) as server:
        yield server


@dataclass
class Place:
    """A store and the directory that contains its files."""

    store: Store
    directory: Path


def age(tmp_path: Path) -> AgeSection:
    """Generate an age key pair, and write the secret key in age-keygen's format."""
    identity = pyrage.x25519.Identity.generate()
    path = tmp_path / "identity.txt"
    path.write_text(
        "# created: 2026-11-22T19:49:24Z\n# public key:"
        f" {identity.to_public()}\n{identity}\n"
    )
    path.chmod(0o600)
    return AgeSection(recipients=[str(identity.to_public())], identity=str(path))


@pytest.fixture(
    params=[
        "folder",
        "s3",
        pytest.param("s3-prefix", marks=pytest.mark.exhaustive),
        pytest.param("sftp", marks=pytest.mark.sshd),
        pytest.param("sftp-only", marks=[pytest.mark.sshd, pytest.mark.exhaustive]),
        "age-folder",
        pytest.param("age-s3", marks=pytest.mark.exhaustive),
        pytest.param("age-sftp", marks=[pytest.mark.sshd, pytest.mark.exhaustive]),
        "gzip-folder",
        "gzip-age-s3",
        pytest.param("gzip-sftp", marks=[pytest.mark.sshd, pytest.mark.exhaustive]),
    ]
)
def place(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Place]:
    """Each kind of store in turn."""
    words = request.param.split("-")
    store: Store
    if "s3" in words:
        server: S3Server = request.getfixturevalue("s3")
        prefix = "etcd/prod" if "prefix" in words else ""
        store, directory = (
            S3Store(server.section(prefix=prefix)),
            server.bucket / prefix,
        )
        directory.mkdir(parents=True, exist_ok=True)
    elif "sftp" in words:
        own: Ground = request.getfixturevalue("ground")
        sshd = own.sshd(*(SFTP_ONLY if "only" in words else SFTP_ONLY[:1]))
        directory = own.directory / "backups"
        store = SftpStore(
            SftpSection(host="127.0.0.1", port=sshd.port, path=str(directory)),
            own.ssh(),
            Path,
        )
    else:
        directory = tmp_path / "backups"
        store = LocalStore(directory)
    if "gzip" in words:
        keys = {"age": age(tmp_path)} if "age" in words else {}
        section = BackupSection.model_validate({"compress": True, **keys})
        store = CompressedStore(store, section, Path)
    elif "age" in words:
        store = EncryptedStore(store, age(tmp_path), Path)
    yield Place(store, directory)
    store.close()


def descendants(pid: int) -> list[int]:
    """Return the IDs of all processes descended from ``pid``.

    When sshd does not run as root, it serves each connection in a grandchild.
    """
    try:
        words = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except (FileNotFoundError, ProcessLookupError):  # the process just exited
        return []
    return [each for word in words for each in (int(word), *descendants(int(word)))]


@pytest.fixture
def hang_up() -> Callable[[Sshd], None]:
    """A function that drops an sshd's connections but leaves the listener running."""

    def kill(sshd: Sshd) -> None:
        for pid in descendants(sshd.process.pid):
            # The process may already have exited with its parent.
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    return kill


@pytest.fixture(autouse=True)
def nothing_left(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the test's SFTP connections, and wait for its threads to exit."""
    earlier = set(threading.enumerate())
    opened: list[Sftp] = []
    connect = Sftp.__init__

    def remember(sftp: Sftp, *args: Any) -> None:
        opened.append(sftp)
        connect(sftp, *args)

    monkeypatch.setattr(Sftp, "__init__", remember)
    yield
    for sftp in opened:
        sftp.close()
    deadline = time.monotonic() + 20
    while left := set(threading.enumerate()) - earlier:
        assert time.monotonic() < deadline, left
        time.sleep(0.02)
