"""Known etcd releases, their capabilities and archives, and version comparison.

Other packages never compare against an etcd version. They call a predicate from this
package, which is written as a range, so that it also covers future releases.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import Reason

# The newest known patch of each minor release. To add a release, follow the recipe in
# CONTRIBUTING.md.
# etcd 3.8 will drop max-snapshots and v2-deprecation. It will also stop writing *.snap
# files, which raft-snapshot.sh and raise_index in restore.sh depend on.
LATEST_PATCHES = {"3.4": "3.4.45", "3.5": "3.5.37", "3.6": "3.6.18", "3.7": "3.7.5"}
SUPPORTED_MINORS = tuple(LATEST_PATCHES)
DEFAULT_MINOR = "3.6"  # for a new config.yaml, and for examples
# How much a restore bumps the revision, because clients remember the revisions they
# have seen. The etcd and Kubernetes manuals recommend this value, which covers a week
# at 1500 writes per second.
BUMP = 1_000_000_000

_VERSION = re.compile(r"[0-9]+(\.[0-9]+)+(-.*)?")
_MACHINES = {"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}


def parse_version(version: str) -> tuple[int, ...]:
    """Parse a version into a tuple of integers, so that 3.5.30 sorts after 3.5.9.

    A member may run a pre-release; 3.8.0-alpha.0 counts as 3.8.0.
    """
    release, _, _ = version.partition("-")
    return tuple(int(part) for part in release.split("."))


def minor(version: str) -> str:
    """Return the minor release of a version, such as ``3.6`` for ``3.6.4``."""
    return version.rpartition(".")[0]


def is_newer_minor(version: str, other: str) -> bool:
    """Return whether ``version`` has a newer minor release than ``other``.

    If so, ``other`` may be unable to read data written by ``version``.
    """
    return parse_version(version)[:2] > parse_version(other)[:2]


def unsupported_release_reason(version: str) -> Reason | None:
    """Report a minor release that is too new for etcdops to restore its backups.

    kubeadm or an operator may have upgraded the cluster to such a release.
    """
    newest = SUPPORTED_MINORS[-1]
    if not _VERSION.fullmatch(version) or not is_newer_minor(version, newest):
        return None
    return Reason(
        f"this version of etcdops cannot restore backups of etcd {version}, because it"
        f" supports only releases up to {newest}",
        "update etcdops",
    )


@dataclass(frozen=True)
class Archive:
    """A verified release archive on the control machine. ``size`` is in bytes."""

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
    """Translate the output of ``uname -m`` to etcd's name for the architecture.

    Return None if etcd does not fully support the architecture.
    """
    return _MACHINES.get(machine)


def binary_names(version: str) -> tuple[str, ...]:
    """Return the names of a release's binaries. etcd 3.4 has no etcdutl."""
    return (
        ("etcd", "etcdctl", "etcdutl") if has_etcdutl(version) else ("etcd", "etcdctl")
    )


def archive_root_dir(version: str, arch: str) -> str:
    """Return the name of the top-level directory in the official release archive.

    The archive has the same name, followed by ``.tar.gz``.
    """
    return f"etcd-v{version}-linux-{arch}"


def is_recommended(version: str) -> bool:
    """Return whether a release is at least as new as the default for a new cluster."""
    return parse_version(version) >= parse_version(DEFAULT_MINOR)


def has_etcdutl(version: str) -> bool:
    return parse_version(version) >= (3, 5)


def supports_arm64(version: str) -> bool:
    """Return whether etcd starts on arm64 without ETCD_UNSUPPORTED_ARCH."""
    return parse_version(version) >= (3, 5)


def logs_json_by_default(version: str) -> bool:
    """Return whether etcd logs JSON even without the setting ``logger: zap``."""
    return parse_version(version) >= (3, 5)


def logs_slow_requests(version: str) -> bool:
    return parse_version(version) >= (3, 5)


def hashes_passwords_before_wal(version: str) -> bool:
    """Return whether the WAL contains password hashes instead of passwords.

    Otherwise, etcd picks a new salt whenever it applies such an entry.
    """
    return parse_version(version) >= (3, 5)


def saves_index_of_rejected_requests(version: str) -> bool:
    """Return whether the consistent index also counts entries that change nothing."""
    return parse_version(version) >= (3, 5)


def checks_wal_for_v2_keys(version: str) -> bool:
    """Return whether `etcdutl check v2store` reads the WAL, not just a snapshot."""
    return parse_version(version) >= (3, 5, 32)


def rejects_api_v2(version: str) -> bool:
    return parse_version(version) >= (3, 6)


def stops_members_marked_removed(version: str) -> bool:
    """Return whether etcd stops an active member that its data lists as removed."""
    return parse_version(version) >= (3, 6)


def serves_http_and_https(version: str) -> bool:
    """Return whether a release reliably serves both http and https on one port.

    Older releases have a race: after some starts, such a port does not respond to gRPC
    over http.
    """
    number = parse_version(version)
    return number >= (3, 5, 8) or (3, 4, 25) <= number < (3, 5)


def needs_all_voters_to_add_member(version: str) -> bool:
    """Return whether this release refuses to add a member while any voter is down.

    Newer releases need only a quorum.
    """
    number = parse_version(version)
    return number < (3, 5, 30) or (3, 6) <= number < (3, 6, 11)


def saves_index_too_early(version: str) -> bool:
    """Return whether a snapshot's consistent index may be ahead of its data."""
    return version in ("3.5.0", "3.5.1", "3.5.2")


def has_old_auth_entries(version: str) -> bool:
    """Return whether later minor releases cannot read its authenticated WAL entries."""
    return parse_version(version) < (3, 5)


def hashes_deleted_keys(version: str) -> bool:
    """Return whether this release's HashKV also covers keys that were deleted."""
    number = parse_version(version)
    return number < (3, 4, 33) or (3, 5) <= number < (3, 5, 14)


def can_bump_revision(version: str) -> bool:
    """Return whether this release's `snapshot restore` supports --bump-revision."""
    number = parse_version(version)
    return number >= (3, 5, 10) or (3, 4, 27) <= number < (3, 5)


def unused_revision(known_revision: int, now: float) -> int:
    """Return the revision at which restored data should continue.

    Watchers must never see the same revision twice, so the result is the current time
    in microseconds. No cluster writes that fast, which makes it higher than any
    revision after an earlier restore, even if no record of those is left.

    ``known_revision`` is the highest revision known from any source. It can exceed the
    time only if a clock is or was wrong, and is then used as the base instead.
    """
    time = int(now * 1_000_000)
    return time if time > known_revision else known_revision + BUMP


def restore_tool(version: str) -> str:
    """Return the binary that provides `snapshot restore` in this release."""
    return "etcdutl" if has_etcdutl(version) else "etcdctl"
