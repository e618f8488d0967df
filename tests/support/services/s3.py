"""An S3 server (rclone), and the credentials that it accepts."""

import contextlib
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from etcdops.config.settings import S3Section
from tests.support.ports import free_port

KEY, SECRET = "AKIDEXAMPLE000000000", "a-secret-of-the-tests"
BUCKET = "backups"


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
