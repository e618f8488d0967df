"""MinIO on loopback. Unlike rclone's S3 server, it supports versions and policies."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3

from tests.support.local_etcd.plain_etcd import free_url, until
from tests.support.services.conda import conda_programs
from tests.support.services.s3 import BUCKET, SECRET

SERVER = "2025.01.20.14.49.07"
CLIENT = "2025.08.13.08.35.41"
ADMIN = "admin"


class Minio:
    """A MinIO server whose users all have the same secret key."""

    def __init__(self, directory: Path) -> None:
        packages = (f"minio-server=={SERVER}", f"minio-client=={CLIENT}")
        self.programs = conda_programs(f"minio-{SERVER}", *packages)
        self.directory = directory
        self.url = free_url()
        self._env = {
            "PATH": os.defpath,
            "HOME": str(directory),
            "MINIO_ROOT_USER": ADMIN,
            "MINIO_ROOT_PASSWORD": SECRET,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
        }

    @contextmanager
    def running(self) -> Iterator[Minio]:
        """Run the server during the block, without creating a bucket."""
        address = f"--address={self.url.removeprefix('http://')}"
        command = [self.programs / "minio", "server", address, self.directory / "data"]
        with subprocess.Popen(command, env=self._env) as process:
            try:
                until("Uptime", lambda: self.mc(ADMIN, "admin", "info", "test"))
                yield self
            finally:
                process.kill()

    def add_user(self, name: str, policy: str) -> None:
        file = self.directory / "policy.json"
        file.write_text(policy)
        self.mc(ADMIN, "admin", "user", "add", "test", name, SECRET)
        self.mc(ADMIN, "admin", "policy", "create", "test", name, str(file))
        attach = ("admin", "policy", "attach", "test", name, f"--user={name}")
        assert "Attached" in self.mc(ADMIN, *attach)

    def bucket(self, user: str) -> Any:
        session = boto3.Session(user, SECRET, region_name="us-east-1")
        return session.resource("s3", endpoint_url=self.url).Bucket(BUCKET)

    def mc(self, user: str, *words: str) -> str:
        """Run MinIO's client and return its output. The server's alias is ``test``."""
        login = self.url.replace("//", f"//{user}:{SECRET}@")
        return subprocess.run(
            [self.programs / "mc", *words],
            env={**self._env, "MC_HOST_test": login},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=60,
        ).stdout
