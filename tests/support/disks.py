"""Disks for the hosts and the control machine that lose unsynced writes in a power cut.

Killing a host keeps the page cache, so it loses nothing. Each disk here is an XFS file
system on a loop device, which is shut down as in the file system test suite xfstests.
"""

import contextlib
import fcntl
import hashlib
import os
import re
import stat
import struct
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from etcdops.tasks.lab import overlay
from etcdops.tasks.lab.cgroup import ControlGroup
from etcdops.tasks.lab.machine import Machine
from tests.support.hosts import PLACE, Hosts, install

SIZE = 3 << 30  # bytes; the images are sparse
FS_IOC_SHUTDOWN = 0x8004587D
FLUSH_JOURNAL, DISCARD_JOURNAL = 1, 2
MARKER = "unsynced-marker"
MAX_HASHED_SIZE = 1 << 20  # bytes; larger files are compared by size
# Without a quorum, etcd never becomes ready.
WAIT_FOR_UNITS = "timeout 20 systemctl is-system-running --wait; true"
# The paths that may differ after a power cut, because no task reports them as done.
VOLATILE = re.compile(
    r"""
    /etcd\d\d/(work|console\.log)
    | /etcd\d\d/upper/(tmp|run|var/(tmp|log|cache|lib/(systemd|sudo|private)))$
    | /var/lib/etcdops$ | /var/lib/etcdops/times  # the timer writes these every minute
    | /(boundaries|killed)$  # the logs of the crash matrix
    | /var/backups/etcd/\.part$  # the next scheduled backup deletes this
    | /etcdops\.prom$  # the timer rewrites this
    | /__pycache__$
    | /member/(wal|old-wal|snap)$  # etcd syncs its own files
    """,
    re.VERBOSE,
)


def _run(*argv: str | Path) -> str:
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done
    return done.stdout


@dataclass(frozen=True)
class Disk:
    """A file system in the file ``image``, which is mounted at ``path``."""

    image: Path
    path: Path

    def format(self) -> None:
        self.image.write_bytes(b"")
        os.truncate(self.image, SIZE)
        _run("mkfs.xfs", "-q", self.image)

    def mount(self) -> None:
        self.path.mkdir(parents=True, exist_ok=True)
        _run("mount", "-o", "loop", self.image, self.path)

    def is_attached(self) -> bool:
        return bool(_run("losetup", "--associated", self.image))

    def shut_down(self, *, keeps_journal: bool) -> None:
        """Discard everything that has not reached the disk, including a new marker."""
        handle = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # On any other file system, this would bring the machine down.
            assert self._is_own(os.fstat(handle).st_dev), f"{self.path} is not our disk"
            (self.path / MARKER).write_text("written, but not synced")
            mode = FLUSH_JOURNAL if keeps_journal else DISCARD_JOURNAL
            fcntl.ioctl(handle, FS_IOC_SHUTDOWN, struct.pack("I", mode))
        finally:
            os.close(handle)

    def _is_own(self, device: int) -> bool:
        number = f"{os.major(device)}:{os.minor(device)}"
        backing = Path(f"/sys/dev/block/{number}/loop/backing_file")
        return backing.exists() and backing.read_text() == f"{self.image.resolve()}\n"


class Power:
    """The power supply of some hosts and of directories on the control machine."""

    def __init__(self, hosts: Hosts, machines: Sequence[Machine]) -> None:
        self._hosts = hosts
        self._machines = machines
        self._disks: list[Disk] = []  # in mount order
        self._data_disks: dict[str, Disk] = {}  # by host

    def add_disk(self, path: Path) -> None:
        """Mount an empty disk at ``path``."""
        disk = Disk(PLACE / f"disk-{len(self._disks)}.img", path)
        self._disks.append(disk)
        disk.format()
        disk.mount()

    def add_host(self, machine: Machine, *, has_data_disk: bool) -> None:
        """Power a host off, and replace its directory with a copy on a disk."""
        machine.power_off()
        _run("umount", machine.directory / "root")
        original = machine.directory.with_name(f".{machine.name}")
        machine.directory.rename(original)
        self.add_disk(machine.directory)
        _run("cp", "-a", f"{original}/.", machine.directory)
        _mount_root(machine)
        if has_data_disk:
            # A lived-in host binds /srv/disk to /var/lib/etcd.
            data = "srv/disk" if machine.kind == "lived-in" else "var/lib/etcd"
            self.add_disk(machine.directory / "root" / data)
            self._data_disks[machine.name] = self._disks[-1]

    def sync(self) -> None:
        """Make the current state durable, so that a cut loses only what follows."""
        _run("sync", "--file-system", *(disk.path for disk in self._disks))

    def cut(self, *, keeps_journal: bool = False) -> list[str]:
        """Cut the power everywhere at once, boot again, and describe what was lost.

        By default, only what was synced survives, which exposes a missing sync after a
        rename or deletion. With ``keeps_journal``, all names survive but unsynced
        contents do not, which exposes an empty file under its final name.
        """
        running = [machine for machine in self._machines if machine.power != "off"]
        self._check_data_disks(running)
        self._freeze(running)
        before = self._files()
        for disk in self._disks:
            disk.shut_down(keeps_journal=keeps_journal)
        self._turn_off()
        for disk in self._disks:
            disk.mount()
            marker = disk.path / MARKER
            assert not marker.exists() or not marker.read_text(), "the cut lost nothing"
            marker.unlink(missing_ok=True)
            for machine in self._machines:
                if machine.directory == disk.path:
                    _mount_root(machine)
        after = self._files()
        self.boot(running)
        return [
            f"{path}: {before.get(path, 'absent')} became {after.get(path, 'absent')}"
            for path in sorted({*before, *after})
            if before.get(path) != after.get(path)
        ]

    def boot(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            machine.start()
        self._hosts.eventually(lambda: all(m.is_ready() for m in machines), 120)
        self._hosts.each(WAIT_FOR_UNITS, [machine.name for machine in machines])

    def remove(self) -> None:
        """Delete the disks, and return the hosts to their state before ``add_host``."""
        self._turn_off()
        for disk in self._disks:
            disk.image.unlink()
        for machine in self._machines:
            original = machine.directory.with_name(f".{machine.name}")
            if original.exists():
                original.rename(machine.directory)

    def _check_data_disks(self, machines: Sequence[Machine]) -> None:
        """Assert that etcd's data is still on the separate disk, where there is one."""
        for machine in machines:
            if disk := self._data_disks.get(machine.name):
                device = self._hosts.sh(machine.name, "stat -c %d /var/lib/etcd")
                assert int(device) == disk.path.stat().st_dev, machine.name

    def _freeze(self, machines: Sequence[Machine]) -> None:
        """Stop the hosts' processes, so that none can sync or react to the cut."""
        groups = [
            ControlGroup(f"{PLACE.name}/{machine.name}").directory / "payload"
            for machine in machines
        ]
        for group in groups:
            (group / "cgroup.freeze").write_text("1")
        self._hosts.eventually(
            lambda: all("frozen 1" in (g / "cgroup.events").read_text() for g in groups)
        )

    def _turn_off(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Machine.power_off, self._machines))
        paths = [disk.path for disk in self._disks]
        for path in reversed(paths):
            for point in overlay.mounts_below(path):
                _run("umount", "--lazy", "--no-canonicalize", point)
        # The kernel detaches each loop device when its last user is gone.
        self._hosts.eventually(lambda: not any(d.is_attached() for d in self._disks))

    def _files(self) -> dict[str, str]:
        """Describe every file on the disks, by its path."""
        # A host's root is an overlay, whose changes are all in ``upper``.
        roots = {machine.directory / "root" for machine in self._machines}
        files = {}
        pending = [disk.path for disk in self._disks]
        while pending:
            for path in pending.pop().iterdir():
                if path not in roots and not VOLATILE.search(str(path)):
                    files[str(path)] = _describe(path)
                    if path.is_dir() and not path.is_symlink():
                        pending.append(path)
        return files


def _mount_root(machine: Machine) -> None:
    overlay.mount(Path((machine.directory / "base").read_text()), machine.directory)


def _describe(path: Path) -> str:
    status = path.lstat()
    text = f"{stat.filemode(status.st_mode)} {status.st_uid}:{status.st_gid}"
    if path.is_symlink():
        return f"{text} {path.readlink()}"
    if path.is_file():
        text += f" {status.st_size} B"
        if status.st_size <= MAX_HASHED_SIZE:
            text += f" {hashlib.sha256(path.read_bytes()).hexdigest()[:8]}"
    return text


@contextlib.contextmanager
def on_disks(
    hosts: Hosts, count: int, data_disks: Sequence[str], *directories: Path
) -> Iterator[Power]:
    """Put the first ``count`` hosts and each of the new ``directories`` on a disk.

    The hosts in ``data_disks`` get a second disk for etcd's data. On a shared disk,
    etcd's own syncs commit the journal, which hides a missing sync elsewhere.
    """
    install(["xfsprogs"])
    machines = [Machine(number + 1, PLACE) for number in range(count)]
    power = Power(hosts, machines)
    try:
        for machine in machines:
            power.add_host(machine, has_data_disk=machine.name in data_disks)
        for directory in directories:
            power.add_disk(directory)
        power.boot(machines)
        power.sync()
        yield power
    finally:
        power.remove()
        hosts.lab.up(count)
