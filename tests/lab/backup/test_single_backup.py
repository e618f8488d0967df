"""Protect and delete one backup from the command line."""

import pytest

from tests.support.cluster import scheduled_backups
from tests.support.cluster.advice import advice
from tests.support.cluster.members import address
from tests.support.cluster.sftp_store import SFTP_FOLDER, sftp_folder
from tests.support.hosts import Hosts, Project, members
from tests.support.projects import NewProject
from tests.support.services.s3 import KEY, SECRET, credentials, s3

__all__ = ["credentials", "s3", "sftp_folder"]


def protected(cluster: Project) -> dict[str, bool]:
    listed = cluster.inv("snapshot.list", "--json").ok().json()["backups"]
    return {backup["name"]: backup["protected"] for backup in listed}


def back_up(cluster: Project) -> str:
    cluster.etcdctl("etcd01", "put /a 1")
    return cluster.inv("backup", "--json").ok().json()["name"]


@pytest.fixture(params=["local", "sftp", "s3"])
def store(request: pytest.FixtureRequest, hosts: Hosts) -> dict[str, object]:
    """The ``backup`` section for each kind of store."""
    if request.param == "sftp":
        request.getfixturevalue("sftp_folder")
        return {"sftp": {"host": address("etcd03"), "path": SFTP_FOLDER}}
    if request.param == "s3":
        server = request.getfixturevalue("s3")
        return {"s3": server.section().model_dump(exclude_unset=True)}
    return {}


@pytest.mark.slow
def test_protected_backup_outlasts_every_retention(
    project: NewProject, hosts: Hosts, store: dict[str, object]
) -> None:
    cluster = project(members=members("etcd01"), backup=store)
    cluster.env = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
    cluster.inv("deploy").ok()
    cluster.inv("snapshot.schedule", "--keep=1").ok()
    ((_, scheduled),) = scheduled_backups.backups(hosts)
    cluster.inv("snapshot.keep", scheduled).ok()
    cluster.etcdctl("etcd01", "put /a 1")
    scheduled_backups.run(hosts, ("etcd01",))
    assert ("etcd01", scheduled) not in scheduled_backups.backups(hosts)

    first, second = back_up(cluster), back_up(cluster)
    cluster.inv("snapshot.prune", "", "--yes").failed(2)
    cluster.inv("snapshot.prune", first, "--keep=1", "--yes").failed(2)
    cluster.inv("snapshot.prune", first).failed(3)
    cluster.inv("snapshot.prune", second, "--yes").failed(3)
    assert protected(cluster) == {scheduled: True, first: False, second: False}
    cluster.inv("snapshot.prune", first, "--yes").ok()
    assert protected(cluster) == {scheduled: True, second: False}

    cluster.inv("config", "backup.keep.last", "1").ok()
    newest = back_up(cluster)
    cluster.inv("upkeep").ok()
    assert protected(cluster) == {scheduled: True, newest: False}
    cluster.inv("snapshot.verify", scheduled).ok()
    refused = cluster.inv("snapshot.prune", scheduled, "--yes").failed(3)
    cluster.inv(*advice(refused.stderr)).ok()
    cluster.inv("snapshot.prune").ok()
    assert protected(cluster) == {newest: False}
