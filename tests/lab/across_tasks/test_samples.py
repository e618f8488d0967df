"""Compatibility with the stores, projects and hosts that earlier versions created.

tests/compatibility/README.md describes the samples.
"""

import re
import shutil
from pathlib import Path

import pytest

from etcdops import paths
from tests.compatibility.stored import (
    each_sample,
    furnish,
    moments_of,
    put_host,
    put_hosts,
    put_project,
)
from tests.support.clients.application import DENIED, shop
from tests.support.clients.gateway import Gateway
from tests.support.cluster import kept
from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.services import podman

pytestmark = pytest.mark.slow

HOST = "etcd01"


@pytest.fixture
def desk(sample: Path, project: NewProject) -> Project:
    """Unpack the sample's project directory, with bare hosts."""
    new = project()
    put_project(sample, new.directory)
    furnish(new)
    return new


@pytest.fixture
def old(sample: Path, desk: Project, hosts: Hosts) -> Project:
    """Start the sample's member, but not its timers, which would delete the old WAL."""
    put_hosts(sample, desk)
    hosts.sh(HOST, "systemctl daemon-reload; systemctl start etcd")
    return desk


@each_sample("store")
def test_cluster_is_restored_from_the_store_alone(desk: Project, sample: Path) -> None:
    moments = moments_of(sample)
    desk.inv("restore", "latest", "--yes").ok()
    assert kept.keys(desk) == moments["last"]["keys"]
    assert desk.etcdctl(HOST, "user list") == "anna"
    desk.inv("restore", f"--at={moments['abandoned']['time']}", "--yes").ok()
    assert kept.keys(desk) == moments["abandoned"]["keys"]


@each_sample("folder")
def test_applications_regain_access_from_the_store_and_its_key(
    desk: Project, hosts: Hosts
) -> None:
    (desk.directory / "config.yaml").unlink()
    lost = (desk.directory / "pki").rename(desk.directory / "lost")
    flags = f"--from={desk.directory}/backups", f"--identity={desk.directory}/age.txt"
    desk.inv("init", *flags).ok()
    desk.inv("restore", "latest", "--yes").ok()
    assert shop(desk, hosts, "get /shop/name", HOST) == "helios"
    patroni = Gateway(lost / "clients/patroni")
    patroni.log_in()
    assert patroni.put("/service/a") == ""
    assert hosts.sh(HOST, "systemctl is-active etcdops-backup.timer") == "active"


@each_sample("received")
def test_host_accepts_the_current_directory_and_refuses_an_older_one(
    old: Project, hosts: Hosts
) -> None:
    process = hosts.sh(HOST, "pidof etcd")
    old.inv("deploy").ok()
    assert hosts.sh(HOST, "pidof etcd") == process

    # Without the store's records, only the host knows about the later change.
    shutil.rmtree(old.directory / "backups/folder")
    shutil.rmtree(old.directory / "pki")
    for name in ("pki", "config.yaml"):
        (old.directory / "old" / name).rename(old.directory / name)
    old.refuses(3, task=["deploy", "--yes"], kind="stale-directory")


@each_sample("pending")
def test_start_rolls_back_the_unit_and_starts_the_dependent(
    desk: Project, sample: Path, hosts: Hosts
) -> None:
    put_hosts(sample, desk)
    # The record of the dependents is valid only until the next boot.
    boot_id = hosts.sh(HOST, "cat /proc/sys/kernel/random/boot_id")
    this_boot = f"s/^etcd.service [^ ]*/etcd.service {boot_id}/"
    hosts.sh(HOST, f"sed -i '{this_boot}' /var/lib/etcdops-dependents")
    hosts.sh(HOST, "systemctl daemon-reload")
    desk.inv("start").failed(4, "ExecStartPre")
    desk.inv("health").ok()
    hosts.sh(
        HOST, "systemctl is-active test-shop && rm /etc/systemd/system/test-shop.*"
    )


@each_sample("adopted")
def test_adopted_cluster_keeps_its_guard_on_new_hosts(
    old: Project, hosts: Hosts
) -> None:
    assert old.inv("deploy", "--json").ok().json()["restarted"] == []
    hosts.bare()
    old.inv("restore", "latest", "--yes").ok()
    assert old.inv("get", "/shop/name").ok().lines == ["helios"]
    hosts.sh(HOST, f"test -e {paths.GUARD}")


@each_sample("inherited")
def test_destroy_keeps_the_files_of_the_old_installation(
    desk: Project, sample: Path, hosts: Hosts
) -> None:
    put_hosts(sample, desk)
    try:
        hosts.sh(HOST, "systemctl daemon-reload")
        desk.inv("destroy", "--delete-data", "--yes").ok()
        hosts.sh(HOST, f"test ! -e {paths.CONF}")
        hosts.sh(HOST, "ls /etc/etcd/ssl/ca.pem /opt/etcd/*/before-etcdops/etcd")
    finally:
        hosts.sh(HOST, "rm -rf /opt/etcd")  # a reset keeps the releases


@each_sample("applications")
def test_applications_keep_their_access(old: Project, hosts: Hosts) -> None:
    process = hosts.sh(HOST, "pidof etcd")
    old.inv("deploy").ok()
    assert hosts.sh(HOST, "pidof etcd") == process
    clients = old.inv("client.list", "--json").ok().json()["clients"]
    assert [client["agrees"] for client in clients] == [True, True]
    assert shop(old, hosts, "put /shop/a 1", HOST) == "OK"
    assert DENIED in shop(old, hosts, "put /service/a 1", HOST)
    old.inv("client.add", "patroni").ok()
    patroni = Gateway(old.directory / "pki/clients/patroni")
    patroni.log_in()
    assert patroni.put("/service/a") == ""


@each_sample("records")
def test_recorded_times_and_revocations_remain_valid(
    old: Project, sample: Path, hosts: Hosts
) -> None:
    at = moments_of(sample)["on the host"]["time"]
    assert old.inv("get", "/shop/name", f"--at={at}").ok().lines == ["eos"]
    process = hosts.sh(HOST, "pidof etcd")
    old.inv("deploy").ok()
    assert hosts.sh(HOST, "pidof etcd") == process
    old.inv("client.add", "other", "--prefix=/other/", "--unenforced").ok()
    old.inv("client.revoke", "other", "--yes").ok()  # rewrites the revocation list
    put = "put /shop/a 1 --command-timeout=2s"
    revoked = f"set -a; . /etc/shop/etcd.env; /usr/local/bin/etcdctl {put} || echo no"
    assert hosts.sh(HOST, revoked) == "no"
    hosts.sh(HOST, "journalctl -u etcd _PID=$(pidof etcd) | grep -q 'serial.*revoked'")


@each_sample("kept_log")
def test_compacted_value_is_read_from_the_retained_wal(
    old: Project, sample: Path
) -> None:
    at = moments_of(sample)["compacted"]["time"]
    assert old.inv("get", "/shop/name", f"--at={at}").ok().lines == ["helios"]


@each_sample("missing_writes")
def test_missing_writes_are_reported_and_restored(old: Project) -> None:
    said = old.inv("status").failed(5, phrase("writes are missing")).stderr
    (name,) = re.findall(r"inv restore (prod-[\w-]+)", said)
    old.inv("restore", name, "--yes").ok()
    assert kept.keys(old) == {"/shop/name": "helios"}


@each_sample("restored")
def test_unsaved_data_is_stored_and_authentication_outlives_the_hosts(
    desk: Project, sample: Path, hosts: Hosts
) -> None:
    put_hosts(sample, desk)
    hosts.each("systemctl daemon-reload")
    desk.inv("destroy", "--delete-data", "--yes").ok()
    values = {
        desk.inv("get", "/shop/name", f"--snapshot={rescue}").ok().stdout.strip()
        for rescue in desk.directory.glob("backups/*-rescue.db")
    }
    assert {"selene", "eos"} <= values
    (protected,) = desk.directory.glob("backups/*.keep")
    desk.inv("restore", protected.stem, "--yes").ok()
    assert "Authentication Status: true" in desk.etcdctl(HOST, "auth status")


@pytest.mark.third_party
@each_sample("container")
def test_adopted_container_from_an_earlier_version_still_works(
    desk: Project, sample: Path, hosts: Hosts, tmp_path: Path
) -> None:
    with podman.host_with_podman(hosts, tmp_path):
        put_host(sample, hosts, podman.HOST)
        hosts.sh(podman.HOST, f"systemctl daemon-reload; {podman.START}")
        hosts.eventually(lambda: desk.inv("health").code == 0)
        assert desk.inv("get", "/shop/name").ok().lines == ["helios"]
        desk.inv("backup").ok()
        desk.inv("snapshot.schedule").ok()
        desk.inv("restart").failed(3, "Podman")
        assert "managed-elsewhere" in desk.refusal_kinds()
