"""Copies a file from a host to the control machine: a snapshot, or the WAL of a
member."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Callable
from pathlib import Path

from etcdops.atomic_file import create_private, file_errors, sync_file
from etcdops.errors import DiskFull, HostError
from etcdops.output import MIB, Progress, format_size
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import CommandResult, Host, TimeoutPolicy
from etcdops.remote.ssh.background import in_background
from etcdops.remote.ssh.compression import BlockDecompressor

SYNC_INTERVAL = 0.2  # seconds
MIN_FREE = 64 * MIB  # bytes that must stay free on the control machine


def require_free_space(directory: Path, size: int) -> None:
    """``OpsError`` if a snapshot of ``size`` bytes would fill the disk of this
    machine."""
    free = shutil.disk_usage(directory).free
    if free < size + MIN_FREE:
        raise DiskFull(
            f"{directory}: {format_size(free)} free,"
            f" {format_size(size + MIN_FREE)} needed",
            hint=(
                "free some space there; unless backups are encrypted, you can also set"
                " backup.dir to another disk"
            ),
        )


def fetch_file(
    host: Host,
    script: Callable[..., CommandResult],
    path: Path,
    progress: Progress,
    silent_seconds: float = 0,
) -> dict[str, str]:
    """Run a script that sends a file with pack.sh, and write that to ``path`` in a
    workspace.

    ``silent_seconds``: how long the script may work without sending anything. Returns
    what the script reports; ``HostError`` with its last lines if it failed.
    """
    messages: list[bytes] = []
    finished = threading.Event()

    def sync() -> None:
        """Sync what has arrived, so that little is left to sync at the end."""
        while not finished.wait(SYNC_INTERVAL):
            sync_file(file)

    def write(chunk: bytes) -> None:
        # else the connection would take an error of the disk for one of its own
        with file_errors(path):
            file.write(chunk)
        received = file.tell()
        progress(host.name, received, max(received, decompressor.total))

    decompressor = BlockDecompressor(write)
    timeout = TimeoutPolicy(silent_seconds, is_transfer=True)
    path.unlink(missing_ok=True)  # a run may need the same file again
    with file_errors(path), create_private(path) as file:
        sync_future = in_background(sync)
        try:
            result = script(
                relay=(decompressor.feed, messages.append), timeout=timeout, check=False
            )
        finally:
            finished.set()
        sync_future.result()
    text = b"".join(messages).decode(errors="replace")
    if result.rc == 0 and decompressor.is_complete:
        return Report(text)
    # those with a tab are facts, which the script has reported before it failed
    lines = [line for line in text.splitlines() if line.strip() and "\t" not in line]
    fallback_message = (
        f"exit status {result.rc} without an error message"
        if result.rc
        else "a file that it has sent is not complete"
    )
    raise HostError("; ".join(lines[-2:]) or fallback_message, host=host.name)
