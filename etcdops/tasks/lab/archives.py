"""Get etcd archives for the lab, also on machines that cannot reach the official
release.

Debian has packages of etcd. They are packed like the official archive, so that the same
code installs them. apt knows the addresses.
"""

from __future__ import annotations

import contextlib
import functools
import platform
import re
from collections.abc import Callable
from pathlib import Path

from etcdops.atomic_file import sync_file
from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.releases import (
    NEWEST,
    architecture,
    parse_version,
    programs,
    top_folder,
)
from etcdops.remote.hosts.release_archives import ReleaseArchives, open_url
from etcdops.tasks.lab import apt
from etcdops.tasks.lab.cache import CACHE, make_once
from etcdops.tasks.lab.engine import Say
from etcdops.tasks.lab.process import run

RELEASES = CACHE / "releases"
ANSWER_SECONDS = 3.0
MAKE_SECONDS = 900.0

# makes the binaries of a version in a folder, and returns where they are
Build = Callable[[str, Path], Path]


def newest(say: Say) -> tuple[str, Path]:
    """The newest etcd that this machine can get, and its archive.

    A 3.6 or newer that is already here is taken without asking any server.
    """
    here = _cached()
    if here and parse_version(here[-1]) >= (3, 6):
        return here[-1], _archive(here[-1])
    failed = OpsError(
        "this machine can get no etcd at all: not from the official release or apt",
        hint=(
            "download an official archive yourself, and set release.archive in"
            " lab/config.yaml to its path"
        ),
    )
    for version in reversed(_available()):
        try:
            return version, obtain(version, say)
        except OpsError as error:
            say(f"etcd {version}: {error}")
            failed = error
    raise failed


def obtain(version: str, say: Say, build: Build | None = None) -> Path:
    """The archive of ``version`` in ``RELEASES``. If there is none, one process makes
    it, and the others wait.

    ``build`` is for a version that neither the official server nor Debian has.
    ``UsageError`` if this machine has no way to get it, ``OpsError`` if the archive
    cannot be made.
    """

    def make(work: Path) -> Path:
        packed = _make(version, work, say, build)
        with packed.open("rb+") as file:
            sync_file(file)
        # earlier releases had a list there, and whatever it lacks would be refused
        (RELEASES / "SHA256SUMS").unlink(missing_ok=True)
        return packed

    return make_once(_archive(version), MAKE_SECONDS, "an etcd archive", make)


def _cached() -> list[str]:
    """The versions that are here, the oldest first."""
    paths = RELEASES.glob(f"{top_folder('*', own_architecture())}.tar.gz")
    versions = [path.name.split("-")[1].removeprefix("v") for path in paths]
    return sorted(versions, key=parse_version)


def _available() -> list[str]:
    """The versions that this machine has or can download, the oldest first.

    The first call may take 3 s: it asks the official server once in each process, and
    the Debian mirror once a day.
    """
    official = NEWEST.values() if _official_answers() else ()
    return sorted({*_cached(), *official, *_packages()}, key=parse_version)


def _packages() -> dict[str, str]:
    """The versions of Debian's packages by the version of etcd: {"3.5.16":
    "3.5.16-4"}."""
    with contextlib.suppress(OpsError):  # not Debian, or a mirror that does not answer
        versions = apt.versions("etcd-server")
        return {
            match[1]: version
            for version in versions
            if (match := re.match(r"(\d+\.\d+\.\d+)(?!\S*~)", version))
        }
    return {}


@functools.cache
def _official_answers() -> bool:
    """Whether the official server answers, so that nobody has to wait for long."""
    url = ReleaseSection().url.format(version=NEWEST["3.7"], arch=own_architecture())
    with contextlib.suppress(OpsError):
        open_url(url, ANSWER_SECONDS).close()
        return True
    return False


def own_architecture() -> str:
    """etcd's name for this machine's processor, which the hosts have, too."""
    arch = architecture(platform.machine())
    if arch is None:
        raise UsageError(f"etcd is not released for {platform.machine()}")
    return arch


def _archive(version: str) -> Path:
    return RELEASES / f"{top_folder(version, own_architecture())}.tar.gz"


def _make(version: str, folder: Path, say: Say, build: Build | None) -> Path:
    """Make the archive, in ``folder`` or on the same file system."""
    if _official_answers():
        say(f"etcd {version}: downloading the official release")
        official = ReleaseArchives(ReleaseSection(), Path, RELEASES / "downloads")
        return official.obtain(version, own_architecture()).path
    if package := _packages().get(version):
        say(f"etcd {version}: repacking Debian's packages")
        built = _unpack(package, folder)
    elif build:
        say(
            f"etcd {version}: building it from the Go modules, which takes up to a"
            " minute"
        )
        built = build(version, folder)
    else:
        hint = f"it can get: {', '.join(_available()) or 'none'}"
        raise UsageError(f"this machine cannot get etcd {version}", hint=hint)
    return pack(version, own_architecture(), built, folder)


def _unpack(package: str, folder: Path) -> Path:
    names = ("etcd-server", "etcd-client")
    apt.fetch([f"{name}={package}" for name in names], folder)
    for archive in folder.glob("*.deb"):
        run(["dpkg-deb", "--extract", archive, folder / "root"])
    return folder / "root" / "usr" / "bin"


def pack(version: str, arch: str, binaries_in: Path, folder: Path) -> Path:
    """Pack an archive like the official one.

    The same binaries always give the same bytes.
    """
    top = top_folder(version, arch)
    packed = folder / f"{top}.tar.gz"
    packed.touch()  # tar fails if a folder changes while it packs it
    run(
        [
            "tar",
            "--create",
            "--use-compress-program=gzip --no-name",
            f"--file={packed}",
            "--format=ustar",
            "--mtime=@0",
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "--mode=755",
            "--no-recursion",
            f"--transform=s,^[.],{top},",
            f"--directory={binaries_in}",
            ".",
            *(f"./{name}" for name in programs(version)),
        ]
    )
    return packed
