"""The lab.box task: build a Vagrant box for libvirt from Debian packages.

A box is a tar file that contains a disk image, its metadata and a Vagrantfile. It is
cached under a hash of this source file, so any edit here causes a rebuild.
"""

import hashlib
import json
import platform
import struct
import tarfile
from collections.abc import Callable
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import Refused
from etcdops.remote.runs.run import Run
from etcdops.tasks.lab import debian, image, process
from etcdops.tasks.lab.cache import CACHE, create_once

FILE_NAME = "etcd-lab.box"  # the Vagrantfile expects it in the same directory
BOXES = CACHE / "boxes"
RELEASE = "bookworm"
BUILD_TIMEOUT = 900
# The commands that the build needs, and the packages that provide them.
REQUIRED_PACKAGES = {
    "mmdebstrap": "mmdebstrap",
    "mke2fs": "e2fsprogs",
    "qemu-img": "qemu-utils",
}

DISK_GIB = 3
SECTOR = 512
DISK_SECTORS = (DISK_GIB << 30) // SECTOR
GRUB_SECTORS = 2048  # reserved before the only partition
PARTITION_SECTORS = DISK_SECTORS - GRUB_SECTORS

PACKAGES = (
    "linux-image-cloud-amd64,systemd-sysv,dbus,udev,openssh-server,passwd,sudo,"
    "ifupdown,isc-dhcp-client,iproute2,kmod,netbase,procps,grub-pc-bin,grub2-common"
)

# Vagrant's well-known insecure key, which it uses to log in to every new box.
VAGRANT_KEY = (
    "ssh-rsa "
    "AAAAB3NzaC1yc2EAAAABIwAAAQEA6NF8iallvQVp22WDkTkyrtvp9eWW6A8YVr+kz4TjGYe7gHzI"
    "w+niNltGEFHzD8+v1I2YJ6oXevct1YeS0o9HZyN1Q9qgCgzUFtdOKLv6IedplqoPkcmF0aYet2Pk"
    "EDo3MlTBckFXPITAMzF8dJSIFo9D8HfdOV0IAdx4O7PtixWKn5y2hMNG0zQPyUecp4pzC6kivAIh"
    "yfHilFR61RGL+GPXQ2MWZWFYbAGjyiYJnAmCP3NOTd0jMZEnDkbUvxhMmBYSdETk1rRgm+R4LOzF"
    "UGaHqHDLKLX+FIPKcF96hrucXzcWyLbIbEgE98OHlnVYCzRdK8jlqm8tehUc9c9WhQ=="
)

# Under emulation, the kernel's timer check can fail and units start slowly.
_KERNEL_FLAGS = (
    "root=LABEL=root ro net.ifnames=0 biosdevname=0 quiet"
    " no_timer_check systemd.default_timeout_start_sec=600"
)

_CUSTOMIZE = rf"""
set -eu
cd "$1"
chroot . useradd --create-home --shell /bin/bash --user-group vagrant
install -d -m 700 home/vagrant/.ssh
echo '{VAGRANT_KEY}' >home/vagrant/.ssh/authorized_keys
chmod 600 home/vagrant/.ssh/authorized_keys
chroot . chown -R vagrant:vagrant /home/vagrant/.ssh
echo 'vagrant ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/vagrant
chmod 440 etc/sudoers.d/vagrant

echo box >etc/hostname
printf '127.0.0.1\tlocalhost\n127.0.1.1\tbox\n::1\tlocalhost\n' >etc/hosts
echo 'LABEL=root / ext4 rw,noatime 0 1' >etc/fstab
cat >etc/network/interfaces <<'END'
source /etc/network/interfaces.d/*
auto lo
iface lo inet loopback
allow-hotplug eth0
iface eth0 inet dhcp
END
rm -f etc/resolv.conf
: >etc/machine-id

# One host key: to make all three kinds takes 12 s on an emulated machine.
rm -f etc/ssh/ssh_host_*
cat >etc/ssh/sshd_config.d/vagrant.conf <<'END'
HostKey /etc/ssh/ssh_host_ed25519_key
UseDNS no
GSSAPIAuthentication no
END
cat >etc/systemd/system/host-key.service <<'END'
[Unit]
Description=SSH host key of this machine
Before=ssh.service
ConditionPathExists=!/etc/ssh/ssh_host_ed25519_key
[Service]
Type=oneshot
ExecStart=/usr/bin/ssh-keygen -q -t ed25519 -N "" -f /etc/ssh/ssh_host_ed25519_key
[Install]
WantedBy=multi-user.target
END
chroot . systemctl enable host-key.service
chroot . systemctl set-default multi-user.target
chroot . systemctl mask e2scrub_reap.service e2scrub_all.timer apt-daily.timer \
    apt-daily-upgrade.timer fstrim.timer dpkg-db-backup.timer getty@tty1.service

mkdir -p boot/grub
cat >boot/grub/grub.cfg <<'END'
set timeout=0
search --no-floppy --label root --set=root
linux /vmlinuz {_KERNEL_FLAGS}
initrd /initrd.img
boot
END
cat >boot/grub/early.cfg <<'END'
search --no-floppy --label root --set=root
set prefix=($root)/boot/grub
END
chroot . grub-mkimage --format=i386-pc --prefix=/boot/grub \
    --config=/boot/grub/early.cfg --output=/boot/grub/core.img \
    biosdisk part_msdos ext2 normal linux search search_label configfile
rm -rf var/cache/apt/* var/lib/apt/lists/*
"""

_METADATA = {"provider": "libvirt", "format": "qcow2", "virtual_size": DISK_GIB}
# Declaring the guest saves the 20 commands that Vagrant would run to detect it.
_VAGRANTFILE = 'Vagrant.configure("2") { |config| config.vm.guest = :debian }\n'


def box(run: Run) -> None:
    """Write the box to the working directory, where the Vagrantfile expects it."""
    _check_prerequisites()
    run.ui.step("Build the box")
    built = _build_once(run.ui.line)
    path = Path.cwd() / FILE_NAME
    # Make the box world-readable, because Vagrant does not run as root.
    atomic_file.write([NewFile(path, built.read_bytes(), 0o644)])
    run.ui.result(
        f"wrote {path}; to start the machines: `vagrant up --provider=libvirt`"
    )


def _check_prerequisites() -> None:
    if platform.machine() != "x86_64":
        raise Refused(
            f"the box requires x86_64, but this machine is {platform.machine()}",
            hint="to start practice hosts in containers: `inv lab.demo`",
            kind="unsupported-machine",
        )
    if not local_files.exists(Path("Vagrantfile")):
        raise Refused(
            f"{Path.cwd()} has no Vagrantfile",
            hint="run this command in a clone of etcdops",
            kind="no-vagrantfile",
        )
    try:
        debian.default_release()
    except Refused:
        raise Refused(
            "only Debian and Ubuntu can build the box",
            hint="vagrant up downloads a different box automatically",
            kind="unsupported-system",
        ) from None
    debian.require_root_on_debian()


def _build_once(report: Callable[[str], None]) -> Path:
    digest = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()
    path = BOXES / f"{RELEASE}-{digest[:12]}.box"

    def build(work: Path) -> Path:
        debian.install_missing(report, REQUIRED_PACKAGES)
        report(f"installing Debian {RELEASE} in the box (first time only)")
        root = image.bootstrap(RELEASE, PACKAGES, _CUSTOMIZE, work)
        disk = work / "disk.raw"
        _write_file_system(disk, root)
        _write_boot_loader(disk, root)
        return _pack(disk, work)

    return create_once(path, BUILD_TIMEOUT, "the box", build)


def _write_file_system(disk: Path, root: Path) -> None:
    """Create a disk image with a copy of ``root`` in its partition, without a mount."""
    with disk.open("wb") as file:
        file.truncate(DISK_SECTORS * SECTOR)
    options = [
        "-q",
        "-text4",
        "-Lroot",
        "-O^orphan_file,^metadata_csum_seed",  # unsupported by Debian 12's GRUB
        f"-Eoffset={GRUB_SECTORS * SECTOR}",
        f"-d{root}",
    ]
    size = f"{PARTITION_SECTORS * SECTOR // 1024}k"
    process.run(["mke2fs", *options, disk, size], seconds=BUILD_TIMEOUT)


def _write_boot_loader(disk: Path, root: Path) -> None:
    """Write the master boot record, followed by the GRUB core image from ``root``."""
    code = (root / "usr/lib/grub/i386-pc/boot.img").read_bytes()[:440]
    active = 0x80
    linux = 0x83
    no_cylinder = b"\xfe\xff\xff"  # placeholder CHS address; only the LBA is used
    partition = struct.pack(
        "<B3sB3sII",
        active,
        no_cylinder,
        linux,
        no_cylinder,
        GRUB_SECTORS,
        PARTITION_SECTORS,
    )
    with disk.open("r+b") as file:
        file.write(code)
        file.seek(446)  # the partition table
        file.write(partition)
        file.seek(SECTOR - 2)
        file.write(b"\x55\xaa")  # the boot signature that the BIOS requires
        file.write((root / "boot/grub/core.img").read_bytes())


def _pack(disk: Path, work: Path) -> Path:
    """Create the tar file for ``vagrant box add``."""
    content = work / "content"
    content.mkdir()
    (content / "metadata.json").write_text(json.dumps(_METADATA))
    (content / "Vagrantfile").write_text(_VAGRANTFILE)
    process.run(
        ["qemu-img", "convert", "-O", "qcow2", "-c", disk, content / "box.img"],
        seconds=BUILD_TIMEOUT,
    )
    packed = work / FILE_NAME
    with tarfile.open(packed, "w") as tar:
        for path in content.iterdir():
            tar.add(path, path.name)
    return packed
