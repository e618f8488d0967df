"""MinIO on loopback. Unlike rclone's S3 server, it has versions and policies."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3

from tests.lab.conda import conda_programs
from tests.lab.plain_etcd import free_url, until
from tests.stores.conftest import BUCKET, SECRET

SERVER = "2025.01.20.14.49.07"
CLIENT = "2025.08.13.08.35.41"
ADMIN = "admin"


class Minio:
    """All its users have the same secret."""

    def __init__(self, folder: Path) -> None:
        packages = (f"minio-server=={SERVER}", f"minio-client=={CLIENT}")
        self.programs = conda_programs(f"minio-{SERVER}", *packages)
        self.folder = folder
        self.url = free_url()
        self._env = {
            "PATH": os.defpath,
            "HOME": str(folder),
            "MINIO_ROOT_USER": ADMIN,
            "MINIO_ROOT_PASSWORD": SECRET,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MC_HOST_test": self.url.replace("//", f"//{ADMIN}:{SECRET}@"),
        }

    @contextmanager
    def running(self) -> Iterator[Minio]:
        """With an empty bucket."""
        address = f"--address={self.url.removeprefix('http://')}"
        command = [self.programs / "minio", "server", address, self.folder / "data"]
        with subprocess.Popen(command, env=self._env) as process:
            try:
                until("created", lambda: self._mc("mb", f"test/{BUCKET}", check=False))
                yield self
            finally:
                process.kill()

    def add_user(self, name: str, policy: str) -> None:
        file = self.folder / "policy.json"
        file.write_text(policy)
        self._mc("admin", "user", "add", "test", name, SECRET)
        self._mc("admin", "policy", "create", "test", name, str(file))
        self._mc("admin", "policy", "attach", "test", name, f"--user={name}")

    def bucket(self, user: str) -> Any:
        session = boto3.Session(user, SECRET, region_name="us-east-1")
        return session.resource("s3", endpoint_url=self.url).Bucket(BUCKET)

    def _mc(self, *words: str, check: bool = True) -> str:
        return subprocess.run(
            [self.programs / "mc", *words],
            env=self._env,
            stdout=subprocess.PIPE,
            text=True,
            check=check,
            timeout=60,
        ).stdout
