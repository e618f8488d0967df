"""Transfers that take much longer than any timeout succeed while data flows."""

import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from etcdops.config.settings import SftpSection
from etcdops.recovery.store import s3 as s3_store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store
from tests.support.recordings.snapshots import make, no_progress
from tests.support.services.s3 import S3Server
from tests.support.services.sshd import SFTP_ONLY, SshSandbox

pytestmark = pytest.mark.slow

LIMIT = 4  # seconds
RATE = 4_000_000  # bytes per second
SIZE = 2 * LIMIT * RATE


@contextmanager
def slow_link(port: int) -> Iterator[int]:
    """Yield a port that relays to ``port`` at a total of ``RATE`` bytes per second."""
    line = threading.Lock()

    def pass_on(source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                with line:
                    time.sleep(len(data) / RATE)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", port), 60) as server:
                ends = server, self.request
                threading.Thread(target=pass_on, args=ends, daemon=True).start()
                pass_on(self.request, server)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield relay.server_address[1]
        finally:
            relay.shutdown()


def there_and_back(store: Store, directory: Path) -> None:
    manifest = make(directory / "source", SIZE)
    with closing(store):
        began = time.monotonic()
        stored = store.add(directory / "source", manifest, no_progress)
        store.fetch(stored, directory / "target", no_progress)
    assert time.monotonic() - began > 4 * LIMIT
    assert (directory / "target").read_bytes() == (directory / "source").read_bytes()


def test_s3_transfer_may_outlast_the_timeouts(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3_store, "CONNECT_TIMEOUT", LIMIT)  # also limits each write
    monkeypatch.setattr(s3_store, "READ_TIMEOUT", LIMIT)
    with slow_link(s3.port) as port:
        there_and_back(s3_store.S3Store(replace(s3, port=port).section()), tmp_path)


@pytest.mark.sshd
def test_sftp_transfer_may_outlast_the_timeout(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    with slow_link(sandbox.sshd(*SFTP_ONLY).port) as port:
        directory = str(sandbox.directory / "backups")
        section = SftpSection(host="127.0.0.1", port=port, path=directory)
        store = SftpStore(section, sandbox.ssh(command_timeout=LIMIT), Path)
        there_and_back(store, tmp_path)
