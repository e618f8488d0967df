"""Every task that makes changes, in sequence over the life of one cluster."""

import shlex
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.support.cluster import kept
from tests.support.cluster.addresses import CHANGE
from tests.support.cluster.adoption import skeleton
from tests.support.cluster.alarms import fill
from tests.support.cluster.certificates import old_authorities
from tests.support.cluster.members import address
from tests.support.cluster.outages import lose_a_disk
from tests.support.cluster.releases import archives
from tests.support.cluster.restarts import leader
from tests.support.cluster.restores import killed
from tests.support.hosts import NAMES, NEW, OLD, PATCH, VERSION, Hosts, Project
from tests.support.kubernetes import kubeadm
from tests.support.machines.operators_host import (
    INV,
    OPERATOR,
    install_on_operators_host,
)
from tests.support.scenarios import guide

MOVED = "198.18.40.112"
TEXTFILES = "/var/lib/prometheus"


@dataclass(frozen=True)
class Case:
    """A command and its setup, ``before``, which may return one more argument."""

    command: str
    before: Callable[[Project], object] = lambda project: None

    def prepare(self, project: Project) -> list[str]:
        """Run the setup, and return the arguments for ./inv."""
        more = self.before(project)
        return [*self.command.split(), *([more] if isinstance(more, str) else [])]


def change_address(old: str, new: str) -> Callable[[Project], object]:
    script = CHANGE.format(old=old, new=new)
    return lambda project: bool(project.hosts.sh("etcd02", script))


def company_ca(project: Project) -> str:
    old_authorities(project.directory / "company")
    return str(project.directory / "company/ca.pem")


def write_keys(project: Project) -> None:
    kept.fill(project, "more")


def back_up(project: Project) -> None:
    write_keys(project)
    project.inv("backup").ok()


def old_data(project: Project) -> str:
    return project.inv("snapshot.list", "--set-aside", "--json").json()[0]["name"]


def follower(project: Project) -> str:
    """Name the new leader, because the default can change between two runs."""
    return min(set(NAMES) - {leader(project)})


def lose_data(project: Project) -> None:
    lose_a_disk(project)
    # Otherwise systemd keeps restarting etcd, which looks like a change by the dry run.
    project.hosts.sh("etcd02", "systemctl stop etcd")


def lose_two_hosts(project: Project) -> None:
    for name in NAMES[1:]:
        project.hosts.lab.off(name)


def hand_to_kubeadm(project: Project) -> None:
    project.hosts.bare()
    project.directory.joinpath("pki").rename(project.directory / "old-pki")
    project.config["release"] = {"archive": str(project.hosts.archive(VERSION))}
    kubeadm.build(project.hosts, VERSION)
    project.hosts.each(f"rm {kubeadm.MANIFESTS}/kube-apiserver.yaml")
    skeleton(project)
    look = ("adopt", guide.ALL[0], "--dry-run")
    project.hosts.eventually(lambda: project.inv(*look).code == 0)


LIFE = [
    Case("gen-ca"),
    Case("gen-server-cert"),
    Case("trust-ca", company_ca),
    Case("install"),
    Case("distribute"),
    Case("configure"),
    Case("start"),
    Case("config cluster.settings.quota-backend-bytes 16777216"),
    Case("deploy"),
    Case("space", lambda project: fill(project.hosts, "/same", size=1_000_000)),
    Case("stop etcd02"),
    Case("start etcd02"),
    Case("restart"),
    Case("reboot etcd02"),
    Case("move-leader", follower),
    Case("compact --keep=1", write_keys),
    Case("defrag etcd02 --force"),
    Case("upkeep"),
    Case("upkeep.schedule", install_on_operators_host),
    Case("upkeep.unschedule"),
    Case("snapshot.prune --keep=1", back_up),
    Case("snapshot.keep latest"),
    Case("snapshot.schedule --keep=3"),
    Case("snapshot.unschedule"),
    Case(
        f"config monitoring.textfiles {TEXTFILES}",
        lambda project: project.hosts.each(f"mkdir -p {TEXTFILES}"),
    ),
    Case("export-metrics"),
    Case("export-metrics --remove"),
    Case(f"del {kept.PREFIX} --prefix"),
    Case(f"restore-keys {kept.PREFIX}"),
    Case("restore latest"),
    Case("snapshot.drop", old_data),
    Case("restore --from-member=etcd02"),
    Case("restore-undo", lambda project: killed(project, "latest", "new data coming")),
    Case("client.add shop /shop/ --unenforced"),
    Case("auth-enable"),
    Case("monitoring"),
    Case("auth-disable"),
    Case("client.renew shop"),
    Case("client.revoke shop"),
    Case("rotate-certs"),
    Case("rotate-ca"),
    Case(f"add-member etcd05 {address('etcd05')}"),
    Case("remove-member etcd05"),
    Case("replace-member etcd02", lose_data),
    Case(f"move-member etcd02 {MOVED}", change_address(address("etcd02"), MOVED)),
    Case(
        f"move-member etcd02 {address('etcd02')}",
        change_address(MOVED, address("etcd02")),
    ),
    Case(f"upgrade {NEW}"),
    Case(f"downgrade {OLD}"),  # in two steps
    Case(f"upgrade {VERSION}"),
    Case("disable-tls --close-https"),
    Case("enable-tls --close-http"),
    Case("destroy"),
    Case("restore latest"),
    Case("recover", lose_two_hosts),
    Case(f"adopt {guide.ALL[0]}", hand_to_kubeadm),
    Case("deploy --from-kubeadm"),
]
# These tasks need systemd on the control machine, so they run on a lab host.
ON_OPERATORS_HOST = {"upkeep.schedule", "upkeep.unschedule"}


def inv(project: Project, *words: str) -> list[str]:
    """Run a task, and return the lines that it prints."""
    if words[0] in ON_OPERATORS_HOST:
        return project.hosts.sh(OPERATOR, f"{INV} {shlex.join(words)}").splitlines()
    # A downgrade by two minor versions restarts every member twice.
    return project.start(*words).end(600).ok().lines


def new_project(hosts: Hosts, directory: Path) -> Project:
    """Return an undeployed project that accepts host keys at new addresses."""
    known_hosts = shutil.copy(hosts.directory / "lab/known_hosts", directory)
    return Project(
        hosts,
        directory,
        release=archives(hosts, OLD, VERSION, PATCH, NEW),
        ssh={"known_hosts": known_hosts, "host_keys": "accept-new"},
        backup={"dir": "backup"},
    )
