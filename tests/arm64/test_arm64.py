"""Data is portable between arm64 and x86_64 in both directions."""

import base64
import json

import pytest

from etcdops import paths
from tests.arm64.debian import ETCD
from tests.arm64.slow_project import ARM, SlowProject
from tests.support.cluster import kept
from tests.support.cluster.archiver import everything
from tests.support.cluster.releases import unpack
from tests.support.hosts import Hosts, members

OTHERS = ("etcd01", "etcd02")
NEW = "etcd03"
# The database is omitted, so all data must come from the WAL.
STOP_AND_PACK_WAL = (
    f"systemctl stop etcd && cd {paths.DATA_DIR}"
    " && tar --create --sparse --gzip member/wal/*.wal | base64"
)
GET_EVERYTHING = (
    "/usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379"
    " --cacert=/etc/etcd/ssl/ca.pem --cert=/etc/etcd/ssl/client.pem"
    " --key=/etc/etcd/ssl/client-key.pem --dial-timeout=300s --command-timeout=300s"
    " get --prefix '' --write-out=json"
)


def test_the_wal_of_an_arm64_member_is_replayed_on_x86_64(
    project: SlowProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The archiver is not used: its 4 s etcdctl timeout is too short for QEMU."""
    project.set_members(ARM, *members(*OTHERS))
    project.inv("deploy").ok()
    kept.fill(project, "old")
    project.etcdctl(OTHERS[0], f"del {kept.PREFIX}old/000")
    before = everything(project)
    assert json.loads(project.on_arm(GET_EVERYTHING))["kvs"] == before

    wal = project.directory / "wal.tar.gz"
    wal.write_bytes(base64.b64decode(project.on_arm(STOP_AND_PACK_WAL)))
    for name in OTHERS:
        hosts.lab.off(name)
    etcd = unpack(ETCD, tmp_path_factory.mktemp("etcd")) / "etcd"
    rebuilt = str(project.directory / "rebuilt.db")
    project.inv("snapshot.rebuild", str(wal), rebuilt, f"--etcd={etcd}").ok()

    project.set_members(*members(NEW))
    project.inv("restore", rebuilt, "--yes").ok()
    assert everything(project, NEW) == before


def test_a_backup_of_x86_64_is_restored_on_arm64(
    project: SlowProject, hosts: Hosts
) -> None:
    project.set_members(*members("etcd01"))
    project.inv("deploy").ok()
    kept.fill(project, "old")
    before = everything(project)
    project.inv("backup").ok()
    hosts.lab.off("etcd01")

    project.set_members(ARM)
    project.inv("restore", "latest", "--yes").ok()
    assert json.loads(project.on_arm(GET_EVERYTHING))["kvs"] == before

    # The restore took a backup as its last step.
    newest = project.inv("snapshot.list", "--json").ok().json()["backups"][0]
    assert newest["member"] == "arm"
    read = project.inv("get", f"{kept.PREFIX}old/007", f"--snapshot={newest['name']}")
    assert read.ok().lines == ["old7"]
