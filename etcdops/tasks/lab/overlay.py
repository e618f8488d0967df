"""The root file system of a host: an overlay. All hosts share the lower layer, and none
changes it."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import OpsError
from etcdops.tasks.lab.process import run

SECONDS = 5  # to wait for a program that still uses a mount


def mounts_below(folder: Path) -> list[Path]:
    """All mount points in ``folder``, and itself if it is one, the innermost first."""
    table = Path("/proc/self/mountinfo")
    # macOS has no such table, and the lab mounts nothing there
    mounts = table.read_text().splitlines() if table.exists() else []
    points = [Path(mount.split()[4]) for mount in reversed(mounts)]
    return [point for point in points if point.is_relative_to(folder.resolve())]


def mount(base: Path, folder: Path) -> None:
    """Mount ``folder/root``.

    It has the files of ``base``, and changes are stored in ``folder/upper``.
    """
    root = folder / "root"
    if mounts_below(root):
        return
    for part in ("upper", "work", "root"):
        (folder / part).mkdir(exist_ok=True)
    layers = f"lowerdir={base},upperdir={folder}/upper,workdir={folder}/work"
    try:
        run(["mount", "-t", "overlay", "-o", layers, "overlay", root])
    except OpsError as error:
        raise OpsError(
            f"cannot mount an overlay at {root}: {error}",
            hint=(
                "the kernel needs overlayfs, and the folder must not itself be on an"
                " overlay"
            ),
        ) from None


def remove(folder: Path) -> None:
    """Unmount everything in ``folder``, then delete it.

    A container that has just ended may use it for a moment.
    """
    if not folder.exists():
        return
    until = time.monotonic() + SECONDS
    while points := mounts_below(folder):
        try:
            run(["umount", points[0]])
        except OpsError:
            if time.monotonic() > until:
                raise OpsError(
                    f"{points[0]} is still in use",
                    hint=(
                        f"leave this folder in your other shells; fuser -vm {points[0]}"
                        " shows who uses it"
                    ),
                ) from None
            time.sleep(0.05)
    with file_errors(folder, "removed"):
        shutil.rmtree(folder)
