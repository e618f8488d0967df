"""QEMU machines, for tests that need their own kernel or a different CPU.

A machine is a directory that holds ``vmlinuz``, ``initrd.img``, ``disk`` and the SSH
key ``id``.
"""

import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from etcdops.tasks.lab.machine import new_ssh_key

SECONDS = 1800  # timeout for the boot and for each task
KERNEL_FLAGS = (
    "root=/dev/vda rw net.ifnames=0 mitigations=off"
    " systemd.default_timeout_start_sec=900"
)


def new_folder(work: Path) -> Path:
    """Create a machine directory that holds only the SSH key pair."""
    directory = work / "machine"
    directory.mkdir()
    private, public = new_ssh_key("emulator")
    (directory / "id").touch(0o600)
    (directory / "id").write_text(private)
    (directory / "id.pub").write_text(public)
    return directory


@contextmanager
def booted(
    qemu: Sequence[str], directory: Path, kernel_flags: str, console: Path
) -> Iterator[None]:
    """Run the machine on the interface tap0, discarding all writes to its disk."""
    command = [
        *("setpriv", "--pdeathsig", "KILL", *qemu),
        *("-accel", "tcg", "-m", "1536", "-display", "none"),
        *("-serial", f"file:{console}"),
        *("-kernel", f"{directory}/vmlinuz", "-initrd", f"{directory}/initrd.img"),
        *("-append", f"{KERNEL_FLAGS} {kernel_flags}"),
        *("-drive", f"file={directory}/disk,format=raw,if=virtio,snapshot=on"),
        *("-netdev", "tap,id=tap,ifname=tap0,script=no,downscript=no"),
        *("-device", "virtio-net-pci,netdev=tap,romfile="),
    ]
    console.touch()
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            _wait_for_boot(process, console)
            yield
        finally:
            process.kill()


def _wait_for_boot(qemu: subprocess.Popen[bytes], console: Path) -> None:
    until = time.monotonic() + SECONDS
    while b"Multi-User System" not in (said := console.read_bytes()):
        assert qemu.poll() is None and time.monotonic() < until, said[-2000:]
        time.sleep(1)
