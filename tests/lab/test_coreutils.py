"""Hosts that have other coreutils than those of GNU, and another sudo."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdops.tasks.lab import image
from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests import hosts as lab
from tests.hosts import BARE, NEW, VERSION, Hosts, Project
from tests.lab import kept
from tests.lab.conftest import NewProject
from tests.lab.members import CLEAN, REMAINS
from tests.lab.releases import archives

PLAIN, HARDENED = "etcd04", "etcd05"
BACKUPS = "/var/new/backups/etcd"
VERSIONS = "stat --version | head -n 1; sudo --version"
RUN_BACKUP = (
    "systemctl start etcdops-backup.service; systemctl show --property=Result"
    " etcdops-backup.service"
)
ZONES = Path("/usr/share/zoneinfo")
# Links to busybox for what coreutils has and busybox, too. Not for what starts other
# programs: it would take those from busybox, and the shell as well.
LINKS = """
cd /usr/local/sbin
for program in $(dpkg -L coreutils | sed -n 's|.*/s*bin/||p'); do
    case $program in env | nice | nohup | timeout) continue ;; esac
    ! ./busybox --list | grep -qxF "$program" || ln -s busybox "$program"
done
"""


@pytest.fixture(scope="module")
def two(hosts: Hosts) -> Iterator[list[dict[str, Any]]]:
    """The members section for two hosts with the coreutils and the sudo that Ubuntu
    has since 25.10."""
    with hosts.more(5, (image.RUST_RELEASE,)) as members:
        yield members[3:]


def test_deploy_backup_remove_and_upgrade(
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
def test_packed_and_plain_blocks(
    hosts: Hosts, two: list[dict[str, Any]], tmp_path: Path
) -> None:
    """Each `dd` must read its block of a pipe, and not a byte of the next."""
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
def test_upgrade_and_downgrade_in_time_zones_with_odd_names(
    hosts: Hosts, two: list[dict[str, Any]], tmp_path: Path
) -> None:
    """CST is the time of Shanghai, and also that of Chicago. The `date` of uutils does
    not know HKT."""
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
def test_busybox(project: NewProject, hosts: Hosts) -> None:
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
