"""What etcdops has on a host besides the member: releases, a mount, and old data."""

from __future__ import annotations

from dataclasses import dataclass

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host


@dataclass(frozen=True)
class Leftovers:
    """The paths that host-remains.sh has found."""

    installed: tuple[str, ...] = ()
    data: tuple[str, ...] = ()  # that was set aside
    backups: str = ""  # the folder, if it has scheduled backups of this cluster
    of_others: tuple[str, ...] = ()  # with data of a store or of another cluster
    other: str = ""  # /etc/etcd; it stays if it has files of others
    account: str = ""  # its name, if etcdops has made it

    @property
    def with_data(self) -> list[str]:
        """The folders that have keys and values of the cluster."""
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
