"""Mount and remove the overlay file systems that nspawn hosts use as their root.

The lower layer is a read-only base image that the hosts share.
"""

import shutil
import time
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import file_errors
from etcdops.errors import OpsError
from etcdops.tasks.lab.process import run

UNMOUNT_TIMEOUT = 5  # seconds to wait for a busy mount


def mounts_below(directory: Path) -> list[Path]:
    """Return the mount points at or below ``directory``, most recent mount first."""
    table = Path("/proc/self/mountinfo")
    # macOS has no mountinfo, and the lab does not mount anything there.
    mounts = table.read_text().splitlines() if local_files.exists(table) else []
    points = [Path(mount.split()[4]) for mount in reversed(mounts)]
    return [point for point in points if point.is_relative_to(directory.resolve())]


def mount(base: Path, directory: Path) -> None:
    """Mount an overlay of ``base`` at ``directory/root``, unless it is mounted.

    Changes are stored in ``directory/upper``.
    """
    root = directory / "root"
    if mounts_below(root):
        return
    for part in ("upper", "work", "root"):
        (directory / part).mkdir(exist_ok=True)
    layers = f"lowerdir={base},upperdir={directory}/upper,workdir={directory}/work"
    try:
        run(["mount", "-t", "overlay", "-o", layers, "overlay", root])
    except OpsError as error:
        raise OpsError(
            f"could not mount an overlay at {root}: {error}",
            hint=(
                "the kernel needs overlayfs, and the directory must not itself be on"
                " an overlay"
            ),
        ) from None


def remove(directory: Path) -> None:
    """Unmount everything in ``directory``, then delete it.

    Unmounting is retried, because a container that just exited may still be using it.
    """
    if not local_files.exists(directory):
        return
    deadline = time.monotonic() + UNMOUNT_TIMEOUT
    while points := mounts_below(directory):
        try:
            run(["umount", points[0]])
        except OpsError:
            if time.monotonic() > deadline:
                raise OpsError(
                    f"{points[0]} is still in use",
                    hint=(
                        "leave this directory in your other shells; fuser -vm"
                        f" {points[0]} shows what is using it"
                    ),
                ) from None
            time.sleep(0.05)
    with file_errors(directory, "removed"):
        shutil.rmtree(directory)
