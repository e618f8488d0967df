"""The Debian or Ubuntu on which the lab runs: the packages that the lab needs on it,
and which Debian its hosts get from where."""

from __future__ import annotations

import os
import platform
import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from etcdops.errors import OpsError, Refused
from etcdops.tasks.lab.process import ENVIRONMENT, run

# The programs that the lab needs, and their packages
REQUIRED_PACKAGES = {
    "mmdebstrap": "mmdebstrap",
    "systemd-nspawn": "systemd-container",
    "ip": "iproute2",
    "ssh": "openssh-client",
}
# The releases that hosts can have, with systemd 247, 252, 257 and 262
RELEASES = ("bullseye", "bookworm", "trixie", "forky")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
# Ubuntu has no Debian release and no mirror of Debian, so its hosts get these.
FALLBACK_RELEASE = "bookworm"
PUBLIC_MIRROR = "http://deb.debian.org/debian/"
# Settings without which apt may not reach a mirror, such as a proxy. The image needs
# them as well.
_ACQUIRE = ("http", "https", "Retries", "Check-Valid-Until", "Check-Date")


def require_root_on_debian() -> None:
    """``Refused`` if this machine is neither Debian nor Ubuntu, and without root, which
    containers, bridges and mounts need."""
    default_release()  # first: elsewhere root would not help
    if os.geteuid() != 0:
        raise Refused(
            "the lab needs root",
            hint="run the same command as root, with sudo",
            kind="needs-root",
        )


def default_release() -> str:
    """The Debian release that a host gets if nobody names another one: that of this
    machine, such as ``trixie``, and on Ubuntu ``FALLBACK_RELEASE``.

    ``Refused`` on other systems.
    """
    if _is_ubuntu():
        return FALLBACK_RELEASE
    system = _os_release()
    if system.get("ID") == "debian" and system.get("VERSION_CODENAME"):
        return system["VERSION_CODENAME"]
    name = system.get("PRETTY_NAME", platform.system())
    raise Refused(
        "systemd-nspawn needs Ubuntu or a Debian release on this machine, and this"
        f" is {name}",
        hint="use Podman or Docker: `inv lab.up --engine=podman`",
        kind="unsupported-system",
    )


def _is_ubuntu() -> bool:
    """Whether this is Ubuntu, or a system with its packages, such as Linux Mint."""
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
    """Install the packages of those ``programs`` that are missing, and Debian's keys,
    which Ubuntu does not have from the start."""
    path = ENVIRONMENT["PATH"]
    missing = [
        package
        for program, package in programs.items()
        if not shutil.which(program, path=path)
    ]
    if not Path(KEYRING).exists():
        missing.append("debian-archive-keyring")
    if missing:
        install(missing, report)


def install(packages: Iterable[str], report: Callable[[str], None]) -> None:
    """Install these packages, without the ones that they recommend."""
    report(f"installing {', '.join(packages)}")
    install = ["apt-get", "install", "--yes", "--no-install-recommends", *packages]
    try:
        run(install, seconds=300)
    except OpsError:  # usually because the package lists are missing or too old
        run(["apt-get", "update"], seconds=300)
        run(install, seconds=300)


def sources(suites: Iterable[str]) -> str:
    """A list for apt with these suites of Debian: from the mirror that this machine
    uses, and on Ubuntu from Debian's own."""
    address, keys = (PUBLIC_MIRROR, [KEYRING]) if _is_ubuntu() else _local_source()
    # Without this option, apt takes the keys that the machine trusts for all sources.
    signed_by = f"signed-by={','.join(keys)} " if keys else ""
    options = f"[{signed_by}target=Packages]"
    return "".join(f"deb {options} {address} {suite} main\n" for suite in suites)


def _local_source() -> tuple[str, list[str]]:
    """The address of this machine's mirror of Debian, and the files with its keys if
    the machine names any."""
    mirror = _mirror()
    if not mirror:
        # apt learns from the lists what a mirror has
        run(["apt-get", "update"], seconds=300)
        mirror = _mirror()
    if not mirror:
        raise OpsError(
            f"no apt source of this machine offers Debian {default_release()}",
            hint="apt-get indextargets lists what the sources offer",
        )
    address, _, entry = mirror.partition("|")
    # A mirror may sign with a key of its own.
    file, _, _ = entry.rpartition(":")
    named = re.findall(r"(?i)signed-by\s*[:=]\s*(/[^\s\]]+)", Path(file).read_text())
    return address, list(dict.fromkeys([KEYRING, *named])) if named else []


def _mirror() -> str:
    """``ADDRESS|FILE:NUMBER``: from where this machine gets its Debian, and the entry
    of sources.list(5) that says so; '' if apt does not know."""
    form = "$(ORIGIN)|$(CODENAME)|$(REPO_URI)|$(SOURCESENTRY)"
    targets = run(["apt-get", "indextargets", "--format", form]).splitlines()
    ours = f"Debian|{default_release()}|"
    for line in targets:
        if line.startswith(ours):
            return line.removeprefix(ours)
    return ""


def acquire_settings() -> str:
    """The settings with which this machine's apt downloads, as an apt.conf."""
    names = [f"Acquire::{name}" for name in _ACQUIRE]
    return run(["apt-config", "dump", "--no-empty", "--format", '%F "%v";%n', *names])
