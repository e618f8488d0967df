"""The control group of a host, which has exactly its processes.

systemd-nspawn makes two groups, ``payload`` and ``supervisor``, in the group in which
it is started. If two hosts were started in the same group, they would share these, and
each systemd would end the services of the other host.
"""

from __future__ import annotations

import contextlib
import re
import time
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import OpsError

KILL_TIMEOUT = 10
REMOVE_TIMEOUT = 5


@dataclass(frozen=True)
class ControlGroup:
    """The control group with this path, such as ``etcdops-lab/etcd01``, in every
    hierarchy."""

    path: str

    @property
    def directory(self) -> Path:
        """Its folder in the unified hierarchy.

        ``OpsError`` if this machine has no such hierarchy.
        """
        unified = [
            point for point, kind in _mounted_hierarchies().items() if kind == "cgroup2"
        ]
        if not unified:
            raise OpsError(
                "no cgroup2 file system is mounted, and systemd in a container"
                " needs one",
                hint=(
                    "`mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 cgroup2"
                    " /sys/fs/cgroup/unified`"
                ),
            )
        return unified[0] / self.path

    def create(self) -> None:
        """Create the group.

        A process joins it by writing 0 to ``folder/cgroup.procs``.
        """
        self.directory.mkdir(parents=True, exist_ok=True)
        if not (self.directory / "cgroup.kill").exists():
            raise OpsError(
                "this kernel cannot kill a control group",
                hint="the lab needs Linux 5.14 or newer",
            )

    def is_populated(self) -> bool:
        """Whether a process is in the group or below it."""
        with contextlib.suppress(FileNotFoundError):
            return "populated 1\n" in (self.directory / "cgroup.events").read_text()
        return False

    def init_pid(self) -> int:
        """The process id of the host's init, 0 if there is none."""
        for subgroup in ("payload/init.scope", "payload"):
            with contextlib.suppress(OSError):
                pids = (self.directory / subgroup / "cgroup.procs").read_text().split()
                # for a moment, other processes are there as well
                if pid := next(filter(_is_init, pids), ""):
                    return int(pid)
        return 0

    def kill(self) -> None:
        """Kill all processes of the host at the same moment, and wait until
        systemd-nspawn has ended, too.

        That is not killed, so that it can clean up after the host.
        """
        deadline = time.monotonic() + KILL_TIMEOUT
        while self.is_populated():
            payload = self.directory / "payload"
            group = payload if payload.exists() else self.directory
            with contextlib.suppress(OSError):  # it has ended already
                (group / "cgroup.kill").write_text("1")
            if time.monotonic() > deadline:
                raise OpsError(
                    f"the processes of the control group {self.directory} do not end",
                    hint=f"systemd-cgls {self.directory}",
                )
            time.sleep(0.01)

    def remove(self) -> None:
        """Remove the group, and all below it, from every hierarchy.

        Its processes must have ended.
        """
        deadline = time.monotonic() + REMOVE_TIMEOUT
        for hierarchy in _mounted_hierarchies():
            top = hierarchy / self.path
            while top.exists():
                try:
                    # each one after those below it
                    for directory in sorted((top, *top.rglob("*/")), reverse=True):
                        directory.rmdir()
                except FileNotFoundError:
                    continue  # the kernel or systemd has removed it meanwhile
                except OSError as error:
                    # busy until the kernel has removed the last process
                    if time.monotonic() > deadline:
                        raise OpsError(
                            f"cannot remove the control group {top}: {error.strerror}"
                        ) from None
                    time.sleep(0.01)


def hierarchies(mountinfo: str) -> dict[Path, str]:
    """Every hierarchy in which systemd-nspawn makes groups, with the type of its file
    system: ``cgroup2`` is the unified one.

    If this machine uses versions 1 and 2 of control groups together, that is also the
    one named ``systemd``.
    """
    used = {}
    for line in mountinfo.splitlines():
        mount, _, source = line.partition(" - ")
        kind, _, options = source.split(maxsplit=2)
        if kind == "cgroup2" or "name=systemd" in options.split(","):
            used[Path(mount.split()[4])] = kind
    return used


def _mounted_hierarchies() -> dict[Path, str]:
    return hierarchies(Path("/proc/self/mountinfo").read_text())


def _is_init(pid: str) -> bool:
    """Whether a process has the id 1 in its own namespace."""
    with contextlib.suppress(OSError):
        status = Path(f"/proc/{pid}/status").read_text()
        # its id in each namespace, such as "NSpid:  4711  1"
        return re.search(r"^NSpid:\s+\d+\s+1$", status, re.MULTILINE) is not None
    return False
