"""The base image: the smallest Debian on which etcd can run. It is built once, and all
hosts share it.

It is a folder with the digest of its recipe in its name, and the lower layer of each
host's file system. So it is never changed: another recipe makes another folder. While
the lab is down, all of these folders can be deleted.
"""

from __future__ import annotations

import hashlib
import os
import platform
from collections.abc import Callable
from pathlib import Path

from etcdops.tasks.lab import debian
from etcdops.tasks.lab.cache import CACHE, create_once
from etcdops.tasks.lab.host_kind import ENTERPRISE
from etcdops.tasks.lab.process import run

IMAGES = CACHE / "images"
BUILD_TIMEOUT = 600
ACCOUNTS = {
    "root": "root",
    "ops": "home/ops",
    "opspw": "home/opspw",
    "nosudo": "home/nosudo",
}
SUDO_PASSWORD = "lab-sudo"  # noqa: S105 - what sudo asks `opspw` for, on throw-away hosts only

PACKAGES = (
    "systemd,systemd-sysv,dbus,openssh-server,iproute2,passwd,sudo,procps,"
    "ca-certificates,locales,tcsh"
)

# This release gets the coreutils and the sudo that Ubuntu has since 25.10. Both are
# written in Rust. In older releases of Debian, they lack too much.
RUST_RELEASE = "forky"
# systemd no longer brings libseccomp2, without which it leaves out parts of sandboxes.
_RUST_PACKAGES = ",rust-coreutils,sudo-rs,libseccomp2"

# A hook writes this. With --dpkgopt, mmdebstrap would filter each package in Python,
# which takes 9 s longer.
_EXCLUDE = """\
path-exclude=/usr/share/doc/*
path-exclude=/usr/share/locale/*
path-include=/usr/share/locale/locale.alias
path-exclude=/usr/share/man/*
force-unsafe-io
"""

# mmdebstrap mounts /sys and more in the image. A namespace of its own hides that from
# this run, which may delete the folder. And if this run is killed, mmdebstrap and dpkg
# end as well.
_ISOLATION_PREFIX = (
    "setpriv",
    "--pdeathsig",
    "KILL",
    "unshare",
    "--mount",
    "--pid",
    "--fork",
    "--kill-child",
)

# Without this hook, the package usrmerge would be installed, which needs all of perl.
_MERGED_USR = Path("/usr/share/mmdebstrap/hooks/maybe-merged-usr")

_CUSTOMIZE = f"""\
set -eu
cd "$1"

# A host has its own identity, written when it is made.
rm -f etc/ssh/ssh_host_* etc/machine-id etc/hostname
: > etc/resolv.conf

useradd() {{ chroot . useradd --create-home --shell /bin/bash "$1"; }}
for account in ops opspw nosudo; do useradd "$account"; done
echo 'opspw:{SUDO_PASSWORD}' | chroot . chpasswd
printf '%s\\n' 'ops ALL=(ALL) NOPASSWD: ALL' 'opspw ALL=(ALL) ALL' > etc/sudoers.d/lab
chmod 0440 etc/sudoers.d/lab
for home in {" ".join(ACCOUNTS.values())}; do
    mkdir -p -m 0700 "$home/.ssh"
    : > "$home/.ssh/authorized_keys"
    chown -R --reference="$home" "$home/.ssh"
done

# For hosts in another language (host_kind.py)
chroot . localedef -i de_DE -f UTF-8 de_DE.UTF-8
rm -rf usr/share/i18n

# One host key: making an RSA key takes longer than the boot.
echo 'HostKey /etc/ssh/ssh_host_ed25519_key' > etc/ssh/sshd_config.d/lab.conf
# Up to Debian 12, sshd would load itself again for each connection: a seventh of the
# time of a short run.
echo 'SSHD_OPTS=-r' > etc/default/ssh
# Without this sshd answers before logins are allowed (pam_nologin).
mkdir -p etc/systemd/system/ssh.service.d
printf '%s\\n' '[Unit]' 'After=systemd-user-sessions.service' \\
    > etc/systemd/system/ssh.service.d/lab.conf

chroot . systemctl enable systemd-networkd.service
chroot . systemctl mask getty.target console-getty.service systemd-pstore.service \\
    fstrim.timer dpkg-db-backup.timer e2scrub_all.timer \\
    apt-daily.timer apt-daily-upgrade.timer
# Each reload of the units would run a dozen programs that look for disks, terminals and
# old init scripts.
mkdir -p etc/systemd/system-generators
for program in lib/systemd/system-generators/*; do
    ln -s /dev/null "etc/systemd/system-generators/${{program##*/}}"
done
# Each login would run five programs for a greeting that nobody reads.
rm -rf etc/update-motd.d
rm -rf var/cache/apt/* var/lib/apt/lists/*
"""

_RUST_CUSTOMIZE = """\
for program in usr/lib/cargo/bin/coreutils/*; do
    # Ubuntu 26.04 LTS has these from GNU.
    case ${program##*/} in cp | df | mv | rm | true) continue ;; esac
    [ ! -e "usr/bin/${program##*/}" ] || ln -sfn coreutils "usr/bin/${program##*/}"
done
ln -sfn /usr/lib/cargo/bin/sudo usr/bin/sudo
"""

# Without netbase, firewalld ends at once. ufw is off until somebody enables it.
_ENTERPRISE_PACKAGES = ",firewalld,netbase,ufw"
# A minimal RHEL has no tar. This stand-in for its package manager installs only that.
_ENTERPRISE_CUSTOMIZE = """\
mv bin/tar usr/lib/tar
cat > usr/bin/dnf <<'END'
#!/bin/sh
[ "$*" = '-y install tar' ] && exec cp /usr/lib/tar /usr/bin/tar
echo 'in the lab, dnf only knows: dnf -y install tar' >&2
exit 1
END
chmod 755 usr/bin/dnf
"""


def ensure(report: Callable[[str], None], codename: str, kind: str = "plain") -> Path:
    """The folder of the base image of this Debian release, for this kind of host.

    If there is none, it is built.
    """
    packages = PACKAGES
    customize = _CUSTOMIZE
    if codename == RUST_RELEASE:
        packages += _RUST_PACKAGES
        customize += _RUST_CUSTOMIZE
    if kind == ENTERPRISE:
        packages += _ENTERPRISE_PACKAGES
        customize += _ENTERPRISE_CUSTOMIZE
    recipe = "\n".join([codename, platform.machine(), packages, _EXCLUDE, customize])
    digest = hashlib.sha256(recipe.encode()).hexdigest()
    base = IMAGES / f"{codename}-{digest[:12]}"

    def build(work: Path) -> Path:
        report(f"building the base image ({codename}; once)")
        root = bootstrap(codename, packages, customize, work)
        # dpkg does not sync here, and after a crash the folder must not lack files
        os.sync()
        return root

    return create_once(base, BUILD_TIMEOUT, "the base image", build)


def bootstrap(codename: str, packages: str, customize: str, work: Path) -> Path:
    """Install a Debian with these packages (separated by commas) in ``work``, and
    return its root folder.

    ``customize`` is a shell script that runs at the end, with that folder as its
    argument.
    """
    files = {
        "lab.list": debian.sources([codename]),
        "apt.conf": debian.acquire_settings(),
        "dpkg.cfg": _EXCLUDE,
        "customize.sh": customize,
    }
    for name, text in files.items():
        (work / name).write_text(text)
    merge = [f"--hook-directory={_MERGED_USR}"] if _MERGED_USR.is_dir() else []
    argv: list[str | Path] = [
        *_ISOLATION_PREFIX,
        "mmdebstrap",
        "--mode=root",
        "--variant=essential",
        "--format=directory",
        f"--include={packages}",
        f"--aptopt={work}/apt.conf",
        *merge,
        f'--setup-hook=cp {work}/dpkg.cfg "$1/etc/dpkg/dpkg.cfg.d/lab"',
        f'--customize-hook=sh {work}/customize.sh "$1"',
        codename,
        work / "root",
        work / "lab.list",
    ]
    run(argv, log=work.parent / "build.log", seconds=BUILD_TIMEOUT)
    (work / "root").chmod(0o755)
    return work / "root"
