"""The backup setup that docs/security.md recommends, with its policy and command."""

import re
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from etcdops.paths import ROOT
from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.hosts import Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.services.minio import ADMIN, Minio
from tests.support.services.s3 import BUCKET, SECRET

pytestmark = [pytest.mark.third_party, pytest.mark.usefixtures("credentials")]

PAGE = (ROOT / "docs/security.md").read_text()
(POLICY,) = re.findall(r"(?s)```json\n(.*?)```", PAGE)
(COPY,) = re.findall(r"(?m)^    (rclone .*)", PAGE)
CONTROL = "control"


@pytest.fixture
def minio(hosts: Hosts, tmp_path: Path) -> Iterator[Minio]:
    hosts.bare()
    with Minio(tmp_path).running() as server:
        yield server


def machine(hosts: Hosts, minio: Minio, user: str, **backup: Any) -> Project:
    """Create a project that represents a machine with the credentials of ``user``."""
    directory = minio.directory / user
    directory.mkdir()
    backup["s3"] = {"bucket": BUCKET, "prefix": "etcd/prod", "endpoint": minio.url}
    project = Project(hosts, directory, members=members("etcd01"), backup=backup)
    project.env |= {
        "AWS_ACCESS_KEY_ID": user,
        "AWS_SECRET_ACCESS_KEY": SECRET,
    }
    return project


def snapshots(bucket: Any) -> list[Any]:
    return [file for file in bucket.objects.all() if ".db" in file.key]


def copy_as_it_was(minio: Minio, when: datetime, directory: Path) -> None:
    remote = {
        "TYPE": "s3",
        "PROVIDER": "Minio",
        "ENDPOINT": minio.url,
        "ACCESS_KEY_ID": ADMIN,
        "SECRET_ACCESS_KEY": SECRET,
    }
    env = {f"RCLONE_CONFIG_ADMIN_{name}": value for name, value in remote.items()}
    env |= {"PATH": f"{sys.prefix}/bin", "HOME": str(directory)}
    command = re.sub(r"=\S+Z", f"={when:%FT%T.%fZ}", COPY)
    subprocess.run(command.split(), cwd=directory, env=env, check=True, timeout=60)


def test_locked_bucket_survives_a_compromised_control_machine(
    hosts: Hosts, minio: Minio, tmp_path: Path
) -> None:
    minio.bucket(ADMIN).create(ObjectLockEnabledForBucket=True)
    minio.add_user(CONTROL, POLICY)
    keys = age(tmp_path)
    public = {"recipients": keys.recipients}
    control = machine(hosts, minio, CONTROL, age=public, keep={"last": 1})
    second = machine(hosts, minio, ADMIN, age=keys.model_dump())
    control.inv("deploy").ok()
    control.inv("backup").ok()
    kept.fill(control, "in-a-backup")
    assert control.inv("backup", "--json").ok().json()["pruned"]
    control.inv("get", "/a", "--snapshot=latest").failed(
        2, phrase("no secret key is configured")
    )

    with control.changed("backup", continuous={"keep": "7d", "every": "6h"}):
        jobs = control.inv("upkeep", "--json").failed(5).json()["jobs"]
        assert "drill-key" in [job["job"] for job in jobs if job["why"]]
        kept.fill(control, "only-in-the-wal")
        control.inv("upkeep").ok()
        control.inv("status").ok()
    before = datetime.now(UTC)
    data = kept.keys(control)
    second.inv("snapshot.verify", "latest", "--drill").ok()

    bucket = minio.bucket(CONTROL)
    with pytest.raises(ClientError, match="AccessDenied"):
        bucket.Versioning().suspend()
    with pytest.raises(ClientError, match="AccessDenied"):
        bucket.LifecycleConfiguration().delete()
    for version in list(minio.bucket(ADMIN).object_versions.all()):
        with pytest.raises(ClientError, match="AccessDenied"):
            bucket.Object(version.key).delete(VersionId=version.id)
        named = {"Key": version.key, "VersionId": version.id}
        assert "Deleted" not in bucket.delete_objects(Delete={"Objects": [named]})
    for file in list(bucket.objects.all()):
        purge = ("rm", "--force", "--purge", f"test/{BUCKET}/{file.key}")
        assert "forbidden" in minio.mc(CONTROL, *purge)
        file.put(Body=b"overwritten")
        file.delete()
    assert snapshots(bucket) == []
    hosts.bare()

    copy_as_it_was(minio, before, second.directory)
    second.config["backup"] = {"dir": "recovered", "age": keys.model_dump()}
    second.write()
    second.inv("restore", "latest", "--yes").ok()
    assert kept.keys(second) == data


def test_backup_works_with_credentials_that_cannot_delete(
    hosts: Hosts, minio: Minio
) -> None:
    minio.bucket(ADMIN).create()
    minio.add_user(CONTROL, POLICY.replace('"s3:DeleteObject", ', ""))
    bucket = minio.bucket(CONTROL)
    control = machine(hosts, minio, CONTROL)
    control.inv("deploy").ok()
    control.inv("backup").ok()
    kept.fill(control, "later")
    with control.changed("backup", keep={"last": 1}):
        control.inv("backup").failed(1, phrase("the store refused to delete"))
    control.inv("backup").ok()
    assert len(snapshots(bucket)) == 3

    machine(hosts, minio, ADMIN, keep={"last": 1}).inv("snapshot.prune").ok()
    (last,) = snapshots(bucket)
    control.inv("status").ok()

    # These credentials can still overwrite a backup, as docs/security.md warns.
    last.put(Body=b"")
    assert [file.size for file in snapshots(bucket)] == [0]
