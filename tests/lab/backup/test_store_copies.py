"""The commands in docs/stores.md that move and mirror a store."""

import re
import shlex
import shutil
import subprocess
import sys

import pytest

from etcdops.paths import ROOT
from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess
from tests.support.hosts import Hosts, Project, members
from tests.support.projects import NewProject
from tests.support.services.s3 import KEY, SECRET, S3Server

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/stores.md").read_text()
SECTION = PAGE.partition("## Move or mirror a store\n")[2].partition("\n## ")[0]
MOVE, MIRROR = re.findall(r"(?m)(?:^    .*\n)+", SECTION)


def types(lines: str, project: Project, endpoint: str) -> None:
    """Run ``lines``, with the bucket and the rclone remote `new` at ``endpoint``."""
    remote = {
        "TYPE": "s3",
        "PROVIDER": "Rclone",
        "ENDPOINT": endpoint,
        "ACCESS_KEY_ID": KEY,
        "SECRET_ACCESS_KEY": SECRET,
    }
    env = {f"RCLONE_CONFIG_NEW_{name}": value for name, value in remote.items()}
    env |= {"PATH": f"{sys.prefix}/bin", "HOME": str(project.directory)}
    for line in lines.replace("}", f', endpoint: "{endpoint}"}}').splitlines():
        words = shlex.split(line)
        if words[0] == "./inv":
            project.inv(*words[1:]).ok()
        else:
            subprocess.run(
                words, cwd=project.directory, env=env, check=True, timeout=120
            )


def test_cluster_is_restored_from_the_mirror_of_a_moved_store(
    project: NewProject,
    hosts: Hosts,
    s3: S3Server,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    safe = tmp_path_factory.mktemp("safe")
    key = age(safe)
    backup = {"continuous": CONTINUOUS, "age": key.model_dump(), "include_folder": True}
    cluster = project(members=members("etcd01"), backup=backup)
    cluster.env |= {
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
    }
    endpoint = s3.section().endpoint
    cluster.inv("deploy").ok()
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        kept.fill(cluster, "before")
        archiver.catches_up()
        (window,) = cluster.inv("status", "--json").ok().json()["stored_log"]

    types(MOVE, cluster, endpoint)
    shutil.rmtree(cluster.directory / "backups")
    kept.fill(cluster, "meanwhile")
    with ArchiverProcess(cluster, s3.bucket / "etcd/prod") as archiver:
        archiver.catches_up()
        status = cluster.inv("status", "--json").ok().json()
        assert [span["from"] for span in status["stored_log"]] == [window["from"]]
        assert status["warnings"] == []
        types(MIRROR.replace("/mnt", str(safe)), cluster, endpoint)

    keys = kept.keys(cluster)
    ca = (cluster.directory / "pki/ca.pem").read_text()
    s3.kill()
    hosts.bare()
    shutil.rmtree(cluster.directory)
    cluster.directory.mkdir()
    mirror = safe / "mirror/prod"
    cluster.inv("init", f"--from={mirror}", f"--identity={key.identity}").ok()
    cluster.inv("restore", "latest", "--yes").ok()
    assert kept.keys(cluster) == keys
    assert (cluster.directory / "pki/ca.pem").read_text() == ca
    assert cluster.inv("snapshot.list", "--json").ok().json()["store"] == str(mirror)
