"""A restore reports the writes that it would lose, and no others."""

from pathlib import Path

import pytest

from tests.support.cluster import kept
from tests.support.hosts import members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

UNKNOWN = phrase("this may be missing writes from timeline")
OMITS = phrase("this omits ")


def test_file_from_backup_is_recognized_while_the_store_has_it(
    project: NewProject, tmp_path: Path
) -> None:
    cluster = project(members=members("etcd01"))
    cluster.inv("deploy").ok()
    cluster.etcdctl("etcd01", "put /a 1")
    file = tmp_path / "snapshot.db"
    name = cluster.inv("backup", str(file), "--json").ok().json()["name"]
    restore = ("restore", f"--snapshot={file}")
    said = cluster.inv(*restore, "--dry-run").ok().stderr
    assert UNKNOWN not in said and OMITS not in said
    assert phrase("its cluster is unknown") not in said

    cluster.etcdctl("etcd01", "put /a 2")
    cluster.inv("backup").ok()
    assert f"{OMITS}1 stored" in cluster.inv(*restore, "--dry-run").ok().stderr
    cluster.inv("snapshot.prune", name, "--yes").ok()
    assert UNKNOWN in cluster.inv(*restore, "--dry-run").ok().stderr

    newest = tmp_path / "newest.db"
    cluster.inv("backup", str(newest)).ok()
    said = cluster.inv("restore", str(newest), "--yes").ok().stderr
    assert UNKNOWN not in said and OMITS not in said
    assert kept.keys(cluster) == {"/a": "2"}


def test_canary_writes_are_not_losses(project: NewProject) -> None:
    cluster = project()
    cluster.inv("deploy").ok()
    cluster.etcdctl("etcd01", "put /a 1")
    first = cluster.inv("backup", "--json").ok().json()
    cluster.inv("restart", "etcd03", "--canary").ok()
    assert kept.revision(cluster) > first["revision"] + 2
    restore = ("restore", first["name"], "--dry-run")
    assert phrase("only the canary has written") in cluster.inv(*restore).ok().stderr

    cluster.etcdctl("etcd01", "put /a 2")
    cluster.inv("backup").ok()
    cluster.etcdctl("etcd01", "put /a 3")
    cluster.inv("restart", "etcd03", "--canary").ok()
    said = cluster.inv(*restore).ok().stderr
    assert f"{OMITS}1 stored" in said
    assert "; 2 revisions" + phrase(" newer than the snapshot") in said

    cluster.inv("stop", "--yes").ok()
    cluster.inv("restore", "latest", "--yes").failed(3)
    assert "newer-writes" in cluster.refusal_kinds()

    cluster.inv("start").ok()
    cluster.inv("backup").ok()
    cluster.inv("restart", "etcd03", "--canary").ok()
    cluster.inv("stop", "--yes").ok()
    cluster.inv("restore", "latest", "--yes").ok()
    assert kept.keys(cluster) == {"/a": "3"}
