"""Define the kinds of lab hosts, which imitate different real-world setups.

Real hosts are rarely as clean as a fresh Debian installation, so only the "plain" kind
is. Each other kind is a set of files that is added to a host when it is created.
"""

import re
from collections.abc import Mapping
from pathlib import Path

KINDS = ("plain", "hardened", "lived-in")  # assigned to new hosts round-robin
ENTERPRISE = "enterprise"  # only for tests, because it needs a separate image
_MOUNTS = """\
[Unit]
Description=Mounts of this lab host
DefaultDependencies=no
Before=sysinit.target
After=local-fs.target
[Service]
Type=oneshot
RemainAfterExit=yes
"""


def files(kind: str, base: Path, second_address: str) -> Mapping[str, str | Path]:
    """Return the files for a kind of host, keyed by path relative to its root.

    A value is either the file's text, or a ``Path`` for the target of a symbolic link.
    ``base`` is the host's base image.
    """
    if kind == "hardened":
        return _hardened(base)
    if kind == ENTERPRISE:
        return _enterprise()
    return _lived_in(base, second_address) if kind == "lived-in" else {}


def _hardened(base: Path) -> dict[str, str | Path]:
    """Return the files for a host with the settings that security scanners demand."""
    return {
        "etc/ssh/sshd_config.d/hardened.conf": (
            "MaxSessions 2\n"
            "MaxStartups 4:50:10\n"
            "MaxAuthTries 3\n"
            "LoginGraceTime 30\n"
            "PermitRootLogin prohibit-password\n"
            "X11Forwarding no\n"
            "AllowAgentForwarding no\n"
            "ClientAliveInterval 300\n"
            "ClientAliveCountMax 2\n"
            "Banner /etc/issue.net\n"
            "LogLevel VERBOSE\n"
        ),
        "etc/issue.net": "Authorized users only. All activity is recorded.\n",
        "etc/login.defs": re.sub(
            r"(?m)^UMASK.*$", "UMASK 077", (base / "etc/login.defs").read_text()
        ),
        "etc/pam.d/common-session": (
            (base / "etc/pam.d/common-session").read_text()
            + "session optional pam_umask.so umask=077\n"
        ),
        "etc/profile.d/umask.sh": "umask 077\n",
        "etc/sudoers.d/hardened": (
            "Defaults use_pty\n"
            'Defaults logfile="/var/log/sudo.log"\n'
            "Defaults umask=0077\n"
        ),
        **_at_boot(
            "mount -o remount,nosuid,nodev,noexec /tmp",
            "mount -o remount,nosuid,nodev,noexec /dev/shm",
            "mount -o remount,hidepid=2 /proc",
            "mount --bind /var/tmp /var/tmp",
            "mount -o remount,bind,nosuid,nodev,noexec /var/tmp",
            "mount --bind /srv /srv",
            "mount -o remount,bind,ro /srv",
        ),
    }


def _lived_in(base: Path, second_address: str) -> dict[str, str | Path]:
    """Return the files for a long-used host with leftovers of Debian's etcd package."""
    greeting = "echo Welcome to this host\n"
    title = "printf '\\033]0;%s\\007' \"$(hostname)\"\necho 'stdin: is not a tty' >&2\n"
    passwd = (base / "etc/passwd").read_text()
    return {
        "root/.bashrc": greeting + title,
        "home/opspw/.bashrc": greeting + title,
        "home/ops/.cshrc": f"{greeting}set prompt='%n@%m %~ %# '\n",
        "etc/passwd": re.sub(r"(?m)^(ops:.*:)/bin/bash$", r"\1/bin/tcsh", passwd),
        "etc/default/locale": "LANG=de_DE.UTF-8\n",
        "etc/environment": "LC_ALL=de_DE.UTF-8\n",
        "etc/systemd/network/10-lab.network.d/second.conf": (
            f"[Network]\nAddress={second_address}/24\n"
        ),
        "etc/default/etcd": (
            "## etcd(1) daemon options\n"
            'ETCD_NAME="old"\n'
            'ETCD_DATA_DIR="/var/lib/etcd/default"\n'
        ),
        **_at_boot(
            "mkdir -p -m 0700 /srv/disk/lost+found /srv/disk/default/member"
            " /var/lib/etcd",
            "mount --bind /srv/disk /var/lib/etcd",
        ),
    }


def _enterprise() -> dict[str, str | Path]:
    """Return the files for a RHEL-like host, whose image has firewalld but no tar."""
    return {
        "bin/sh": Path("bash"),
        "etc/sudoers.d/path": "Defaults secure_path=/sbin:/bin:/usr/sbin:/usr/bin\n",
        **_at_boot("mount -o remount,nosuid,nodev,noexec /tmp"),
    }


def _at_boot(*commands: str) -> dict[str, str | Path]:
    units = "etc/systemd/system"
    starts = "".join(f"ExecStart=/bin/{command}\n" for command in commands)
    return {
        f"{units}/lab-mounts.service": _MOUNTS + starts,
        f"{units}/sysinit.target.wants/lab-mounts.service": Path(
            "../lab-mounts.service"
        ),
    }
