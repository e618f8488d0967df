"""Replacing the age key during continuous backup, when the old key is lost."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.hosts import Hosts, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

MISFIT = phrase("has no secret key for any of")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_backups_resume_after_the_age_key_is_replaced(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    cluster = project(members=members("etcd01"))
    keys = age(tmp_path)
    (tmp_path / "config.yaml").write_text(
        "".join(
            f"{key}: {json.dumps(value)}\n" for key, value in cluster.config.items()
        )
        + "backup:\n  keep: {last: 1}\n  continuous: {keep: 7d, every: 6h}\n"
        + f"  age:\n    recipients: {keys.recipients}\n    identity: identity.txt\n"
    )

    def upkeep(code: int) -> set[str]:
        """Run upkeep, and return the jobs that it completed."""
        jobs = cluster.inv("upkeep", "--json").failed(code).json()["jobs"]
        return {job["job"] for job in jobs if job["result"] == "done"}

    cluster.inv("deploy").ok()
    upkeep(0)
    kept.fill(cluster, "before")
    assert "drill" not in upkeep(0)

    age(tmp_path)  # replaces the secret key
    assert MISFIT in cluster.inv("config", "backup.age.identity", keys.identity).stderr
    for task in ("check", "doctor", "upkeep"):
        assert MISFIT in cluster.inv(task, "--json").failed(5).stdout
    cluster.inv("status").failed(5, MISFIT)
    done = cluster.inv("backup", "--json").failed(1, MISFIT)
    assert done.json()["pruned"] == []
    _, command = re.findall(r"inv (config [^;\n]*)", done.stderr)  # for a lost key
    assert cluster.inv(*shlex.split(command)).ok().stderr == ""

    kept.fill(cluster, "after")
    assert {"backup", "drill"} <= upkeep(5)
    cluster.inv("status").failed(
        5, phrase("identity cannot decrypt"), "inv backup --new-store"
    )
    warnings = cluster.inv("snapshot.list").ok().stderr
    unreadable = phrase("is encrypted for a different key")
    for name in re.findall(rf"(\S+)\.db\.age {unreadable}", warnings):
        for path in tmp_path.glob(f"backups/{name}.*"):
            path.unlink()
    cluster.inv("status").failed(5, phrase("no longer goes back"))
    cluster.inv("backup", "--new-store").ok()
    kept.fill(cluster, "last")
    assert not {"backup", "drill"} & upkeep(0)
    cluster.inv("status").ok()

    last = kept.keys(cluster)
    hosts.bare()
    cluster.inv("restore", "latest", "--yes").ok()
    assert kept.keys(cluster) == last


@pytest.mark.slow
@pytest.mark.parametrize("compress", [False, True])
def test_encrypted_file_from_backup_is_restored_without_the_store(
    project: NewProject, tmp_path: Path, compress: bool
) -> None:
    keys = age(tmp_path)
    section = {"recipients": keys.recipients, "identity": "identity.txt"}
    cluster = project(
        members=members("etcd01"), backup={"age": section, "compress": compress}
    )
    cluster.inv("deploy").ok()
    kept.fill(cluster, "saved")
    saved = kept.keys(cluster)
    cluster.inv("backup", f"{tmp_path}/usb/").ok()
    (file,) = (tmp_path / "usb").iterdir()
    assert file.read_bytes().startswith(b"age-encryption.org/")
    shutil.rmtree(tmp_path / "backups")

    kept.wipe(cluster)
    cluster.inv("snapshot.verify", str(file)).ok()
    cluster.inv("restore-keys", kept.PREFIX, "--yes", f"--snapshot={file}").ok()
    assert kept.keys(cluster) == saved
    kept.wipe(cluster)
    cluster.inv("restore", str(file), "--yes").ok()
    assert kept.keys(cluster) == saved
    assert [*(tmp_path / "usb").iterdir()] == [file]
    assert not [*tmp_path.rglob("decrypted.db")]
