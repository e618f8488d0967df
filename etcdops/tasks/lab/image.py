"""Build the base image, a minimal Debian installation that nspawn hosts share.

An image is a directory that serves as the lower layer of each host's overlay file
system, so it must never be modified. Its name includes a digest of its recipe, and a
changed recipe produces a new directory. All images can be deleted while the lab is
down.
"""

import hashlib
import os
import platform
from collections.abc import Callable
from pathlib import Path

from etcdops import local_files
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
SUDO_PASSWORD = "lab-sudo"  # noqa: S105 - for `opspw`, on disposable hosts only

PACKAGES = (
    "systemd,systemd-sysv,dbus,openssh-server,iproute2,passwd,sudo,procps,"
    "ca-certificates,locales,tcsh"
)

# This release gets the Rust implementations of coreutils and sudo, which Ubuntu has
# used since 25.10. The versions in older Debian releases are too incomplete.
RUST_RELEASE = "forky"
# Its systemd does not depend on libseccomp2, and skips parts of a sandbox without it.
_RUST_PACKAGES = ",rust-coreutils,sudo-rs,libseccomp2"

# A hook installs this dpkg configuration. With --dpkgopt, mmdebstrap would filter each
# package in Python, which takes 9 s longer.
_EXCLUDE = """\
path-exclude=/usr/share/doc/*
path-exclude=/usr/share/locale/*
path-include=/usr/share/locale/locale.alias
path-exclude=/usr/share/man/*
force-unsafe-io
"""

# mmdebstrap mounts /sys and other file systems inside the image. A separate mount
# namespace hides them from this process, which may delete the directory. The other
# options ensure that mmdebstrap and dpkg exit if this process is killed.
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

# This hook avoids installing the usrmerge package, which pulls in all of Perl.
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

# firewalld exits immediately without netbase. ufw is installed but not enabled.
_ENTERPRISE_PACKAGES = ",firewalld,netbase,ufw"
# A minimal RHEL has no tar. The fake dnf can install tar and nothing else.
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
    """Return the base image for a release and host kind, building it if necessary."""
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
        report(f"building the base image ({codename}; first time only)")
        root = bootstrap(codename, packages, customize, work)
        # dpkg runs with force-unsafe-io, so sync to keep the image intact after a
        # crash.
        os.sync()
        return root

    return create_once(base, BUILD_TIMEOUT, "the base image", build)


def bootstrap(codename: str, packages: str, customize: str, work: Path) -> Path:
    """Install Debian under ``work``, and return its root directory.

    Args:
        packages: A comma-separated list of additional packages.
        customize: A shell script to run at the end, with the root directory as its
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
    merge = (
        [f"--hook-directory={_MERGED_USR}"] if local_files.is_dir(_MERGED_USR) else []
    )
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
