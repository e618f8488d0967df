"""Keeps etcd's binaries in the cache of the control machine, for a test restore or a
replay."""

from __future__ import annotations

import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from etcdops.atomic_file import file_errors, private_folder
from etcdops.formats.etcd.releases import Archive, architecture, top_folder

# The environment of these binaries. etcd would take the operator's ETCD_* for its
# settings.
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LC_ALL": "C",
    "ETCD_UNSUPPORTED_ARCH": "arm64",
}


def local_binaries(
    cache: Path, version: str, obtain: Callable[[str, str], Archive | None]
) -> Path | None:
    """The folder with the binaries of a release; None if they do not run on the control
    machine.

    ``obtain(version, architecture)`` is called only if the cache lacks them.
    """
    arch = _own_architecture()
    if not arch:
        return None
    folder = cache.absolute() / "programs" / top_folder(version, arch)
    if _runs(folder, version):
        return folder
    if archive := obtain(version, arch):
        _unpack(archive, folder)
    return folder if _runs(folder, version) else None


def _own_architecture() -> str | None:
    """That of the releases which run on this machine; None if none does."""
    # the scripts need the options of GNU's tools, which Alpine lacks
    is_linux = sys.platform == "linux" and platform.libc_ver()[0] == "glibc"
    return architecture(platform.machine()) if is_linux else None


def _runs(folder: Path, version: str) -> bool:
    with suppress(OSError, subprocess.SubprocessError):
        said = subprocess.run(
            [folder / "etcd", "--version"],
            capture_output=True,
            env=ENVIRONMENT,
            timeout=60,
            check=True,
        )
        return version.encode() in said.stdout.split()
    return False


def _unpack(archive: Archive, folder: Path) -> None:
    """etcd itself comes last, so the folder is complete if that runs."""
    private_folder(folder)
    with file_errors(folder), tempfile.TemporaryDirectory(dir=folder) as new:
        with tarfile.open(archive.path, "r|gz") as tar:
            for member in tar:
                if member.name in archive.members and (data := tar.extractfile(member)):
                    with Path(new, Path(member.name).name).open("wb") as file:
                        shutil.copyfileobj(data, file)
        for program in sorted(Path(new).iterdir(), reverse=True):
            program.chmod(0o755)
            program.replace(folder / program.name)
