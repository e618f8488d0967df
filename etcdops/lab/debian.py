"""The Debian on which the lab runs: its release, its package sources, and the packages
that the lab needs."""

from __future__ import annotations

import os
import platform
import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from etcdops.errors import OpsError, Refused
from etcdops.lab.process import ENVIRONMENT, run

# The programs that the lab needs, and their packages
NEEDED = {
    "mmdebstrap": "mmdebstrap",
    "systemd-nspawn": "systemd-container",
    "ip": "iproute2",
    "ssh": "openssh-client",
}
# The releases that hosts can have, with systemd 247, 252, 257 and 262
RELEASES = ("bullseye", "bookworm", "trixie", "forky")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
# Settings without which apt may not reach a mirror, such as a proxy. The image needs
# them as well.
_ACQUIRE = ("http", "https", "Retries", "Check-Valid-Until", "Check-Date")


def require_root_on_debian() -> None:
    """``Refused`` if this machine is not a Debian, and without root, which containers,
    bridges and mounts need."""
    default_release()  # first: elsewhere root would not help
    if os.geteuid() != 0:
        raise Refused(
            "the lab needs root", hint="run the same command as root (sudo ./inv ...)"
        )


def default_release() -> str:
    """The Debian release that a host gets if nobody names another one: that of this
    machine, such as ``bookworm``.

    ``Refused`` if it is not a Debian.
    """
    try:
        info = platform.freedesktop_os_release()
    except OSError:
        info = {}
    codename = info.get("VERSION_CODENAME", "")
    if info.get("ID") != "debian" or not codename:
        name = info.get("PRETTY_NAME", platform.system())
        raise Refused(
            "the container lab needs a Debian release on this machine, and this is"
            f" {name}",
            hint="use the virtual machines of the Vagrantfile instead",
        )
    return codename


def install_missing(
    say: Callable[[str], None], programs: Mapping[str, str] = NEEDED
) -> None:
    """Install the packages of those ``programs`` that are missing."""
    path = ENVIRONMENT["PATH"]
    missing = [
        package
        for program, package in programs.items()
        if not shutil.which(program, path=path)
    ]
    if missing:
        install(missing, say)


def install(packages: Iterable[str], say: Callable[[str], None]) -> None:
    """Install these packages, without the ones that they recommend."""
    say(f"installing {', '.join(packages)}")
    install = ["apt-get", "install", "--yes", "--no-install-recommends", *packages]
    try:
        run(install, seconds=300)
    except OpsError:  # usually because the package lists are missing or too old
        run(["apt-get", "update"], seconds=300)
        run(install, seconds=300)


def sources(suites: Iterable[str]) -> str:
    """A list for apt with these suites of Debian, from the mirror that this machine
    uses."""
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
    # A mirror may sign with a key of its own. Without this option, apt takes the keys
    # that the machine trusts for all sources.
    file, _, _ = entry.rpartition(":")
    named = re.findall(r"(?i)signed-by\s*[:=]\s*(/[^\s\]]+)", Path(file).read_text())
    keys = ""
    if named:
        keys = f"signed-by={','.join(dict.fromkeys([KEYRING, *named]))} "
    options = f"[{keys}target=Packages]"
    return "".join(f"deb {options} {address} {suite} main\n" for suite in suites)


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
