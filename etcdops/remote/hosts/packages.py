"""Suggest the command that installs missing packages on a host.

etcdops never runs the command itself.
"""

from collections.abc import Iterable

# The Debian package for each required command that is not in coreutils.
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
FEDORA_PACKAGES = PACKAGES | {"getent": "glibc-common", "useradd": "shadow-utils"}
SUSE_AND_ARCH_PACKAGES = PACKAGES | {"getent": "glibc", "useradd": "shadow"}
MANAGERS = {
    "apt-get": ("apt-get -y install", PACKAGES),
    "dnf": ("dnf -y install", FEDORA_PACKAGES),
    "yum": ("yum -y install", FEDORA_PACKAGES),
    "zypper": ("zypper -n install", SUSE_AND_ARCH_PACKAGES),
    "pacman": ("pacman --noconfirm -S", SUSE_AND_ARCH_PACKAGES),
}


def install_hint(programs: Iterable[str], manager: str) -> str:
    """Return a hint on how to install ``programs``.

    ``manager`` is the host's package manager, or '' if it is unknown.
    """
    install, package_names = MANAGERS.get(manager, ("", PACKAGES))
    packages = dict.fromkeys(package_names.get(name, "coreutils") for name in programs)
    if not install:
        return f"install {', '.join(packages)}"
    command = " ".join([install, *packages])
    return (
        f"on that host: `{command}`; on all hosts in config.yaml:"
        f" `inv ssh all '{command}'`"
    )
