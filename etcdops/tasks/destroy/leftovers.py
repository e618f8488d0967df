"""Find and remove what a member leaves on its host: releases, a mount and old data."""

from dataclasses import dataclass

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host


@dataclass(frozen=True)
class Leftovers:
    """The paths and the account that host-remains.sh has found.

    Attributes:
        installed: The paths that uninstalling removes.
        data: Data that was set aside.
        backups: The backup directory, if it has scheduled backups of this cluster.
        of_others: Paths that contain a store or another cluster's data.
        other: /etc/etcd, which is kept if it contains unmanaged files.
        account: The name of the system account, if etcdops created it.
    """

    installed: tuple[str, ...] = ()
    data: tuple[str, ...] = ()
    backups: str = ""
    of_others: tuple[str, ...] = ()
    other: str = ""
    account: str = ""

    @property
    def with_data(self) -> list[str]:
        """The directories that contain the cluster's keys and values."""
        return [*self.data, *filter(None, [self.backups])]


def read(config: Config, host: Host) -> Leftovers:
    report = Report(_run(config, host, "list"))
    return Leftovers(
        installed=tuple(path for (path,) in report.of_kind("installed")),
        data=tuple(path for (path,) in report.of_kind("data")),
        backups=report.get("backups", ""),
        of_others=tuple(path for (path,) in report.of_kind("foreign")),
        other=report.get("other", ""),
        account=report.get("account", ""),
    )


def uninstall(config: Config, host: Host) -> None:
    _run(config, host, "uninstall")


def delete_data(config: Config, host: Host) -> None:
    _run(config, host, "delete-data")


def _run(config: Config, host: Host, step: str) -> str:
    return host.run(
        host_scripts.HOST_REMAINS,
        step,
        host.member.data_path,
        config.backup.schedule.dir,
        config.cluster.name,
        "\n".join(
            place.url("")
            for member in config.members
            for place in (member.peer_endpoint, member.client_endpoint)
        ),
    ).stdout
