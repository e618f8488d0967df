"""Detect and install the tests' prerequisites, and list the tests that cannot run."""

import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import Refused
from etcdops.output import Reporter
from etcdops.tasks.lab import debian

QUICK_PACKAGES = ["openssh-server"]
HOST_PACKAGES = [
    *debian.REQUIRED_PACKAGES.values(),
    "debian-archive-keyring",
    "nftables",
]
# What a complete tier needs in addition. Large packages, such as Docker and QEMU, are
# installed by the few tests that use them, and listed in pytest's summary.
TIER_PACKAGES = {
    "unit": ["busybox-static", "curl", "jq"],
    "ssh": ["fish", "tcsh", "zsh"],
    "lab": [
        "acl",
        "age",
        "bindfs",
        "curl",
        "e2fsprogs",
        "golang-cfssl",
        "jq",
        "xfsprogs",
    ],
}

SSHD = Path("/usr/sbin/sshd")
# Debian's unit does not start sshd while this file exists.
NO_SSHD_SERVICE = Path("/etc/ssh/sshd_not_to_be_run")


@dataclass(frozen=True)
class Machine:
    """The properties of a machine that determine which tests it can run."""

    is_linux: bool
    is_root: bool
    has_namespaces: bool  # false in most containers, and for non-root on Ubuntu
    has_apt: bool  # Debian or Ubuntu
    has_sshd: bool
    has_loop_disks: bool  # loop devices, and XFS in the kernel

    @classmethod
    def detect(cls) -> Machine:
        return cls(
            is_linux=sys.platform == "linux",
            is_root=os.geteuid() == 0,
            has_namespaces=_has_namespaces(),
            has_apt=_has_apt(),
            has_sshd=SSHD.exists(),
            has_loop_disks=_has_loop_disks(),
        )


@dataclass(frozen=True)
class SkippedTests:
    """The tests with a given pytest mark, and the prerequisite they are missing."""

    mark: str
    tests: str
    need: str


def skipped_tests(machine: Machine) -> list[SkippedTests]:
    """Return the groups of tests that cannot run, each with its first unmet need."""
    has = {
        "Linux": machine.is_linux,
        "root": machine.is_root,
        "permission to create namespaces": machine.has_namespaces,
        "Debian or Ubuntu": machine.has_apt,
        "the openssh-server package": machine.has_sshd,
        "loop devices and XFS": machine.has_loop_disks,
    }
    linux, root, namespaces, apt, sshd, loop = has
    groups = [
        ("hosts", "the tests on real hosts", [linux, apt, root, namespaces]),
        ("root", "a few disk and shell tests", [linux, apt, root, namespaces]),
        ("sshd", "the SSH connection tests", [linux, sshd, namespaces]),
        ("linux", "the host script tests", [linux]),
        ("loop", "the power cut tests", [loop]),
    ]
    return [
        SkippedTests(mark, tests, missing[0])
        for mark, tests, needed in groups
        if (missing := [need for need in needed if not has[need]])
    ]


def install_packages(machine: Machine, packages: Sequence[str], ui: Reporter) -> None:
    """Install the missing ``packages`` in one step, if this user can."""
    if not (machine.is_root and machine.has_apt):
        return
    if machine.has_namespaces:
        packages = [*packages, *HOST_PACKAGES]
    missing = debian.missing_packages(packages)
    if not missing:
        return
    ui.step("Install system packages for the tests")
    if "openssh-server" in missing:
        ui.line("apt may upgrade openssh-client to the version of openssh-server")
    if not machine.has_sshd:
        ui.line(f"{NO_SSHD_SERVICE} keeps sshd from starting as a service")
        _disable_sshd_service()
    debian.install(missing, ui.line)


def _disable_sshd_service() -> None:
    NO_SSHD_SERVICE.parent.mkdir(exist_ok=True)
    NO_SSHD_SERVICE.write_text(
        "The tests of etcdops have installed sshd. Delete this file if you want it as a"
        " service.\n"
    )


def _has_namespaces() -> bool:
    as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
    argv = ["unshare", *as_root, "--mount", "--net", "true"]
    try:
        return subprocess.run(argv, capture_output=True, timeout=60).returncode == 0
    except FileNotFoundError:
        return False


def _has_loop_disks() -> bool:
    if not Path("/dev/loop-control").exists():
        return False
    modules = Path("/lib/modules", os.uname().release, "kernel/fs/xfs")
    return modules.exists() or "\txfs\n" in Path("/proc/filesystems").read_text()


def _has_apt() -> bool:
    try:
        debian.default_release()
    except Refused:
        return False
    return True
