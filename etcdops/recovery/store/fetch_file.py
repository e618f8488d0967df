"""Copy a snapshot or a WAL file from a host to the control machine."""

import os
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
    """Raise ``DiskFull`` if ``size`` more bytes would leave less than ``MIN_FREE``."""
    free = shutil.disk_usage(directory).free
    if free < size + MIN_FREE:
        raise DiskFull(
            f"{directory}: {format_size(free)} free,"
            f" {format_size(size + MIN_FREE)} needed",
            hint=(
                "free up space there; if backups are not encrypted, you can also set"
                " backup.dir to a directory on another disk"
            ),
        )


def fetch_file(
    host: Host,
    script: Callable[..., CommandResult],
    path: Path,
    progress: Progress,
    silent_seconds: float = 0,
    similar: Path | None = None,
) -> dict[str, str]:
    """Run a host script that sends a file with pack.sh, and write it to ``path``.

    Return the facts that the script reports. If the script fails, raise ``HostError``
    with its last lines of output.

    Args:
        script: Runs the script, given keyword arguments for ``Host.run``.
        path: The destination, in a workspace. An existing file is replaced.
        silent_seconds: How long the script may work without sending anything.
        similar: The file whose ``block_digests`` the script was given, if any.
    """
    messages: list[bytes] = []
    finished = threading.Event()

    def sync() -> None:
        """Flush to disk during the transfer, so that the final sync is quick."""
        while not finished.wait(SYNC_INTERVAL):
            sync_file(file)

    def write(chunk: bytes) -> None:
        # Translate the error here, or a disk error would be mistaken for a connection
        # error.
        with file_errors(path):
            file.write(chunk)
        received = file.tell()
        progress(host.name, received, max(received, decompressor.total))

    def read_known(size: int) -> bytes:
        if not similar:
            return b""
        with file_errors(similar, "read"), similar.open("rb") as known:
            return os.pread(known.fileno(), size, file.tell())

    decompressor = BlockDecompressor(write, read_known)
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
    # Lines with a tab are facts that the script reported before it failed.
    lines = [line for line in text.splitlines() if line.strip() and "\t" not in line]
    fallback_message = (
        f"exit status {result.rc} without an error message"
        if result.rc
        else "sent an incomplete file"
    )
    raise HostError("; ".join(lines[-2:]) or fallback_message, host=host.name)
