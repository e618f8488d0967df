"""The systemd-nspawn engine.

It requires root on Debian or Ubuntu, and installs any other packages that it needs.
"""

import contextlib
from pathlib import Path

from etcdops.errors import Refused
from etcdops.tasks.lab import debian, image, network, overlay
from etcdops.tasks.lab.cgroup import ControlGroup
from etcdops.tasks.lab.engine import Engine, ProgressReporter
from etcdops.tasks.lab.machine import Machine
from etcdops.tolerated import report_tolerated

HOSTS = Path("/var/lib/etcdops-lab")
INOTIFY_LIMIT = Path("/proc/sys/fs/inotify/max_user_instances")
# systemd and its services use 8 instances per host, and all hosts share root's limit.
INOTIFY_INSTANCES = 2048


class Nspawn(Engine):
    """The engine for hosts stored in ``directory``.

    The hosts' parent control group is named after that directory.
    """

    name = "nspawn"

    def __init__(self, directory: Path = HOSTS) -> None:
        self.directory = directory

    def is_available(self) -> bool:
        try:
            self.require_usable()
        except Refused as error:
            report_tolerated(error)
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
    """Increase the kernel's inotify instance limit, unless it is already high enough.

    The default only allows for about a dozen hosts. This is best effort, so a failure
    is ignored.
    """
    with contextlib.suppress(OSError):
        if int(limit.read_text()) < INOTIFY_INSTANCES:
            limit.write_text(f"{INOTIFY_INSTANCES}\n")
