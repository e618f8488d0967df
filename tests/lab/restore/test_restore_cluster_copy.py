"""Restoring a copy of another cluster from a read-only store."""

import re
import subprocess

import pytest

from tests.support.cluster import kept
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess
from tests.support.hosts import Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

APPLICATIONS = {
    "/service/pg/initialize": "7001",
    "/service/pg/config": "{}",
    "/service/pg/leader": "one",
    "/service/pg/members/one": '{"conn_url":"postgres://192.0.2.1","role":"primary"}',
    "/registry/namespaces/kube-system": "k8s",
    "/registry/masterleases/192.0.2.2": "k8s",
}


def test_copy_leaves_production_and_its_applications_alone(
    project: NewProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    production = project(members=members("etcd01"), backup={"continuous": CONTINUOUS})
    for task in ("deploy", "backup"):
        production.inv(task).ok()
    for key, value in APPLICATIONS.items():
        production.etcdctl("etcd01", f"put {key} '{value}'")
    with ArchiverProcess(production) as archiver:
        archiver.catches_up()
    store = production.directory / "backups"
    read_only = tmp_path_factory.mktemp("read-only")
    staging = Project(
        hosts,
        tmp_path_factory.mktemp("staging"),
        cluster={"name": "staging"},
        members=members("etcd02"),
        copy_of={"cluster": "test", "dir": str(read_only)},
    )
    restore = "restore", "latest", "--of-cluster=test", "--yes"
    subprocess.run(["mount", "-o", "bind,ro", store, read_only], check=True, timeout=60)
    try:
        said = staging.inv(*restore).ok().stderr
    finally:
        subprocess.run(["umount", read_only], check=True, timeout=60)
    print(said)
    assert "patronictl" not in said and "Kubernetes" not in said
    copied = kept.keys(staging, "etcd02")
    assert "pause" in copied["/service/pg/config"]
    assert "/service/pg/leader" not in copied
    assert kept.keys(production) == APPLICATIONS

    # Two clusters may also share a store. A copy deletes only its own files.
    del staging.config["copy_of"]
    staging.config["backup"] = {
        "dir": str(store),
        "keep": {"last": 1},
        "continuous": CONTINUOUS,
    }
    staging.write()
    files = {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}
    typo = staging.inv("restore", "latest", "--of-cluster=tset", "--yes").failed(2)
    assert re.search(r"\btest\b", typo.stderr)
    for task in (restore, ["backup"], ["upkeep"], ["destroy", "--yes"]):
        staging.inv(*task).ok()
    assert {path: path.read_bytes() for path in files} == files
    plan = production.inv("restore", "latest", "--dry-run").ok()
    assert phrase(f"revision {1 + len(APPLICATIONS)}") in plan.stderr
