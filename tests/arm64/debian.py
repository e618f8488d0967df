"""Build Debian and etcd for arm64 on a machine that cannot run arm64 binaries.

The packages are only unpacked. What their scripts would write to /etc does not depend
on the CPU, so it is copied from the lab's image.
"""

import hashlib
from pathlib import Path

from etcdops.formats.etcd.releases import archive_root_dir
from etcdops.tasks.lab import archives, debian, image, network
from etcdops.tasks.lab.cache import CACHE, create_once
from etcdops.tasks.lab.process import run
from tests.support import emulator
from tests.support.emulator import SECONDS

TOOLS = ("cpio", "e2fsprogs", "kmod")
FOLDER = CACHE / "arm64"
ADDRESS = network.address(4)
RELEASE = "bookworm"
ETCD = "3.5.16"
ETCD_RELEASE = "trixie"  # the Debian release that ships this etcd
PACKAGES = (
    "?essential,mawk,systemd,systemd-sysv,dbus,openssh-server,iproute2,passwd,sudo,"
    "procps,busybox-static,linux-image-cloud-arm64"
)
MERGE_USR = """
for folder in bin sbin lib; do
    mkdir -p "$1/usr/$folder"
    ln -s "usr/$folder" "$1/$folder"
done
"""
# The initrd's init script. It sets the address, so udev and networkd can be disabled.
INIT = f"""\
#!/busybox sh
/busybox mkdir -p /dev /root
/busybox mount -t devtmpfs devtmpfs /dev
for module in $(/busybox cat /modules); do /busybox insmod "$module"; done
/busybox ip address add {ADDRESS}/24 dev eth0
/busybox ip link set eth0 up
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /sbin/init
"""
# Runs in a directory that holds root/ and machine/. Its arguments are the lab's image
# and INIT.
ASSEMBLE = r"""
cp -a "$1/etc" "$1/home" "$1/root" root/
rm root/etc/ld.so.cache
ln -s mawk root/usr/bin/awk
mkdir -p root/usr/local/bin root/opt
cp machine/id.pub root/home/ops/.ssh/authorized_keys
echo arm >root/etc/hostname
: >root/etc/machine-id # without this file, systemd takes it for a first boot
echo '127.0.0.1 localhost arm' >root/etc/hosts
ssh-keygen -q -t ed25519 -N '' -f root/etc/ssh/ssh_host_ed25519_key
systemctl --root=root mask systemd-networkd.service systemd-networkd.socket \
    systemd-udevd.service systemd-udev-trigger.service systemd-logind.service
# This service runs every minute, and would take much of the emulator's time.
drop_ins=root/usr/lib/systemd/system/etcdops-times.service.d
mkdir "$drop_ins"
printf '[Unit]\nConditionArchitecture=!arm64\n' >"$drop_ins/never.conf"

kernel=$(ls root/lib/modules)
depmod --basedir "$PWD/root" "$kernel"
mkdir initrd
modprobe --dirname "$PWD/root" --set-version "$kernel" --show-depends \
    --all virtio_pci virtio_blk virtio_net | while read -r action module _; do
    [ "$action" = insmod ] && [ ! -e "initrd/${module##*/}" ] || continue
    cp "$module" initrd/
    echo "/${module##*/}" >>initrd/modules
done
cp root/bin/busybox initrd/
printf %s "$2" >initrd/init
chmod 755 initrd/init
ls initrd | cpio --directory=initrd --create --format=newc >machine/initrd.img

mv "root/boot/vmlinuz-$kernel" machine/vmlinuz
rm -r root/lib/modules root/usr/share/doc root/usr/share/locale root/usr/share/man
mke2fs -q -t ext4 -d root machine/disk 4G
"""


def machine() -> Path:
    """Return the directory of an emulator machine whose user ops may use sudo."""
    base = image.ensure(print, RELEASE)

    def build(work: Path) -> Path:
        directory = emulator.new_folder(work)
        _unpack(RELEASE, PACKAGES, work)
        assemble = ["sh", "-ec", ASSEMBLE, "sh", base, INIT]
        run(["env", f"--chdir={work}", *assemble], seconds=SECONDS)
        return directory

    recipe = "\n".join([base.name, PACKAGES, INIT, ASSEMBLE])
    digest = hashlib.sha256(recipe.encode()).hexdigest()[:12]
    return create_once(FOLDER / digest, SECONDS, "the disk", build)


def etcd_archive() -> Path:
    """Return Debian's etcd, repackaged like an official release archive."""

    def build(work: Path) -> Path:
        root = _unpack(ETCD_RELEASE, "etcd-server,etcd-client", work)
        return archives.pack(ETCD, "arm64", root / "usr/bin", work)

    archive = FOLDER / f"{archive_root_dir(ETCD, 'arm64')}.tar.gz"
    return create_once(archive, SECONDS, "an etcd archive", build)


def _unpack(release: str, packages: str, work: Path) -> Path:
    """Unpack these packages and their dependencies, and return the root directory."""
    (work / "arm64.list").write_text(debian.sources([release]))
    (work / "apt.conf").write_text(debian.acquire_settings())
    command: list[str | Path] = [
        "mmdebstrap",
        "--variant=extract",
        "--architectures=arm64",
        *(f"--include={package}" for package in packages.split(",")),
        f"--aptopt={work}/apt.conf",
        f"--setup-hook={MERGE_USR}",
        release,
        work / "root",
        work / "arm64.list",
    ]
    run(command, log=FOLDER / "build.log", seconds=SECONDS)
    return work / "root"
