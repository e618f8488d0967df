"""One emulated machine that enforces Debian's policy of SELinux.

It is in a network namespace of this process, which has no way out. It has no firewalld,
because firewall-cmd may get no answer in time on such a machine.
"""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from dev import go_modules
from etcdops.paths import ROOT
from etcdops.tasks.lab import image
from etcdops.tasks.lab.cache import CACHE, make_once
from etcdops.tasks.lab.machine import new_ssh_key
from etcdops.tasks.lab.process import run
from tests import hosts
from tests.namespaces import Namespaces
from tests.process import Done, Process

OLD, NEW = "3.5.30", hosts.VERSION
ADDRESS = "192.168.40.100"
SECONDS = 1800  # for the boot, and for each task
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
KERNEL_FLAGS = (
    "root=/dev/vda rw console=ttyS0 net.ifnames=0 security=selinux mitigations=off"
    " no_timer_check systemd.default_timeout_start_sec=900"
)
NETWORK = """
ip tuntap add tap0 mode tap
ip address add 192.168.40.1/24 dev tap0
ip link set tap0 up
"""


class Machine:
    """A project in ``folder``, for one member on the machine."""

    def __init__(self, folder: Path, key: Path, archives: str) -> None:
        self._folder = folder
        config = {
            "cluster": {
                "name": "test",
                "version": OLD,
                "start_timeout": 600,
                # a new folder directly below / gets the label default_t
                "data_dir": "/data/etcd",
                "wal_dir": "/data/log",
                "settings": {"heartbeat-interval": 1000, "election-timeout": 10000},
            },
            "members": [{"name": "etcd01", "address": ADDRESS}],
            "ssh": {
                "user": "ops",
                "key": str(key),
                "connect_timeout": 120,
                "command_timeout": 900,
            },
            "release": {"archive": archives},
        }
        (folder / "config.yaml").write_text(json.dumps(config, indent=2))

    def inv(self, *words: str) -> Done:
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self._folder),
            "LANG": "C.UTF-8",
            "ETCDOPS_CONFIG": str(self._folder / "config.yaml"),
        }
        done = Process([ROOT / "inv", *words], environment, b"").end(SECONDS)
        print(
            f"inv {' '.join(words)}: {done.seconds:.0f} s\n{done.stderr}{done.stdout}"
        )
        return done

    def sh(self, script: str) -> list[str]:
        """The lines that a script prints, as root."""
        lines = self.inv("ssh", "all", script).ok().lines
        return [line.removeprefix("etcd01  ") for line in lines]


def _build(work: Path) -> Path:
    """A folder with the disk, the kernel, and the key of the user ops."""
    built = work / "machine"
    built.mkdir()
    private, public = new_ssh_key("selinux")
    (built / "id").touch(0o600)
    (built / "id").write_text(private)
    (built / "id.pub").write_text(public)
    root = image.bootstrap("bookworm", PACKAGES, CUSTOMIZE, work)
    # setfiles needs no SELinux on this machine, and mke2fs keeps the labels
    policy = root / "etc/selinux/default"
    rules = policy / "policy/policy.33"
    labels = policy / "contexts/files/file_contexts"
    run(["setfiles", "-F", "-r", root, "-c", rules, labels, root], seconds=SECONDS)
    run(["mke2fs", "-q", "-text4", "-d", root, built / "disk", "4G"], seconds=SECONDS)
    for name in ("vmlinuz", "initrd.img"):
        (root / name).resolve().rename(built / name)
    return built


def _qemu(built: Path, console: Path) -> list[str]:
    return [
        *("setpriv", "--pdeathsig", "KILL", "qemu-system-x86_64"),
        *("-accel", "tcg", "-m", "1536", "-display", "none"),
        *("-serial", f"file:{console}"),
        *("-kernel", f"{built}/vmlinuz", "-initrd", f"{built}/initrd.img"),
        *("-append", KERNEL_FLAGS),
        *("-drive", f"file={built}/disk,format=raw,if=virtio,snapshot=on"),
        *("-nic", "tap,ifname=tap0,script=no,downscript=no,model=virtio"),
    ]


def _wait_for_boot(qemu: subprocess.Popen[bytes], console: Path) -> None:
    until = time.monotonic() + SECONDS
    while b"Multi-User System" not in (said := console.read_bytes()):
        assert qemu.poll() is None and time.monotonic() < until, said[-2000:]
        time.sleep(1)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    hosts.install(TOOLS)
    digest = hashlib.sha256((PACKAGES + CUSTOMIZE).encode()).hexdigest()[:12]
    with hosts.outside():
        built = make_once(CACHE / "selinux" / digest, SECONDS, "the disk", _build)
        go_modules.obtain_etcd(OLD, print)
        archives = str(go_modules.obtain_etcd(NEW, print)).replace(NEW, "{version}")
    console = tmp_path / "console.log"
    console.touch()
    with closing(Namespaces()):
        run(["sh", "-ec", NETWORK])
        with subprocess.Popen(_qemu(built, console), stdin=subprocess.DEVNULL) as qemu:
            try:
                _wait_for_boot(qemu, console)
                yield Machine(tmp_path, built / "id", archives)
            finally:
                qemu.kill()
