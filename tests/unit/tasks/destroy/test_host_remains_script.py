"""Which files host-remains.sh deletes on a host."""

import json
import os

import pytest

from etcdops.errors import HostsFailed
from etcdops.tasks.destroy import leftovers
from tests.support.builders.cluster_state import address, config
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

BACKUPS = "/var/backups/etcd"


def put_backup(
    host: FakeHost, cluster: str, revision: int = 5, at: str = address("etcd01")
) -> set[str]:
    """Write a scheduled backup of a member at this address, and return its paths."""
    path = f"{BACKUPS}/{cluster}-20260101T000000Z-r{revision}"
    members = [{"peer_urls": [f"https://{at}:2380"]}]
    host.put(f"{path}.json", json.dumps({"cluster": cluster, "members": members}))
    host.put(f"{path}.db")
    return {f"{path}.json", f"{path}.db"}


def put_old_data(host: FakeHost, directory: str, cluster: str) -> set[str]:
    path = f"{directory}/etc/etcd/identity.json"
    host.put(path, json.dumps({"cluster": cluster}))
    return {path}


def deleted_by_prod(fake_hosts: FakeHosts) -> set[str]:
    host = fake_hosts["etcd01"]
    before = {*host.files()}
    run = fake_hosts.run(config(name="prod"))
    run.fleet.all(lambda host: leftovers.delete_data(run.config, host), ["etcd01"])
    return before - {*host.files()}


def test_files_of_other_clusters_stay(fake_hosts: FakeHosts) -> None:
    host = fake_hosts["etcd01"]
    ours = put_backup(host, "prod")
    ours |= put_old_data(host, "/var/lib/etcd/aside-1", "prod")
    ours |= put_old_data(host, "/var/lib/etcd.old-20260101T000000Z", "prod")
    put_backup(host, "prod", 6, at="192.0.2.200")
    for other in ("prod-eu", "eu-prod", "prod-20260101"):
        put_backup(host, other)
        put_old_data(host, f"/var/lib/etcd/aside-{other}", other)
    assert deleted_by_prod(fake_hosts) == ours


@pytest.mark.parametrize(
    "marker", [".gitignore", "timelines/a", "log/a", "folder/a", "a.keep"]
)
def test_store_in_the_backup_directory_stays(fake_hosts: FakeHosts, marker) -> None:
    put_backup(fake_hosts["etcd01"], "prod")
    fake_hosts["etcd01"].put(f"{BACKUPS}/{marker}")
    assert deleted_by_prod(fake_hosts) == set()


@pytest.mark.parametrize("field", ['"entry": 9', '"hash": 12', '"encrypted": true'])
def test_store_without_marker_files_stays(fake_hosts: FakeHosts, field: str) -> None:
    put_backup(fake_hosts["etcd01"], "prod")
    fake_hosts["etcd01"].put(f"{BACKUPS}/other-20260101T000000Z-r1.json", field)
    assert deleted_by_prod(fake_hosts) == set()


def test_only_unused_data_is_deleted(fake_hosts: FakeHosts) -> None:
    is_deleted = {
        "/var/lib/etcd/aside-1/default.etcd/db": True,
        "/var/lib/etcd/restore-1/old/db": True,
        "/var/lib/etcd.old-20260101T000000Z/db": True,
        "/var/lib/etcd/default.etcd/db": False,
        "/var/lib/etcd/my-copy/db": False,
        "/var/lib/etcd.old-mine/db": False,
        "/var/lib/etcd/aside-2/store/prod-20260101T000000Z-r5.json": False,
        f"{BACKUPS}/prod-20260101T000000Z-r5.db": False,  # it has no manifest
        f"{BACKUPS}/notes.txt": False,
    }
    for path in is_deleted:
        fake_hosts["etcd01"].put(path)
    expected = {path for path in is_deleted if is_deleted[path]}
    assert deleted_by_prod(fake_hosts) == expected


@pytest.mark.parametrize(
    "aside", ["/var/lib/etcd/aside-2", "/var/lib/etcd.old-20260101T000000Z/aside-2"]
)
def test_unsaved_data_prevents_any_deletion(fake_hosts: FakeHosts, aside: str) -> None:
    host = fake_hosts["etcd01"]
    ours = put_backup(host, "prod")
    ours |= put_old_data(host, "/var/lib/etcd/aside-1", "prod")
    ours |= put_old_data(host, aside, "prod")
    host.put(f"{aside}/unsaved")
    with pytest.raises(HostsFailed) as failed:
        deleted_by_prod(fake_hosts)
    assert f"{aside} has no rescue backup" in failed.value.summary

    os.remove(host.path(f"{aside}/unsaved"))
    assert deleted_by_prod(fake_hosts) == ours


def test_unsaved_data_of_another_cluster_is_no_obstacle(fake_hosts: FakeHosts) -> None:
    host = fake_hosts["etcd01"]
    ours = put_old_data(host, "/var/lib/etcd/aside-1", "prod")
    put_old_data(host, "/var/lib/etcd/aside-2", "other")
    host.put("/var/lib/etcd/aside-2/unsaved")
    assert deleted_by_prod(fake_hosts) == ours


def test_uninstall_removes_only_our_releases_and_links(fake_hosts: FakeHosts) -> None:
    host = fake_hosts["etcd01"]
    is_deleted = {
        "/opt/.etcdops.Ab3dEf7h/f0": True,
        "/opt/.etcdops.conf": False,
        "/opt/etcd/3.5.9/archive.sha256": True,
        "/opt/etcd/3.6.16/archive.sha256": True,
        "/opt/etcd/3.6.16/etcd": True,
        "/opt/etcd/custom/etcdctl": False,
        "/srv/release/archive.sha256": False,
        "/usr/local/bin/etcdutl": False,
        "/var/lib/etcd/aside-1/db": False,
    }
    links = {
        "/opt/etcd/current": ("/opt/etcd/3.6.16", True),
        "/opt/etcd/linked": ("/srv/release", False),
        "/usr/local/bin/etcd": ("/opt/etcd/current/etcd", True),
        "/usr/local/bin/etcdctl": ("/opt/etcd/custom/etcdctl", False),
    }
    for path in is_deleted:
        host.put(path)
    for path, (target, is_ours) in links.items():
        host.link(path, target)
        is_deleted[path] = is_ours
    run = fake_hosts.run()
    leftovers.uninstall(run.config, run.fleet["etcd01"])
    assert {
        path: not os.path.lexists(host.path(path)) for path in is_deleted
    } == is_deleted


@pytest.mark.parametrize(
    ("home", "other_file", "is_ours"),
    [
        ("/var/lib/etcd", "/etc/etcd/etcd.conf", True),
        ("/home/etcd", "/etc/etcd/etcd.conf", False),
        ("/var/lib/etcd", "/etc/etcd/adopted/etcd.conf", False),
    ],
)
def test_account_is_deleted_only_if_etcdops_created_it(
    fake_hosts: FakeHosts, home: str, other_file: str, is_ours: bool
) -> None:
    host = fake_hosts["etcd01"]
    host.put(other_file)
    host.put("/etc/account")
    host.program("getent", f"echo etcd:x:999:999::{home}:/usr/sbin/nologin")
    host.program("userdel", "rm /etc/account")
    # A fake host sees the real /usr/bin, where a package may have installed etcd.
    is_ours &= not os.path.exists("/usr/bin/etcd")
    assert deleted_by_prod(fake_hosts) == ({"/etc/account"} if is_ours else set())
