"""Cache etcd's binaries on the control machine, for test restores and replays."""

import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from etcdops.atomic_file import create_private_dir, file_errors, sync_file
from etcdops.formats.etcd.releases import Archive, architecture, archive_root_dir

# The binaries run in a clean environment, because etcd would treat the operator's
# ETCD_* variables as settings.
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LC_ALL": "C",
    "ETCD_UNSUPPORTED_ARCH": "arm64",
}


def local_binaries(
    cache: Path, version: str, obtain: Callable[[str, str], Archive | None]
) -> Path | None:
    """Return the directory with a release's binaries, or None if they cannot run.

    ``obtain(version, architecture)`` is called only if they are not cached.
    """
    arch = _local_architecture()
    if not arch:
        return None
    directory = cache.absolute() / "programs" / archive_root_dir(version, arch)
    if version_of(directory / "etcd") == version:
        return directory
    if archive := obtain(version, arch):
        _unpack(archive, directory)
    return directory if version_of(directory / "etcd") == version else None


def _local_architecture() -> str | None:
    """Return this machine's etcd architecture, or None if it is unsupported."""
    # Our scripts need GNU tool options, which non-glibc systems like Alpine lack.
    is_linux = sys.platform == "linux" and platform.libc_ver()[0] == "glibc"
    return architecture(platform.machine()) if is_linux else None


def version_of(binary: str | Path) -> str:
    """Return the version that ``binary`` reports, or '' if it is not a working etcd."""
    with suppress(OSError, subprocess.SubprocessError):
        completed = subprocess.run(
            [binary, "--version"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=ENVIRONMENT,
            timeout=60,
            check=True,
        )
        if version := re.search(
            rb"^etcd Version: (\d+\.\d+\.\d+)", completed.stdout, re.M
        ):
            return version[1].decode()
    return ""


def _unpack(archive: Archive, directory: Path) -> None:
    """Extract the binaries from ``archive`` into ``directory``.

    etcd itself is moved into place last, so the directory is complete if etcd runs.
    """
    create_private_dir(directory)
    with (
        file_errors(directory),
        tempfile.TemporaryDirectory(dir=directory) as staging_dir,
    ):
        with tarfile.open(archive.path, "r|gz") as tar:
            for member in tar:
                if member.name in archive.members and (data := tar.extractfile(member)):
                    with Path(staging_dir, Path(member.name).name).open("wb") as file:
                        shutil.copyfileobj(data, file)
                        sync_file(file)
        for binary in sorted(Path(staging_dir).iterdir(), reverse=True):
            binary.chmod(0o755)
            binary.replace(directory / binary.name)
