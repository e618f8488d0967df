"""Copies a file from a host to the control machine: a snapshot, or the WAL of a
member."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Callable
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, sync_file
from etcdops.errors import HostError, OpsError
from etcdops.output import MIB, format_size
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Completed, Host
from etcdops.remote.ssh.background import in_background

# seconds to send a file; the scripts notice much earlier if etcd hangs
TIMEOUT = 3600
SYNC_INTERVAL = 0.2  # seconds
MIN_FREE = 64 * MIB  # bytes that must stay free on the control machine


def require_free_space(folder: Path, size: int) -> None:
    """``OpsError`` if a snapshot of ``size`` bytes would fill the disk of this
    machine."""
    free = shutil.disk_usage(folder).free
    if free < size + MIN_FREE:
        raise OpsError(
            f"{folder}: {format_size(free)} free,"
            f" {format_size(size + MIN_FREE)} needed",
            hint="free some space there, or set backup.dir to another disk",
        )


def fetch_file(
    host: Host,
    script: Callable[..., Completed],
    path: Path,
    advance: Callable[[int], object] = lambda done: None,
) -> dict[str, str]:
    """Run a script that sends a file, and write that to ``path`` in a workspace.

    ``advance`` is told how many bytes have arrived. Returns what the script reports;
    ``HostError`` with its last lines if it failed.
    """
    messages: list[bytes] = []
    ending = threading.Event()

    def sync() -> None:
        """Sync what has arrived, so that little is left to sync at the end."""
        while not ending.wait(SYNC_INTERVAL):
            sync_file(file)

    def receive(chunk: bytes) -> None:
        # else the connection would take an error of the disk for one of its own
        with file_errors(path):
            file.write(chunk)
        advance(file.tell())

    path.unlink(missing_ok=True)  # a run may need the same file again
    with file_errors(path), create_private(path) as file:
        syncing = in_background(sync)
        try:
            done = script(
                relay=(receive, messages.append), timeout=TIMEOUT, check=False
            )
        finally:
            ending.set()
        syncing.result()
    text = b"".join(messages).decode(errors="replace")
    if done.rc == 0:
        return Report(text)
    # those with a tab are facts, which the script has reported before it failed
    lines = [line for line in text.splitlines() if line.strip() and "\t" not in line]
    reason = "; ".join(lines[-2:])
    raise HostError(
        reason or f"exit status {done.rc} without an error message", host=host.name
    )
