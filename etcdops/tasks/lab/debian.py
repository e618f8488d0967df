"""Prepare a Debian or Ubuntu control machine for the lab.

This module installs the packages that the lab needs, and chooses the Debian release and
the mirror for the hosts.
"""

import os
import platform
import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from etcdops import local_files
from etcdops.errors import OpsError, Refused
from etcdops.tasks.lab.process import ENVIRONMENT, run
from etcdops.tolerated import report_tolerated

# The commands that the lab needs, and the packages that provide them.
REQUIRED_PACKAGES = {
    "mmdebstrap": "mmdebstrap",
    "systemd-nspawn": "systemd-container",
    "ip": "iproute2",
    "ssh": "openssh-client",
}
# The supported host releases, which have systemd 247, 252, 257 and 262, respectively.
RELEASES = ("bullseye", "bookworm", "trixie", "forky")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
# On Ubuntu, there is no local Debian release or mirror to copy, so use these instead.
FALLBACK_RELEASE = "bookworm"
PUBLIC_MIRROR = "http://deb.debian.org/debian/"
# The apt settings that may be needed to reach a mirror, such as a proxy. They are
# passed on to the image build.
_ACQUIRE = ("http", "https", "Retries", "Check-Valid-Until", "Check-Date")


def require_root_on_debian() -> None:
    """Raise ``Refused`` unless this process runs as root on Debian or Ubuntu.

    Containers, bridges and mounts all need root.
    """
    default_release()  # check this first: on other systems, root would not help
    if os.geteuid() != 0:
        raise Refused(
            "the lab needs root",
            hint="run the same command as root, with sudo",
            kind="needs-root",
        )


def default_release() -> str:
    """Return the default Debian release for new hosts, such as ``trixie``.

    This is the machine's own release on Debian, and ``FALLBACK_RELEASE`` on Ubuntu.
    Raise ``Refused`` on other systems.
    """
    if _is_ubuntu():
        return FALLBACK_RELEASE
    system = _os_release()
    if system.get("ID") == "debian" and system.get("VERSION_CODENAME"):
        return system["VERSION_CODENAME"]
    name = system.get("PRETTY_NAME", platform.system())
    raise Refused(
        "systemd-nspawn needs Ubuntu or a Debian release on this machine, but it runs"
        f" {name}",
        hint="use Podman or Docker: `inv lab.up --engine=podman`",
        kind="unsupported-system",
    )


def _is_ubuntu() -> bool:
    """Return whether this machine runs Ubuntu or a derivative such as Linux Mint."""
    system = _os_release()
    return "ubuntu" in [system.get("ID"), *system.get("ID_LIKE", "").split()]


def _os_release() -> dict[str, str]:
    try:
        return platform.freedesktop_os_release()
    except OSError:  # macOS
        return {}


def install_missing(
    report: Callable[[str], None], programs: Mapping[str, str] = REQUIRED_PACKAGES
) -> None:
    """Install the packages for any ``programs`` that are missing.

    Also install Debian's archive keyring, which Ubuntu does not have by default.
    """
    path = ENVIRONMENT["PATH"]
    missing = [
        package
        for program, package in programs.items()
        if not shutil.which(program, path=path)
    ]
    if not local_files.exists(Path(KEYRING)):
        missing.append("debian-archive-keyring")
    install(missing, report)


def missing_packages(packages: Iterable[str]) -> list[str]:
    """Return those of ``packages`` that are not installed."""
    form = "--showformat=${Package} ${db:Status-Status}\\n"
    states = run(["dpkg-query", "--show", form]).splitlines()
    return sorted({name for name in packages if f"{name} installed" not in states})


def install(packages: Iterable[str], report: Callable[[str], None]) -> None:
    """Install the missing ``packages`` without their recommended packages."""
    missing = missing_packages(packages)  # apt would upgrade the others
    if not missing:
        return
    report(f"installing {', '.join(missing)}")
    install = ["apt-get", "install", "--yes", "--no-install-recommends", *missing]
    try:
        run(install, seconds=300)
    except OpsError as error:  # usually, the package lists are missing or too old
        report_tolerated(error)
        run(["apt-get", "update"], seconds=300)
        run(install, seconds=300)


def sources(suites: Iterable[str]) -> str:
    """Return an apt sources list for the given Debian suites.

    Use this machine's mirror on Debian, and the public mirror on Ubuntu.
    """
    address, keys = (PUBLIC_MIRROR, [KEYRING]) if _is_ubuntu() else _local_source()
    # Without signed-by, apt uses the machine's globally trusted keys.
    signed_by = f"signed-by={','.join(keys)} " if keys else ""
    options = f"[{signed_by}target=Packages]"
    return "".join(f"deb {options} {address} {suite} main\n" for suite in suites)


def _local_source() -> tuple[str, list[str]]:
    """Return the URL of this machine's Debian mirror, and the keyrings to use for it.

    The list is empty if the sources file does not specify any keyring.
    """
    mirror = _mirror()
    if not mirror:
        # apt only knows what a mirror offers once it has the package lists.
        run(["apt-get", "update"], seconds=300)
        mirror = _mirror()
    if not mirror:
        raise OpsError(
            f"no apt source on this machine offers Debian {default_release()}",
            hint="apt-get indextargets lists what the sources offer",
        )
    address, _, entry = mirror.partition("|")
    # A mirror may be signed with its own key.
    file, _, _ = entry.rpartition(":")
    named = re.findall(r"(?i)signed-by\s*[:=]\s*(/[^\s\]]+)", Path(file).read_text())
    return address, list(dict.fromkeys([KEYRING, *named])) if named else []


def _mirror() -> str:
    """Return this machine's Debian mirror as ``URL|FILE:NUMBER``, or '' if unknown.

    ``FILE:NUMBER`` identifies the sources.list(5) entry that configures the mirror.
    """
    form = "$(ORIGIN)|$(CODENAME)|$(REPO_URI)|$(SOURCESENTRY)"
    targets = run(["apt-get", "indextargets", "--format", form]).splitlines()
    ours = f"Debian|{default_release()}|"
    for line in targets:
        if line.startswith(ours):
            return line.removeprefix(ours)
    return ""


def acquire_settings() -> str:
    """Return this machine's apt download settings in apt.conf format."""
    names = [f"Acquire::{name}" for name in _ACQUIRE]
    return run(["apt-config", "dump", "--no-empty", "--format", '%F "%v";%n', *names])
