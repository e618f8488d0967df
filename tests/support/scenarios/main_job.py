"""The core scenario that the tests repeat on other platforms.

Deploy, take a backup, archive the WAL, lose the host, and restore every key on a new
one.
"""

import time
from datetime import datetime
from typing import Any

from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess, everything
from tests.support.cluster.members import address
from tests.support.hosts import Project
from tests.support.phrases import phrase
from tests.support.services.s3 import BUCKET, KEY, SECRET

# Enough 1 MB values for the backup to be uploaded to S3 in several parts.
LARGE_VALUES = 9


def member(name: str) -> dict[str, Any]:
    return {"name": name, "address": address(name)}


def encrypt_into_bucket(project: Project, endpoint: str) -> None:
    """Configure an age-encrypted store in the test bucket at ``endpoint``."""
    project.config["backup"] = {
        "s3": {"bucket": BUCKET, "endpoint": endpoint},
        "age": age(project.directory).model_dump(),
    }
    project.env |= {
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_EC2_METADATA_DISABLED": "true",
    }


def main_job(project: Project, lost: str = "etcd01", new: str = "etcd02") -> None:
    """Run the scenario. It leaves ``lost`` off and the only member on ``new``."""
    project.config["members"] = [member(lost)]
    project.config.setdefault("backup", {})["continuous"] = CONTINUOUS
    project.write()
    project.inv("deploy").ok()
    for number in range(LARGE_VALUES):
        project.hosts.sh(lost, "head -c 1000000 /dev/urandom >/run/value")
        project.etcdctl(lost, f"put /large/{number} </run/value")
    kept.fill(project, "in-the-backup", name=lost)
    project.inv("backup").ok()

    with ArchiverProcess(project) as archiver:
        archiver.says(phrase(f"reading the WAL from {lost}"))
        kept.fill(project, "only-in-the-wal", name=lost)
        project.etcdctl(lost, "del /large/0")
        before = everything(project, lost)
        _wait_for_archive(project)
        project.hosts.lab.off(lost)

    project.config["members"] = [member(new)]
    project.write()
    project.inv("restore", "latest", "--yes").ok()
    assert everything(project, new) == before


def _wait_for_archive(project: Project) -> None:
    """Wait until the store, of any type, has every write acknowledged so far."""
    asked = time.time() + 2  # a segment's timestamp is rounded up

    def has_all() -> bool:
        spans = project.inv("snapshot.list", "--json").ok().json()["stored_log"]
        ends = (datetime.fromisoformat(span["to"]) for span in spans)
        return any(end.timestamp() > asked for end in ends)

    project.hosts.eventually(has_all, 120)
