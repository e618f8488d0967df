"""A rehearsal, a wrong clock or a killed run does not change what `latest` restores."""

import json
import re
import shlex
import shutil
import signal
from pathlib import Path

import pytest

from tests.support.cluster import kept
from tests.support.cluster.archiver import (
    CONTINUOUS,
    ArchiverProcess,
    everything,
    hinted,
    stored_files,
)
from tests.support.cluster.held_commands import let_go
from tests.support.cluster.members import address
from tests.support.cluster.restores import KILL_SCRIPTS
from tests.support.hosts import BARE, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

HOST, SPARE = "etcd01", "etcd02"
BY_UPKEEP = {"keep": "7d", "every": "6h"}
AHEAD = """#!/bin/sh
if [ "$*" = +%s ]; then echo $(($(/usr/bin/date +%s) + 1200)); else exec /usr/bin/date "$@"; fi"""


def deployed(project: NewProject, **backup: object) -> Project:
    cluster = project(members=members(HOST), backup=backup)
    cluster.inv("deploy").ok()
    kept.fill(cluster, "first")
    return cluster


def new_folder(hosts: Hosts, directory: Path, store: Path, host: str) -> Project:
    directory.mkdir()
    return Project(hosts, directory, members=members(host), backup={"dir": str(store)})


def test_a_rehearsal_in_a_copy_of_the_store_does_not_become_latest(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    store, copy = tmp_path / "backups", tmp_path / "off-site"
    production = deployed(project, continuous=CONTINUOUS)
    rehearsal = new_folder(hosts, tmp_path / "rehearsal", copy, SPARE)
    with ArchiverProcess(production) as archiver:
        archiver.catches_up()
        shutil.copytree(store, copy, ignore=shutil.ignore_patterns("*.part", ".*"))
        said = rehearsal.inv("restore", "latest", "--yes").ok().stderr
        assert phrase("this is not a rehearsal") in said
        kept.fill(production, "later")
        later = f"--at={archiver.catches_up():%FT%TZ}"
        archiver.catches_up()
    kept.fill(rehearsal, "rehearsed", name=SPARE)
    rehearsal.inv("backup").ok()
    shutil.copytree(store, copy, dirs_exist_ok=True)
    last = everything(production)
    ids = f"{kept.cluster_id(production):x}", f"{kept.cluster_id(rehearsal, SPARE):x}"
    hosts.bare()

    new = new_folder(hosts, tmp_path / "new", copy, HOST)
    task = ("restore", "latest", "--yes")
    said = new.refuses(3, *ids, task=task, kind="timeline-unknown").stderr
    new.inv(*hinted(said, f"restore latest --timeline={ids[0]}"), "--yes").ok()
    assert everything(new) == last
    assert "later0" in new.inv("get", "/", "--prefix", later).ok().stdout
    new.inv("status").ok()


def test_take_over_needs_the_flag_and_production_can_reverse_it(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    production = deployed(project, continuous=CONTINUOUS)
    other = new_folder(hosts, tmp_path / "other", tmp_path / "backups", SPARE)
    task = ("restore", "latest", "--yes")
    with ArchiverProcess(production) as archiver:
        archiver.catches_up()
        refused = other.refuses(
            3, "--take-over", task=task, kind="cluster-still-writes"
        )
        (init,) = re.findall(r"(init --from=.*) ADDRESS\.\.\.", refused.stderr)
        staging = new_folder(hosts, tmp_path / "staging", tmp_path, SPARE)
        (staging.directory / "config.yaml").unlink()
        staging.inv(*shlex.split(init), address(SPARE)).ok()
        assert staging.inv("config", "cluster.name").ok().lines == ["staging"]
        other.inv(*task, "--take-over").ok()
        kept.fill(production, "between")
        between = f"--at={archiver.catches_up():%FT%TZ}"
    other.inv("restore", "latest", "--dry-run").ok()
    said = production.inv("status").failed(5, phrase("if that was a rehearsal")).stderr
    assert "inv restore" not in said

    production.inv(*hinted(said, "backup")).ok()
    with ArchiverProcess(production) as archiver:
        archiver.catches_up()
        assert len(production.inv("status", "--json").ok().json()["stored_log"]) == 1
    hosts.bare()
    assert "between0" in production.inv("get", "/", "--prefix", between).ok().stdout


def test_wrong_clock_loses_no_writes_and_printed_commands_work(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    cluster = deployed(project, continuous=BY_UPKEEP)
    cluster.inv("upkeep").ok()
    early = kept.revision(cluster)
    kept.fill(cluster, "ahead")
    hosts.put(HOST, "/usr/local/sbin/date", AHEAD)
    ahead = cluster.inv("backup", "--json").ok().json()
    hosts.sh(HOST, "rm /usr/local/sbin/date")
    kept.fill(cluster, "right")
    assert cluster.inv("backup", "--json").ok().json()["taken"] < ahead["taken"]
    kept.fill(cluster, "archived")
    cluster.inv("upkeep").ok()
    cluster.inv("status").ok()
    last = everything(cluster)
    old = f"{kept.cluster_id(cluster):x}"
    hosts.bare()

    said = cluster.inv("restore", f"--revision={early}", "--yes").ok().stderr
    too_early = everything(cluster)
    assert old in cluster.inv("snapshot.list").ok().stdout
    cluster.inv(*hinted(said, "restore"), "--yes").ok()
    assert everything(cluster) == last

    said = cluster.inv("restore-undo", "--yes").failed(3).stderr
    cluster.inv(*hinted(said, "restore"), "--yes").ok()
    assert everything(cluster) == too_early


def test_restore_survives_an_archive_gap_a_missing_store_and_a_kill(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    store = tmp_path / "share"
    cluster = deployed(project, dir=str(store), continuous=CONTINUOUS)
    with ArchiverProcess(cluster, store) as archiver:
        archiver.catches_up()
        kept.fill(cluster, "lost")
        archiver.catches_up()
        lost = [file for file in stored_files(store) if file.first <= file.end.entry]
        (store / lost[-1].path).unlink()
        kept.fill(cluster, "after")
        archiver.says(phrase("the store was missing the WAL"))
        archiver.catches_up()
    last = everything(cluster)
    hosts.sh(HOST, BARE)

    new = new_folder(hosts, tmp_path / "new", store, HOST)
    away = store.rename(tmp_path / "away")
    advice = phrase("if the backups should be there")
    new.inv("status").failed(5, str(store), advice)
    new.inv("restore", "latest", "--yes").failed(1, str(store), advice)
    assert not store.exists()
    away.rename(store)

    held = hosts.hold(
        HOST, "sync", when="ls /var/lib/etcd/restore-*/sealed* >/dev/null 2>&1"
    )
    run = new.start("restore", "latest", "--yes")
    held.reached()
    run.signal(signal.SIGKILL)
    run.end()
    hosts.sh(HOST, KILL_SCRIPTS)
    let_go(hosts, "sync")
    assert (
        phrase("is now complete") in new.inv("restore", "latest", "--yes").ok().stdout
    )
    assert everything(new) == last
    first, second = (
        json.loads(one.read_text()) for one in sorted(store.glob("timelines/*"))
    )
    assert second["parent"] == first["cluster_id"]
    promised = new.inv("status", "--json").ok().json()["recovery_point"]
    assert promised["timeline"] == second["cluster_id"]
