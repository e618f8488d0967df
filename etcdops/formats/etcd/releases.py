"""The releases of etcd that we know, how versions compare, and what an archive
holds."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import Reason

# The releases that we know; for a new one, record its flags, too (flags.py).
# 3.8 will have neither max-snapshots nor v2-deprecation, and will write no *.snap,
# on which raft-snapshot.sh and the raise_index of restore.sh depend.
LATEST_PATCHES = {"3.4": "3.4.45", "3.5": "3.5.37", "3.6": "3.6.18", "3.7": "3.7.5"}
SUPPORTED_MINORS = tuple(LATEST_PATCHES)
# How far a restore raises the revision, because clients remember those that they have
# seen. The manuals of etcd and Kubernetes advise this number: a week of 1500 writes a
# second.
BUMP = 1_000_000_000

_VERSION = re.compile(r"[0-9]+(\.[0-9]+)+(-.*)?")
_MACHINES = {"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}


def parse_version(version: str) -> tuple[int, ...]:
    """A version as numbers that compare: 3.5.30 is newer than 3.5.9.

    A member may run a pre-release; 3.8.0-alpha.0 counts as 3.8.0.
    """
    release, _, _ = version.partition("-")
    return tuple(int(part) for part in release.split("."))


def minor(version: str) -> str:
    """The minor release that a version belongs to, such as ``3.6``."""
    return version.rpartition(".")[0]


def is_newer_minor(version: str, other: str) -> bool:
    """Whether ``other`` may be unable to read the data of ``version``."""
    return parse_version(version)[:2] > parse_version(other)[:2]


def unsupported_release_reason(version: str) -> Reason | None:
    """Why the backups of this release cannot be restored, if it is newer than all that
    we know. kubeadm or a person may have upgraded to it."""
    newest = SUPPORTED_MINORS[-1]
    if not _VERSION.fullmatch(version) or not is_newer_minor(version, newest):
        return None
    return Reason(
        f"this etcdops cannot restore backups of etcd {version}, because it only knows"
        f" the releases up to {newest}",
        "update etcdops",
    )


@dataclass(frozen=True)
class Archive:
    """A checked archive on the control machine; ``size`` is in bytes."""

    version: str
    arch: str
    path: Path
    sha256: str
    size: int

    @property
    def members(self) -> tuple[str, ...]:
        top = archive_root_dir(self.version, self.arch)
        return tuple(f"{top}/{name}" for name in binary_names(self.version))


def architecture(machine: str) -> str | None:
    """etcd's name for the architecture that ``uname -m`` prints; None if etcd does not
    fully support it."""
    return _MACHINES.get(machine)


def binary_names(version: str) -> tuple[str, ...]:
    """The binaries of a release; 3.4 has no etcdutl."""
    return (
        ("etcd", "etcdctl")
        if version.startswith("3.4.")
        else ("etcd", "etcdctl", "etcdutl")
    )


def archive_root_dir(version: str, arch: str) -> str:
    """The only folder in the official archive.

    The name of the archive is the same, with ``.tar.gz``.
    """
    return f"etcd-v{version}-linux-{arch}"


def needs_all_voters_to_add_member(version: str) -> bool:
    """Whether etcd refuses a new member while any voter is down.

    Newer releases only need a quorum.
    """
    number = parse_version(version)
    return number < (3, 5, 30) or (3, 6) <= number < (3, 6, 11)


def saves_index_too_early(version: str) -> bool:
    """Whether a snapshot may name an entry whose write it does not have yet."""
    return version in ("3.5.0", "3.5.1", "3.5.2")


def can_bump_revision(version: str) -> bool:
    """Whether its `snapshot restore` has --bump-revision."""
    number = parse_version(version)
    return number >= (3, 5, 10) or (3, 4, 27) <= number < (3, 5)


def restore_tool(version: str) -> str:
    """The program that has `snapshot restore`."""
    return "etcdctl" if parse_version(version) < (3, 5) else "etcdutl"
