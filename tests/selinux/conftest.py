"""An emulated machine that enforces Debian's SELinux policy.

It runs in an isolated network namespace of this process. It has no firewalld, because
firewall-cmd may time out under emulation.
"""

import hashlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from dev import go_modules
from etcdops.tasks.lab import image
from etcdops.tasks.lab.cache import CACHE, create_once
from etcdops.tasks.lab.process import run
from tests.selinux.machine import ADDRESS, NEW, OLD, Machine
from tests.support import emulator, hosts
from tests.support.emulator import SECONDS
from tests.support.namespaces import Namespaces

TOOLS = ("mmdebstrap", "qemu-system-x86", "policycoreutils", "e2fsprogs", "iproute2")
PACKAGES = (
    "linux-image-cloud-amd64,systemd-sysv,udev,dbus,kmod,iproute2,procps,passwd,"
    "openssh-server,sudo,auditd,selinux-policy-default"
)
CUSTOMIZE = rf"""
set -eu
cd "$1"
chroot . useradd --create-home --shell /bin/bash ops
install -D -m 644 ../machine/id.pub home/ops/.ssh/authorized_keys
printf '%s\n' 'ops ALL=(ALL) NOPASSWD:ALL' \
    'Defaults secure_path=/sbin:/bin:/usr/sbin:/usr/bin' >etc/sudoers.d/ops
ln -sfn bash usr/bin/sh
echo vm >etc/hostname
echo '127.0.0.1 localhost vm' >etc/hosts
: >etc/resolv.conf
printf '[Match]\nName=eth0\n[Network]\nAddress={ADDRESS}/24\n' \
    >etc/systemd/network/0.network
printf 'tmpfs %s tmpfs noexec,nosuid,nodev 0 0\n' /tmp /dev/shm >etc/fstab
chroot . systemctl enable systemd-networkd
chroot . systemctl mask selinux-autorelabel-mark e2scrub_reap getty.target
sed -i 's/^SELINUX=.*/SELINUX=enforcing/' etc/selinux/config
rm -rf etc/update-motd.d
"""
KERNEL_FLAGS = "console=ttyS0 security=selinux no_timer_check"
NETWORK = """
ip tuntap add tap0 mode tap
ip address add 192.168.40.1/24 dev tap0
ip link set tap0 up
"""


def _build(work: Path) -> Path:
    """Build a directory with the disk, the kernel and the SSH key of the user ops."""
    built = emulator.new_folder(work)
    root = image.bootstrap("bookworm", PACKAGES, CUSTOMIZE, work)
    # setfiles works without SELinux on this machine, and mke2fs preserves the labels.
    policy = root / "etc/selinux/default"
    rules = policy / "policy/policy.33"
    labels = policy / "contexts/files/file_contexts"
    run(["setfiles", "-F", "-r", root, "-c", rules, labels, root], seconds=SECONDS)
    run(["mke2fs", "-q", "-text4", "-d", root, built / "disk", "4G"], seconds=SECONDS)
    for name in ("vmlinuz", "initrd.img"):
        (root / name).resolve().rename(built / name)
    return built


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    hosts.install(TOOLS)
    digest = hashlib.sha256((PACKAGES + CUSTOMIZE).encode()).hexdigest()[:12]
    with hosts.outside():
        built = create_once(CACHE / "selinux" / digest, SECONDS, "the disk", _build)
        go_modules.obtain_etcd(OLD, print)
        archives = str(go_modules.obtain_etcd(NEW, print)).replace(NEW, "{version}")
    console = tmp_path / "console.log"
    with closing(Namespaces()):
        run(["sh", "-ec", NETWORK])
        with emulator.booted(["qemu-system-x86_64"], built, KERNEL_FLAGS, console):
            yield Machine(tmp_path, built / "id", archives)
