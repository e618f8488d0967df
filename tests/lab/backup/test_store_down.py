"""``backup FILE`` and ``space`` on real hosts while the store is down."""

import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pyrage
import pytest

from tests.support.builders.age_keys import age
from tests.support.cluster.alarms import QUOTA, fill
from tests.support.cluster.members import address
from tests.support.hosts import NAMES
from tests.support.phrases import phrase
from tests.support.services.s3 import KEY, SECRET

pytestmark = pytest.mark.slow

CLOSED_PORT = 9


@contextmanager
def mounted(directory, options):
    """Hide ``directory`` under an empty file system."""
    command = ["mount", "-t", "tmpfs", "-o", options, "none", str(directory)]
    subprocess.run(command, check=True, timeout=60)
    try:
        yield
    finally:
        subprocess.run(["umount", str(directory)], check=True, timeout=60)


def assert_only_a_file_is_written(cluster, directory, plain_exit_code):
    cluster.inv("backup").failed(plain_exit_code, "inv backup FILE")
    done = cluster.inv("backup", f"{directory}/", "--json")
    document = done.failed(5, phrase("the backup is only in")).json()
    (file,) = directory.glob("*.db*")
    assert (document["stored"], document["file"]) == (False, str(file))
    if keys := cluster.config["backup"].get("age"):
        secret = Path(keys["identity"]).read_text().split()[-1]
        identity = pyrage.x25519.Identity.from_str(secret)
        decrypted = pyrage.decrypt(file.read_bytes(), [identity])
        file = file.with_suffix("")
        file.write_bytes(decrypted)
    cluster.inv("snapshot.verify", str(file)).ok()


def test_backup_to_a_file_does_not_need_the_store(cluster, tmp_path):
    store = tmp_path / "store"
    store.mkdir()
    sftp = {"host": address("etcd03"), "port": CLOSED_PORT, "path": "/var/tmp/store"}
    try:
        cluster.config["backup"] = {"dir": str(store)}
        cluster.write()
        with mounted(store, "ro"):
            assert_only_a_file_is_written(cluster, tmp_path / "read-only", 1)
        assert cluster.inv("backup", "--json").ok().json()["stored"]
        with mounted(store, "rw"):
            assert_only_a_file_is_written(cluster, tmp_path / "unmounted", 3)
            assert not [*store.iterdir()]

        keys = age(tmp_path).model_dump(mode="json", exclude_none=True)
        cluster.config["backup"] = {"dir": str(tmp_path / "full"), "age": keys}
        cluster.write()
        (tmp_path / "full").mkdir()
        with mounted(tmp_path / "full", "size=8k"):  # fails during the upload
            assert_only_a_file_is_written(cluster, tmp_path / "upload", 1)

        cluster.config["backup"] = {"sftp": sftp, "age": keys}
        cluster.write()
        assert_only_a_file_is_written(cluster, tmp_path / "sftp", 4)
    finally:
        del cluster.config["backup"]
        cluster.write()


def test_backup_to_a_file_does_not_need_the_bucket(cluster, tmp_path):
    cluster.env = {
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
    }
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"http://127.0.0.1:{closed.getsockname()[1]}"
        cluster.config["backup"] = {"s3": {"bucket": "backups", "endpoint": endpoint}}
        try:
            cluster.write()
            assert_only_a_file_is_written(cluster, tmp_path / "copy", 4)
        finally:
            cluster.env = {}
            del cluster.config["backup"]
            cluster.write()


def test_space_and_upkeep_repair_a_full_database_without_the_store(project, hosts):
    sftp = {"host": address("etcd03"), "port": CLOSED_PORT, "path": "/var/tmp/store"}
    cluster = project(backup={"sftp": sftp})
    cluster.config["cluster"]["settings"] = {"quota-backend-bytes": QUOTA}
    cluster.write()
    cluster.inv("deploy").ok()
    for number, task in enumerate(["space", "upkeep"], 1):
        assert fill(hosts, "/same", size=1_000_000) < 500
        cluster.inv(task).failed(5, phrase("the repair is complete"))
        assert not cluster.etcdctl(NAMES[0], "alarm list").strip()
        kept = sorted(cluster.directory.glob(".etcdops/rescues/*.db"))
        assert len(kept) == number
    # The backup predates the compaction, so it may exceed the original quota.
    with cluster.changed("cluster", settings={"quota-backend-bytes": 2 * QUOTA}):
        cluster.inv("restore", str(kept[-1]), "--yes").ok()
