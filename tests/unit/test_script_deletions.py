"""Which files the host scripts select for deletion.

Each table maps a path on a fake host to whether it is deleted. The tests of backup.sh,
old-wal.sh and host-remains.sh are next to those of their tasks.
"""

import os
import re
import time
from collections.abc import Mapping
from contextlib import contextmanager

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import HostError
from etcdops.remote.ssh import Host
from etcdops.tasks.members.clean_host import MEMBER_FILES, remove_member
from etcdops.tasks.restore.host_steps import step
from tests.support.fakes.hosts import FIRST_PID, FakeHost, FakeHosts
from tests.support.host_script_sources import SCRIPTS

pytestmark = pytest.mark.linux

HOME = "/var/lib/etcd"


@pytest.fixture
def host(fake_hosts: FakeHosts) -> FakeHost:
    return fake_hosts["etcd01"]


@pytest.fixture
def ssh(fake_hosts: FakeHosts) -> Host:
    return fake_hosts.run().fleet["etcd01"]


@contextmanager
def deleting(host: FakeHost, is_deleted: Mapping[str, bool]):
    """Create the files, and check which of them the block deletes."""
    for path in is_deleted:
        host.put(path)
    yield
    assert {path: not host.path(path).exists() for path in is_deleted} == is_deleted


def excerpt(script: str, pattern: str) -> str:
    """Return one statement of a script that cannot run on a fake host as a whole."""
    (statement,) = re.findall(pattern, SCRIPTS[script], re.MULTILINE | re.DOTALL)
    return statement


def test_wal_is_deleted_only_with_the_data_that_owns_it(
    host: FakeHost, ssh: Host
) -> None:
    in_use = "/srv/etcd-20260103T000000Z"
    is_deleted = {
        "/srv/etcd-20260101T000000Z": True,
        "/srv/etcd-takeover": True,
        "/srv/etcd-wal": False,  # etcdops did not create it
        "/srv": False,
        in_use: False,
    }
    host.link(f"{paths.DATA_DIR}/member/log", in_use)
    for number, log in enumerate(is_deleted):
        host.link(f"{HOME}/aside-1/{number}/member/log", log)
    files = {f"{log}/0.wal": is_deleted[log] for log in is_deleted}
    files |= {f"{HOME}/aside-1/db": True, f"{HOME}/aside-10/db": False}
    with deleting(host, files):
        step(ssh, "drop", "1")


def test_new_restore_deletes_only_restores_that_changed_nothing(
    host: FakeHost, ssh: Host
) -> None:
    is_deleted = {
        f"{HOME}/restore-1/new/db": True,
        f"{HOME}/restore-2/swapping": False,
        f"{HOME}/restore-2/old/db": False,
        f"{HOME}/restore-notes": False,
        f"{HOME}/aside-1/db": False,
        f"{paths.DATA_DIR}/db": False,
    }
    # The size is too large for any disk, so the step stops after its cleanup.
    with deleting(host, is_deleted), pytest.raises(HostError, match="needed to"):
        step(ssh, "stage", "3", str(1 << 55), "", "", "etcdutl")


def test_removing_a_member_deletes_its_keys_but_no_unmanaged_files(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    is_deleted = dict.fromkeys(MEMBER_FILES, True) | {
        "/etc/etcd/written.sha256": True,
        "/etc/etcd/ssl/server-key.pem.before-20260101T000000Z": True,
        "/etc/etcd/ssl/peer.pem.before-20260101T000000Z": True,
        "/etc/etcd/ssl/client-key.pem.before-20260101T000000Z": True,
        "/etc/etcd/adopted/etc/etcd/ssl/server-key.pem": False,
        "/etc/etcd/adopted/etc/etcd/ssl/ca-key.pem": True,
        "/etc/etcd/ssl/ca-key.pem": False,
        "/var/lib/etcdops/times": True,
        "/etc/etcd/ssl/server.pem.mine": False,
        "/etc/etcd/ssl/calico-key.pem": False,
        "/etc/etcd/adopted/etc/default/etcd": False,
        "/var/backups/etcd/prod-20260101T000000Z-r1.db": False,
        f"{HOME}/aside-1/db": False,
    }
    host.put(f"{paths.DATA_DIR}/db", "data")
    with deleting(host, is_deleted):
        remove_member(fake_hosts.run(), "etcd01")
    (moved,) = host.path(HOME).glob("aside-*-etcd01/default.etcd/db")
    assert moved.read_text() == "data"


@pytest.mark.parametrize("is_mount_point", [False, True])
def test_removing_a_member_twice_keeps_its_data(
    fake_hosts: FakeHosts, host: FakeHost, is_mount_point: bool
) -> None:
    host.put(f"{paths.DATA_DIR}/db", "data")
    if is_mount_point:
        host.program("stat", 'echo "$*"')  # a different device for each path
    for _ in range(2):
        remove_member(fake_hosts.run(), "etcd01")
        (database,) = host.path(HOME).rglob("db")
        assert (database.parent == host.path(paths.DATA_DIR)) == is_mount_point


@pytest.mark.parametrize("with_times", [False, True])
def test_removing_a_schedule_keeps_the_backups_and_the_wal(
    host: FakeHost, ssh: Host, with_times: bool
) -> None:
    files = [*paths.BACKUP_FILES, *(paths.TIMES_FILES if with_times else ())]
    is_deleted = dict.fromkeys(files, True) | {
        f"{paths.DATA_DIR}/member/old-wal/0.wal": with_times,
        "/var/lib/etcdops/times.cluster": with_times,
        f"{paths.DATA_DIR}/member/wal/1.wal": False,
        "/var/lib/etcdops/upkeep": False,
        "/var/backups/etcd/prod-20260101T000000Z-r1.db": False,
    }
    with deleting(host, is_deleted):
        ssh.run(host_scripts.REMOVE_SCHEDULE, *files)


def test_removing_metrics_keeps_the_files_of_other_exporters(
    host: FakeHost, ssh: Host
) -> None:
    unit = "/etc/systemd/system/etcdops-metrics.service"
    host.put(unit, "Environment=ETCDOPS_TEXTFILES=/srv/textfiles\n")
    is_deleted = {
        "/srv/textfiles/etcdops.prom": True,
        "/usr/local/lib/etcdops/metrics": True,
        "/var/lib/etcdops/upkeep": True,
        "/srv/textfiles/apt.prom": False,
        "/usr/local/lib/etcdops/backup": False,
        "/var/lib/etcdops/times": False,
    }
    with deleting(host, is_deleted):
        ssh.run(host_scripts.REMOVE_METRICS)


@pytest.mark.parametrize(
    ("script", "prefix", "suffix"),
    [
        ("replay", ".etcdops-replay", ".abcdefgh"),
        ("save-stopped-member", ".etcdops-salvage", ""),
    ],
)
def test_work_directory_is_deleted_only_if_its_process_has_exited(
    host: FakeHost, ssh: Host, script: str, prefix: str, suffix: str
) -> None:
    loop = excerpt(script, rf"^for \w+ in \S+{prefix}.*?^done$")
    is_deleted = {
        f"{HOME}/{prefix}.{FIRST_PID}{suffix}/db": True,
        f"{HOME}/{prefix}.{FIRST_PID + 1}{suffix}/db": False,
        f"{paths.DATA_DIR}/db": False,
    }
    kill = f'kill() {{ [ "$*" = "-0 {FIRST_PID + 1}" ]; }}'
    with deleting(host, is_deleted):
        ssh.run(f"{kill}\nhome=$1\n{loop}", HOME)


@pytest.mark.parametrize(
    ("script", "prefix", "minutes"),
    [
        ("apply", "/opt/.etcdops", 60),
        ("snapshot", "/var/tmp/.etcdops-snapshot", 90),
        ("snapshot", f"{HOME}/.etcdops-snapshot", 90),
    ],
)
def test_work_directory_is_deleted_only_when_it_is_old(
    host: FakeHost, ssh: Host, script: str, prefix: str, minutes: int
) -> None:
    # A fake host does not redirect /dev.
    find = excerpt(script, r"^find /.*?\{\} \+").replace("/dev/shm", "/run")
    parent, name = os.path.split(prefix)
    table = [
        (f"{prefix}.old", minutes + 2, True),
        (f"{prefix}.recent", minutes - 2, False),
        (f"{parent}/other", minutes + 2, False),
        (f"{parent}/nested/{name}.old", minutes + 2, False),
    ]
    with deleting(host, {f"{path}/db": is_deleted for path, _, is_deleted in table}):
        for path, age, _ in table:
            os.utime(host.path(path), (time.time() - 60 * age,) * 2)
        ssh.run(find)
