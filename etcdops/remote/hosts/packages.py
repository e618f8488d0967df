"""The command that installs missing programs on a host. etcdops only names it."""

from __future__ import annotations

from collections.abc import Iterable

# of the programs that are not in coreutils, as Debian names them
PACKAGES = {
    "find": "findutils",
    "flock": "util-linux",
    "getent": "libc-bin",
    "grep": "grep",
    "gzip": "gzip",
    "sed": "sed",
    "tar": "tar",
    "useradd": "passwd",
}
OF_FEDORA = PACKAGES | {"getent": "glibc-common", "useradd": "shadow-utils"}
OF_SUSE_AND_ARCH = PACKAGES | {"getent": "glibc", "useradd": "shadow"}
MANAGERS = {
    "apt-get": ("apt-get -y install", PACKAGES),
    "dnf": ("dnf -y install", OF_FEDORA),
    "yum": ("yum -y install", OF_FEDORA),
    "zypper": ("zypper -n install", OF_SUSE_AND_ARCH),
    "pacman": ("pacman --noconfirm -S", OF_SUSE_AND_ARCH),
}


def way_to_install(programs: Iterable[str], manager: str) -> str:
    """``manager``: the package manager of the host, '' if it is unknown."""
    install, package_of = MANAGERS.get(manager, ("", PACKAGES))
    packages = dict.fromkeys(package_of.get(name, "coreutils") for name in programs)
    if not install:
        return f"install {', '.join(packages)}"
    command = " ".join([install, *packages])
    return (
        f"on that host: `{command}`; for all in config.yaml: `inv ssh all '{command}'`"
    )
