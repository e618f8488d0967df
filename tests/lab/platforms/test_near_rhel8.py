"""Hosts that approximate RHEL 8 with packages from Debian and conda-forge.

| program   | RHEL 8 | here  |
|-----------|--------|-------|
| systemd   | 239    | 247   |
| firewalld | 0.9    | 0.9   |
| bash, sh  | 4.4    | 4.4   |
| coreutils | 8.30   | 8.31  |
| gawk      | 4.2    | 5.1   |
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.tasks.lab import network
from etcdops.tasks.lab.host_kind import ENTERPRISE
from tests.support.cluster import kept, scheduled_backups
from tests.support.hosts import START_FIREWALLD, Hosts, Project
from tests.support.scenarios.main_job import main_job
from tests.support.services.conda import conda_programs

LOST, NEW = BOTH = ("etcd04", "etcd05")
PACKAGES = ("bash=4.4", "coreutils=8.31", "gawk=5.1")
REPLACE_PROGRAMS = """
for program in $(dpkg -L coreutils bash | grep 'bin/') /usr/bin/awk; do
    older=/opt/rhel8/bin/${program##*/}
    [ ! -e "$older" ] || ln -sf "$older" "$program"
done
"""
VERSIONS = {
    "systemctl": "systemd 247",
    "firewall-cmd": "0.9.",
    "sh": "bash, version 4.4.",
    "stat": "coreutils) 8.31",
    "awk": "GNU Awk 5.1.",
}

pytestmark = pytest.mark.third_party


@pytest.fixture
def near_rhel8(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    """A project for two such hosts, whose firewalls allow only SSH."""
    programs = conda_programs("near-rhel8", *PACKAGES)
    with hosts.more(5, ["bullseye"], [ENTERPRISE]):
        for name in BOTH:
            target = Path(f"/proc/{hosts.pid(name)}/root/opt/rhel8")
            for directory in ("bin", "lib"):
                shutil.copytree(
                    programs.parent / directory, target / directory, symlinks=True
                )
        hosts.each(REPLACE_PROGRAMS, BOTH)
        hosts.each(START_FIREWALLD, BOTH)
        hosts.each("dnf -y install tar", BOTH)
        yield Project(
            hosts,
            tmp_path,
            ssh={"user": "ops", "command_timeout": 120, "connect_timeout": 10},
            firewall={"clients": [f"{network.IPV4}.0/24"]},
        )


def test_main_job_and_host_scripts_work_with_old_tools(
    near_rhel8: Project, hosts: Hosts
) -> None:
    project = near_rhel8
    for program, version in VERSIONS.items():
        assert version in hosts.sh(LOST, f"{program} --version")
    main_job(project, LOST, NEW)

    # Only the host has these writes, because no archiver runs.
    kept.fill(project, "wanted", name=NEW)
    wanted = kept.keys(project, NEW)
    revision = kept.revision(project, NEW)
    kept.wipe(project, NEW)
    project.inv("restore", f"--revision={revision}", "--yes").ok()
    assert kept.keys(project, NEW) == wanted

    project.inv("snapshot.schedule").ok()
    assert hosts.sh(NEW, scheduled_backups.START) == "success"
    project.inv("reboot", NEW).ok()
    project.inv("health").ok()
