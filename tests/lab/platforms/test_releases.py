"""A cluster in which each host runs a different Debian release.

The hosts therefore differ in systemd, the shell and coreutils.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import kept
from tests.support.cluster.findings import calm
from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase

pytestmark = pytest.mark.slow

NAMES = ("etcd04", "etcd05", "etcd06")
RELEASES = ("bullseye", "forky", "trixie")  # most other tests have bookworm
WHICH = (
    '. /etc/os-release && echo "$VERSION_CODENAME" && systemctl --version | sed -n'
    ' "1s/^systemd \\([0-9]*\\).*/\\1/p"'
)
EXE = "readlink /proc/$(systemctl show etcd --property=MainPID --value)/exe"
RUN_BACKUP = (
    "systemctl start etcdops-backup.service; systemctl show --property=Result"
    " etcdops-backup.service"
)


@pytest.fixture(scope="module")
def three(hosts: Hosts) -> Iterator[list[dict[str, Any]]]:
    """Create one extra host per release, and yield their members section."""
    with hosts.more(6, RELEASES) as members:
        yield members[3:]


@pytest.fixture(scope="module")
def mixed(
    hosts: Hosts, three: list[dict[str, Any]], tmp_path_factory: pytest.TempPathFactory
) -> Project:
    """Deploy a cluster on those hosts through sudo."""
    project = Project(
        hosts, tmp_path_factory.mktemp("mixed"), members=three, ssh={"user": "ops"}
    )
    project.inv("deploy").ok()
    return project


def test_hosts_differ_in_debian_release_and_systemd(
    hosts: Hosts, three: list[dict[str, Any]]
) -> None:
    releases, systemds = zip(
        *(said.split() for said in hosts.each(WHICH, NAMES).values()), strict=True
    )
    assert releases == RELEASES
    assert len(set(systemds)) == len(NAMES)
    assert [machine.release for machine in hosts.lab.status()][3:] == list(RELEASES)


def test_deploy_is_idempotent_and_verify_passes(mixed: Project) -> None:
    mixed.inv("deploy").ok()
    assert (
        mixed.inv("deploy", "--dry-run")
        .ok()
        .lines[-1]
        .startswith(phrase("nothing to do"))
    )
    mixed.healthy()
    assert " passed" in mixed.start("verify").end(600).ok().stdout


def test_restart_backup_and_restore(mixed: Project) -> None:
    kept.fill(mixed, "before", name=NAMES[0])
    restarted = mixed.inv("restart", "--json").ok().json()["restarted"]
    assert sorted(restarted) == list(NAMES)
    mixed.inv("backup").ok()
    mixed.inv("snapshot.verify", "latest", "--drill").ok()
    kept.fill(mixed, "after", name=NAMES[0])
    mixed.inv("restore", "latest", "--yes").ok()
    mixed.healthy()
    calm(mixed.inv("doctor", "--json"))
    prefixes = {
        key.rpartition("/")[0]
        for key in kept.keys(mixed, NAMES[0])
        if key.startswith(kept.PREFIX)
    }
    assert prefixes == {f"{kept.PREFIX}before"}


def test_exactly_one_host_takes_the_scheduled_backup(
    mixed: Project, hosts: Hosts
) -> None:
    mixed.inv("snapshot.schedule").ok()
    hosts.each("rm -f /var/backups/etcd/*", NAMES)  # the first backup
    assert set(hosts.each(RUN_BACKUP, NAMES).values()) == {"Result=success"}
    files = "".join(hosts.each("ls /var/backups/etcd", NAMES).values()).split()
    assert sorted(Path(name).suffix for name in files) == [".db", ".json"]
    mixed.inv("snapshot.unschedule").ok()


def test_etcd_starts_at_boot(mixed: Project, hosts: Hosts) -> None:
    for name in NAMES:
        hosts.lab.off(name)
    mixed.inv("health").failed(4)
    for name in NAMES:
        hosts.lab.on(name)
    hosts.eventually(lambda: mixed.inv("health").code == 0, 120)


def test_rejected_setting_is_reported_before_the_start_timeout(mixed: Project) -> None:
    """systemd keeps restarting etcd, but deploy does not wait for it."""
    mixed.inv("stop", "--yes").ok()
    with (
        mixed.changed("cluster", settings={"log-level": "many"}),
        mixed.changed("ssh", command_timeout=600),
    ):
        mixed.inv("deploy").failed(
            4, f"error: {', '.join(NAMES)}: ", "panic: unrecognized level"
        )
    mixed.inv("deploy").ok()


@pytest.mark.parametrize("name", (NAMES[0], NAMES[-1]))
def test_probe_waits_for_a_process_that_systemd_just_forked(
    mixed: Project, hosts: Hosts, name: str
) -> None:
    """Before exec, the process has the environment of systemd or systemd-executor."""
    drop_in = "/run/systemd/system/etcd.service.d/input.conf"
    hosts.put(name, drop_in, "[Service]\nStandardInput=file:/run/never", 0o644)
    hosts.sh(
        name,
        "mkfifo /run/never; systemctl daemon-reload; systemctl restart --no-block etcd",
    )
    hosts.eventually(lambda: "/systemd/" in hosts.sh(name, EXE, check=False))
    held = hosts.hold(name, "sleep")
    run = mixed.start("configure", "--dry-run")
    held.reached()
    hosts.sh(name, ": >/run/never")
    hosts.eventually(lambda: hosts.sh(name, EXE, check=False).endswith("/etcd"))
    held.release()
    assert run.end().ok().lines[-1].startswith(phrase("nothing to do"))
    hosts.sh(
        name,
        f"rm {drop_in} /run/never /usr/local/sbin/sleep; systemctl daemon-reload;"
        " systemctl restart etcd",
    )


def test_process_that_exits_during_the_probe_is_ignored(
    mixed: Project, hosts: Hosts
) -> None:
    """An etcd that keeps crashing must not be mistaken for an unmanaged one."""
    name = NAMES[0]
    held = hosts.hold(name, "tr")
    run = mixed.start("configure", "--dry-run")
    held.reached()
    hosts.sh(name, "systemctl stop etcd")
    held.release()
    assert run.end().ok().lines[-1].startswith(phrase("nothing to do"))
    hosts.sh(name, "rm /usr/local/sbin/tr; systemctl start etcd")
