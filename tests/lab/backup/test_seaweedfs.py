"""SeaweedFS as the S3 server."""

import json
import os
import subprocess
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from botocore.exceptions import BotoCoreError, ClientError

from tests.support.hosts import Hosts
from tests.support.projects import NewProject
from tests.support.scenarios.main_job import encrypt_into_bucket, main_job
from tests.support.services.conda import conda_programs
from tests.support.services.s3 import BUCKET, KEY, SECRET

RELEASE = "4.18"
# The default ports are free, because the test network has its own loopback.
ENDPOINT = "http://127.0.0.1:8333"
FLAGS = (
    "-ip=127.0.0.1",
    "-dir=.",
    "-master.telemetry=false",
    "-master.volumeSizeLimitMB=64",
    "-volume.max=50",
    "-s3",
    "-s3.config=s3.json",
)
IDENTITY = {
    "name": "etcdops",
    "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
    "actions": ["Admin", "Read", "Write", "List"],
}

pytestmark = pytest.mark.third_party


@pytest.fixture
def bucket(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """Start a server, and yield an empty bucket."""
    programs = conda_programs(f"seaweedfs-{RELEASE}", f"seaweedfs=={RELEASE}")
    directory = tmp_path_factory.mktemp("seaweedfs")
    (directory / "s3.json").write_text(json.dumps({"identities": [IDENTITY]}))
    session = boto3.Session(KEY, SECRET, region_name="us-east-1")
    bucket = session.resource("s3", endpoint_url=ENDPOINT).Bucket(BUCKET)
    command = [programs / "weed", "server", *FLAGS]
    with subprocess.Popen(command, cwd=directory, env={"PATH": os.defpath}) as server:
        try:
            hosts.eventually(lambda: is_created(bucket), 120)
            yield bucket
        finally:
            server.kill()


def is_created(bucket: Any) -> bool:
    try:
        bucket.create()
    except BotoCoreError, ClientError:  # the server is still starting
        return False
    return True


def test_backup_restore_and_retention_work_with_seaweedfs(
    project: NewProject, bucket: Any
) -> None:
    def backups() -> dict[str, str]:
        """Return the ETag of each backup."""
        files = bucket.objects.all()
        return {file.key: file.e_tag for file in files if ".db" in file.key}

    new = project()
    encrypt_into_bucket(new, ENDPOINT)
    main_job(new)
    # The ETag ends in the number of parts, which varies with the database's free pages.
    assert any("-" in tag for tag in backups().values()), "not sent in parts"

    new.inv("backup").ok()
    new.inv("backup").ok()
    before = backups()
    new.inv("snapshot.prune", "--keep=1").ok()
    assert backups().keys() < before.keys()
    new.inv("snapshot.verify", "latest").ok()
