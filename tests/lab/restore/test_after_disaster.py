"""Behavior after a full disk, a lost project directory or lost hosts."""

import shutil
import signal
from pathlib import Path

import pytest

from tests.support.cluster.restarts import PROCESS
from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase

pytestmark = pytest.mark.slow

DATA = "/var/lib/etcd"
OLD_WAL = f"{DATA}/default.etcd/member/old-wal"
TIMES = "systemctl start etcdops-times.service"
# Fills the disk with a retained WAL file. To start, etcd needs 64 MB more than it
# occupies while it is stopped.
FILL = f"""
systemctl stop etcdops-times.timer etcd
dd if=/dev/zero of={OLD_WAL}/00000000000000ff-0.wal bs=1M count=400 2>/dev/null
chown -R etcd: {OLD_WAL}
"""
NO_REBOOT = '#!/bin/sh\n[ "$2" = reboot ] || exec /usr/bin/systemctl "$@"'


def test_old_wal_files_are_deleted_when_the_disk_is_full(
    cluster: Project, hosts: Hosts
) -> None:
    name = "etcd02"
    hosts.change_disk(name, f"mount -t tmpfs -o size=300M,mode=700 tmpfs {DATA}")
    try:
        hosts.eventually(lambda: hosts.sh(name, f"{TIMES}; ls {OLD_WAL}", check=False))
        hosts.sh(name, FILL)
        hosts.sh(name, TIMES)
        assert "ff-0.wal" not in hosts.sh(name, f"ls {OLD_WAL}")

        hosts.sh(name, FILL)
        (hint,) = cluster.inv("status", "--json").failed(5).json()["reasons"]
        assert phrase("old WAL files") in hint
        cluster.inv("start").ok()
        assert "ff-0.wal" not in hosts.sh(name, f"ls {OLD_WAL}")
    finally:
        hosts.change_disk(name, f"umount {DATA}")
        hosts.sh(name, "systemctl start etcdops-times.timer")

    processes = hosts.each(PROCESS)
    cluster.config.setdefault("backup", {})
    with cluster.changed("backup", old_wal_percent=0):
        cluster.inv("deploy").ok()
        assert set(hosts.each(f"{TIMES}; ls -d {OLD_WAL}; true").values()) == {""}
    cluster.inv("deploy").ok()
    assert hosts.each(PROCESS) == processes


def test_adopt_recreates_a_lost_config(
    cluster: Project, hosts: Hosts, tmp_path: Path
) -> None:
    new = Project(hosts, tmp_path)
    address = new.config.pop("members")[0]["address"]
    lines = [f"{name}: {new.config[name]}\n" for name in ("ssh", "release")]
    (tmp_path / "config.yaml").write_text("".join(lines))
    new.inv("adopt", address).ok()
    shutil.copytree(cluster.directory / "pki", tmp_path / "pki")
    assert new.inv("deploy", "--dry-run").ok().lines == [phrase("nothing to do")]


def test_tasks_do_not_hang_on_hosts_that_stay_off(
    cluster: Project, hosts: Hosts
) -> None:
    others = ("etcd02", "etcd03")
    try:
        with cluster.changed("ssh", connect_timeout=60):
            hosts.put("etcd03", "/usr/local/sbin/systemctl", NO_REBOOT)
            reboot = cluster.start("reboot", "etcd03")
            hosts.eventually(lambda: phrase("has not booted") in reboot.complaints)
            hosts.sh("etcd03", "rm /usr/local/sbin/systemctl")
            hosts.lab.off("etcd03")
            reboot.signal(signal.SIGINT)
            reboot.end(20).failed(130)

        hosts.lab.off("etcd02")
        hosts.sh("etcd01", "systemctl stop etcd; systemctl start --no-block etcd")
        for task in ("restore-keys / --revision=1 --dry-run", "put /a 1"):
            cluster.inv(*task.split()).failed(1, phrase("no quorum: no member"))
    finally:
        for name in others:
            hosts.lab.on(name)
    hosts.eventually(lambda: cluster.inv("health").code == 0)
