"""systemd-nspawn as the lab's engine. It needs root on Debian or Ubuntu, and installs
what else it needs."""

from __future__ import annotations

import contextlib
from pathlib import Path

from etcdops.errors import Refused
from etcdops.tasks.lab import debian, image, network, overlay
from etcdops.tasks.lab.cgroup import ControlGroup
from etcdops.tasks.lab.engine import Engine, ProgressReporter
from etcdops.tasks.lab.machine import Machine

HOSTS = Path("/var/lib/etcdops-lab")
INOTIFY_LIMIT = Path("/proc/sys/fs/inotify/max_user_instances")
# systemd and its services need 8 on each host, and root has one limit on all hosts
# together
INOTIFY_INSTANCES = 2048


class Nspawn(Engine):
    """``directory`` has the hosts. Their control group has the same name."""

    name = "nspawn"

    def __init__(self, directory: Path = HOSTS) -> None:
        self.directory = directory

    def is_available(self) -> bool:
        try:
            self.require_usable()
        except Refused:
            return False
        return True

    def require_usable(self) -> None:
        debian.require_root_on_debian()

    def default_release(self) -> str:
        return debian.default_release()

    def hosts(self) -> list[Machine]:
        return [
            Machine(int(directory.name.removeprefix("etcd")), self.directory)
            for directory in sorted(self.directory.glob("etcd[0-9][0-9]"))
        ]

    def prepare(self, report: ProgressReporter) -> None:
        debian.install_missing(report)
        raise_inotify_limit()
        network.up()

    def create(
        self, number: int, release: str, kind: str, report: ProgressReporter
    ) -> None:
        Machine(number, self.directory).create(
            image.ensure(report, release, kind), kind
        )

    def clean_up(self) -> None:
        for unfinished in self.directory.glob(".etcd*"):
            overlay.remove(unfinished)
        network.down()
        ControlGroup(self.directory.name).remove()


def raise_inotify_limit(limit: Path = INOTIFY_LIMIT) -> None:
    """Raise the kernel's limit of inotify instances, whose default is only enough for a
    dozen hosts.

    A higher limit stays, and so does one that cannot be changed.
    """
    with contextlib.suppress(OSError):
        if int(limit.read_text()) < INOTIFY_INSTANCES:
            limit.write_text(f"{INOTIFY_INSTANCES}\n")
