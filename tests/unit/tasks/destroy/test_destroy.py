"""Whose etcd destroy may remove, and what brings it back."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.recovery.store.folder import FolderStore
from etcdops.remote.hosts.facts import HostFacts, Listener
from etcdops.remote.runs.run import Run
from etcdops.tasks.destroy.destroy import belongs_to_other_tool
from etcdops.tasks.destroy.last_backup import FinalBackup
from tests.unit import snapshots
from tests.unit.build import fresh, path, serving

OURS = replace(serving(), unit_text="# Written by etcdops\n")
CASES = {
    "an empty host": (fresh(), False),
    "our member": (OURS, False),
    "it runs without our variables": (replace(OURS, running={}), True),
    "another unit": (fresh(paths={paths.UNIT: path()}, unit_text="[Unit]\n"), True),
    "a container": (fresh(listeners=(Listener(2379, 77, "etcd"),)), True),
    "only the certificates of another": (fresh(paths={paths.CLIENT_CA: path()}), True),
    "only our certificates": (
        fresh(paths={paths.CLIENT_CA: path(), paths.TRUST: path()}),
        False,
    ),
}


@pytest.mark.parametrize(("fact", "is_foreign"), CASES.values(), ids=CASES)
def test_the_etcd_of_another_tool_is_recognized(
    fact: HostFacts, is_foreign: bool
) -> None:
    assert belongs_to_other_tool(fact) == is_foreign


def test_a_second_run_names_the_backup_that_has_all_writes(tmp_path: Path) -> None:
    run = Run(tmp_path / "config.yaml")
    run.path.write_text(
        "cluster: {name: prod, version: 3.6.16}\n"
        "members: [{name: etcd01, address: 192.0.2.1}]\n"
    )

    def store(purpose: str, revision: int, minutes_ago: int) -> str:
        file = tmp_path / "a.db"
        manifest = snapshots.make(
            file,
            10,
            cluster_id="a1",
            purpose=purpose,
            revision=revision,
            age=timedelta(minutes=minutes_ago),
        )
        FolderStore(tmp_path / "backups").add(file, manifest, snapshots.no_progress)
        return manifest.name

    assert "restore" not in FinalBackup(run).way_back
    store("backup", 36, 3)
    store("rescue", 36, 2)
    assert FinalBackup(run).way_back == "`inv restore latest`"
    rescue = store("rescue", 40, 1)
    assert FinalBackup(run).way_back == f"`inv restore {rescue}`"
