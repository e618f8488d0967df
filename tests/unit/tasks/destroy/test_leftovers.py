"""Which files `destroy --delete-data` deletes on a host."""

from __future__ import annotations

import json

import pytest

from etcdops.tasks.destroy import leftovers
from tests.unit.build import address, config
from tests.unit.fake_host import FakeHost, FakeHosts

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


@pytest.mark.parametrize("marker", [".gitignore", "timelines/a", "log/a", "folder/a"])
def test_store_in_the_backup_directory_stays(fake_hosts: FakeHosts, marker) -> None:
    put_backup(fake_hosts["etcd01"], "prod")
    fake_hosts["etcd01"].put(f"{BACKUPS}/{marker}")
    assert deleted_by_prod(fake_hosts) == set()
