"""Give each systemd-nspawn host a control group that holds only its processes.

systemd-nspawn creates the subgroups ``payload`` and ``supervisor`` in the group that it
starts in. Two hosts started in the same group would share those subgroups, and each
host's systemd would stop the other's services.
"""

import contextlib
import re
import time
from dataclasses import dataclass
from pathlib import Path

from etcdops import local_files
from etcdops.errors import OpsError

KILL_TIMEOUT = 10
REMOVE_TIMEOUT = 5


@dataclass(frozen=True)
class ControlGroup:
    """A control group, identified by the same relative path in every hierarchy.

    An example path is ``etcdops-lab/etcd01``.
    """

    path: str

    @property
    def directory(self) -> Path:
        """The group's directory in the unified hierarchy.

        Raises ``OpsError`` if no such hierarchy is mounted.
        """
        unified = [
            point for point, kind in _mounted_hierarchies().items() if kind == "cgroup2"
        ]
        if not unified:
            raise OpsError(
                "no cgroup2 file system is mounted, but systemd in a container needs"
                " one",
                hint=(
                    "`mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 cgroup2"
                    " /sys/fs/cgroup/unified`"
                ),
            )
        return unified[0] / self.path

    def create(self) -> None:
        """Create the group.

        A process joins it by writing 0 to ``cgroup.procs`` in ``directory``.
        """
        self.directory.mkdir(parents=True, exist_ok=True)
        if not local_files.exists(self.directory / "cgroup.kill"):
            raise OpsError(
                "this kernel cannot kill a control group",
                hint="the lab needs Linux 5.14 or newer",
            )

    def is_populated(self) -> bool:
        """Return whether the group exists and it or a subgroup contains a process."""
        with contextlib.suppress(FileNotFoundError):
            return "populated 1\n" in (self.directory / "cgroup.events").read_text()
        return False

    def init_pid(self) -> int:
        """Return the PID of the host's init process, or 0 if there is none."""
        for subgroup in ("payload/init.scope", "payload"):
            with contextlib.suppress(OSError):  # the subgroup may not exist
                pids = (self.directory / subgroup / "cgroup.procs").read_text().split()
                # The subgroup briefly contains other processes as well.
                if pid := next(filter(_is_init, pids), ""):
                    return int(pid)
        return 0

    def kill(self) -> None:
        """Kill all of the host's processes at once, and wait for the group to empty.

        As long as the payload subgroup exists, systemd-nspawn itself is spared, so that
        it can clean up after the host.
        """
        deadline = time.monotonic() + KILL_TIMEOUT
        while self.is_populated():
            payload = self.directory / "payload"
            group = payload if local_files.exists(payload) else self.directory
            with contextlib.suppress(OSError):  # the group is already gone
                (group / "cgroup.kill").write_text("1")
            if time.monotonic() > deadline:
                raise OpsError(
                    f"the processes in the control group {self.directory} did not exit",
                    hint=f"systemd-cgls {self.directory}",
                )
            time.sleep(0.01)  # the processes exit asynchronously

    def remove(self) -> None:
        """Remove the group and its subgroups from every hierarchy.

        Its processes must have exited.
        """
        deadline = time.monotonic() + REMOVE_TIMEOUT
        for hierarchy in _mounted_hierarchies():
            top = hierarchy / self.path
            while local_files.exists(top):
                try:
                    # Reverse order puts children before their parents.
                    for directory in sorted((top, *top.rglob("*/")), reverse=True):
                        directory.rmdir()
                except FileNotFoundError:
                    continue  # already removed by the kernel or systemd
                except OSError as error:
                    # The group stays busy until the last process is fully gone.
                    if time.monotonic() > deadline:
                        raise OpsError(
                            f"could not remove the control group {top}:"
                            f" {error.strerror}"
                        ) from None
                    time.sleep(0.01)


def hierarchies(mountinfo: str) -> dict[Path, str]:
    """Map the mount point of each hierarchy that systemd-nspawn uses to its type.

    The unified hierarchy has the type ``cgroup2``. On a machine that mixes cgroup v1
    and v2, systemd-nspawn also uses the v1 hierarchy named ``systemd``.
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
    """Return whether the process has PID 1 in its own namespace."""
    with contextlib.suppress(OSError):  # the process may have exited
        status = Path(f"/proc/{pid}/status").read_text()
        # NSpid lists the PID in each namespace, as in "NSpid:  4711  1".
        return re.search(r"^NSpid:\s+\d+\s+1$", status, re.MULTILINE) is not None
    return False
