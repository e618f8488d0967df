"""Hosts with uutils or BusyBox instead of GNU coreutils, and with sudo-rs."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdops.tasks.lab import image
from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests.support import hosts as lab
from tests.support.cluster import kept
from tests.support.cluster.members import CLEAN, REMAINS
from tests.support.cluster.releases import archives
from tests.support.hosts import BARE, NEW, VERSION, Hosts, Project
from tests.support.projects import NewProject

PLAIN, HARDENED = "etcd04", "etcd05"
BACKUPS = "/var/new/backups/etcd"
VERSIONS = "stat --version | head -n 1; sudo --version"
RUN_BACKUP = (
    "systemctl start etcdops-backup.service; systemctl show --property=Result"
    " etcdops-backup.service"
)
ZONES = Path("/usr/share/zoneinfo")
# Replaces each coreutils command that BusyBox has. Commands that start other programs
# are skipped, because they would run BusyBox's applets, including its shell.
LINKS = """
cd /usr/local/sbin
for program in $(dpkg -L coreutils | sed -n 's|.*/s*bin/||p'); do
    case $program in env | nice | nohup | timeout) continue ;; esac
    ! ./busybox --list | grep -qxF "$program" || ln -s busybox "$program"
done
"""


@pytest.fixture(scope="module")
def two(hosts: Hosts) -> Iterator[list[dict[str, Any]]]:
    """Yield the members section for two hosts with uutils and sudo-rs.

    Ubuntu has used both since 25.10.
    """
    with hosts.more(5, (image.RUST_RELEASE,)) as members:
        yield members[3:]


@pytest.mark.slow
def test_main_tasks_work_with_uutils_and_sudo_rs(
    hosts: Hosts, two: list[dict[str, Any]], tmp_path: Path
) -> None:
    for said in hosts.each(VERSIONS, (PLAIN, HARDENED)).values():
        assert "uutils" in said
        assert "sudo-rs" in said
    project = Project(
        hosts,
        tmp_path,
        members=two,
        ssh={"user": "ops"},
        backup={"schedule": {"dir": BACKUPS}},
        release=archives(hosts, VERSION, NEW),
    )
    project.inv("deploy").ok()
    assert project.inv("deploy", "--json").ok().json()["changes"] == []

    project.inv("snapshot.schedule").ok()
    hosts.each(f"rm -f {BACKUPS}/*", (PLAIN, HARDENED))  # the first backup
    results = hosts.each(RUN_BACKUP, (PLAIN, HARDENED))
    assert set(results.values()) == {"Result=success"}
    files = "".join(hosts.each(f"ls {BACKUPS}", (PLAIN, HARDENED)).values())
    assert files.count(".db") == 1

    project.inv("remove-member", HARDENED, "--yes").ok()
    assert hosts.sh(HARDENED, REMAINS) == CLEAN
    project.inv("upgrade", f"--to={NEW}", "--no-canary").ok()


@pytest.mark.slow
def test_compressed_and_plain_blocks_survive_uutils_dd(
    hosts: Hosts, two: list[dict[str, Any]], tmp_path: Path
) -> None:
    """Each `dd` must read exactly its own block from the pipe."""
    hosts.sh(PLAIN, BARE)
    project = Project(hosts, tmp_path, members=two[:1], ssh={"user": "ops"})
    project.inv("deploy").ok()
    for number, source in enumerate(["/dev/urandom"] * 7 + ["/dev/zero"] * 7):
        hosts.sh(PLAIN, f"head -c 1000000 {source} >/run/big")
        project.etcdctl(PLAIN, f"put /big/{number} </run/big")
    then = kept.keys(project, PLAIN)
    name = project.inv("backup", "--json").ok().json()["name"]
    kept.wipe(project, PLAIN)
    project.inv("restore", name, "--yes").ok()
    assert kept.keys(project, PLAIN) == then


@pytest.mark.slow
def test_upgrade_and_downgrade_work_in_ambiguous_time_zones(
    hosts: Hosts, two: list[dict[str, Any]], tmp_path: Path
) -> None:
    """CST means both Shanghai and Chicago, and uutils' `date` does not know HKT."""
    lab.install(["tzdata"])
    hosts.sh(PLAIN, BARE)
    project = Project(
        hosts, tmp_path, members=two[:1], release=archives(hosts, VERSION, NEW)
    )
    project.inv("deploy").ok()
    for zone, task, to in (
        ("Asia/Shanghai", "upgrade", NEW),
        ("Asia/Hong_Kong", "downgrade", VERSION),
        ("Asia/Hong_Kong", "upgrade", NEW),
    ):
        root = Path(f"/proc/{hosts.pid(PLAIN)}/root")
        shutil.copy(ZONES / zone, root / "etc/localtime")
        project.inv(task, f"--to={to}", "--no-canary").ok()


@pytest.mark.slow
def test_sudo_with_a_password_on_a_hardened_host(
    hosts: Hosts, two: list[dict[str, Any]], tmp_path: Path
) -> None:
    hosts.sh(HARDENED, BARE)
    project = Project(hosts, tmp_path, members=two[1:], ssh={"user": "opspw"})
    project.env["ETCDOPS_SUDO_PASSWORD"] = SUDO_PASSWORD
    project.inv("deploy").ok()
    assert project.inv("deploy", "--json").ok().json()["changes"] == []


@pytest.mark.slow
def test_main_tasks_work_with_busybox(project: NewProject, hosts: Hosts) -> None:
    lab.install(["busybox-static"])
    names = lab.NAMES[:2]
    new = project(members=lab.members(*names), backup={"schedule": {"dir": BACKUPS}})
    for name in names:
        root = Path(f"/proc/{hosts.pid(name)}/root")
        shutil.copy("/bin/busybox", root / "usr/local/sbin")
    hosts.each(LINKS, names)
    new.inv("deploy").ok()
    assert new.inv("deploy", "--json").ok().json()["changes"] == []
    new.inv("snapshot.schedule").ok()
    assert set(hosts.each(RUN_BACKUP, names).values()) == {"Result=success"}
    new.inv("backup").ok()
    new.inv("restore", "latest", "--yes").ok()
    hosts.lab.off(names[1])
    new.inv("recover", "--yes").ok()
