"""Replacing the age key during continuous backup, when the old key is lost."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from tests.hosts import Hosts, members
from tests.lab import kept
from tests.lab.conftest import NewProject
from tests.phrases import phrase
from tests.stores.conftest import age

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
    (command,) = re.findall(r"inv (config .*)", done.stderr)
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
