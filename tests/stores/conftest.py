"""Fixtures for the store tests: an S3 server (rclone), an sshd and age keys.

The servers listen on 127.0.0.1.
"""

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdops.config.settings import BackupSection, SftpSection
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.encrypted import EncryptedStore
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store
from etcdops.remote.ssh.sftp import Sftp
from tests.stores.faulty_s3 import faulty
from tests.stores.store_location import StoreLocation
from tests.support.builders.age_keys import age
from tests.support.services.s3 import S3Server, credentials, s3
from tests.support.services.sshd import (
    SFTP_ONLY,
    Sshd,
    SshSandbox,
    descendants,
    sandbox,
)

__all__ = ["credentials", "faulty", "s3", "sandbox"]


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
def place(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[StoreLocation]:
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
        own: SshSandbox = request.getfixturevalue("sandbox")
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
    yield StoreLocation(store, directory)
    store.close()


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
