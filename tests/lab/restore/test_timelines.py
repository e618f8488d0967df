"""A restore from the store uses the right timeline and includes every stored write."""

import json
import re
import shlex
import shutil
import signal
import time
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.cluster.archiver import (
    CONTINUOUS,
    ArchiverProcess,
    deployed,
    everything,
    hinted,
    stored_files,
)
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

OLD = NAMES[:2]
SFTP = "sftp://etcd-backup@backup.example.net/prod"
BY_UPKEEP = {"keep": "7d", "every": "6h"}


def corrupt_file(path: Path) -> None:
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 0xFF
    path.write_bytes(content)


def records(store: Path) -> list[dict]:
    return [json.loads(path.read_text()) for path in sorted(store.glob("timelines/*"))]


def plans_revision(revision: int, project: Project, *task: str) -> bool:
    plan = project.inv(*task, "--dry-run").ok().stderr
    return phrase(f"revision {revision} ") in plan


def latest_has_keys(count: int, project: Project) -> bool:
    plan = project.inv("restore", "latest", "--dry-run").ok().stderr
    return phrase(f" {count} keys") in plan


def recipe_for_a_lost_folder(replacements: dict[str, str]) -> list[list[str]]:
    page = (ROOT / "docs/restore.md").read_text()
    block = page.partition("**If the project directory is also lost**")[2].split(
        "\n\n"
    )[1]
    for example, real in replacements.items():
        assert example in block
        block = block.replace(example, real)
    return [shlex.split(line)[1:] for line in block.splitlines()]


def test_restore_after_a_total_loss_skips_a_damaged_backup(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """The manual's recipe recovers every write from only the store and the age key.

    Keys are written before, between and after two backups. The newer backup is then
    corrupted, so the restore must replay the archived WAL onto the older one.
    """
    store = tmp_path / "store"
    key = age(tmp_path)
    backup = {"dir": str(store), "continuous": CONTINUOUS, "age": key.model_dump()}
    old = project(backup=backup, cluster={"name": "prod"})
    old.inv("deploy").ok()
    kept.fill(old, "before")
    older = old.inv("backup", "--json").ok().json()
    older_revision = kept.revision(old)
    with ArchiverProcess(old, store) as archiver:
        archiver.catches_up()
        kept.fill(old, "between")
        between = f"--at={archiver.catches_up():%FT%TZ}"
        between_revision = kept.revision(old)
        newest = old.inv("backup", "--json").ok().json()
        kept.fill(old, "after")
        archiver.catches_up()
        archiver.process.signal(signal.SIGTERM)
        archiver.process.end().failed(130)
    promised = old.inv("status", "--json").ok().json()
    last_revision = kept.revision(old)
    assert promised["recovery_point"]["revision"] == last_revision
    last = everything(old)
    corrupt_file(store / newest["file"])
    hosts.bare()

    (tmp_path / "empty").mkdir()
    new = Project(hosts, tmp_path / "empty")
    (new.directory / "config.yaml").unlink()
    shutil.copy(key.identity, new.directory / "age.txt")
    init, restore = recipe_for_a_lost_folder(
        {SFTP: str(store), "age.txt": str(new.directory / "age.txt")}
    )
    new.inv(*init).ok()
    # The lab has its own SSH key and cannot download a release.
    for section in ("ssh", "release"):
        for name, value in new.config[section].items():
            new.inv("config", f"{section}.{name}", str(value)).ok()
    for task in (["status"], ["doctor"], ["deploy", "--dry-run"]):
        said = new.inv(*task)
        assert re.findall(r"inv (\w+)", said.stderr)[0] == "restore", said

    by_name = new.inv("restore", older["name"], "--dry-run").ok().stderr
    assert f" {last_revision - older_revision} " + phrase("stored write") in by_name
    assert hinted(by_name, "restore") == [*restore, f"--timeline={older['cluster_id']}"]
    assert plans_revision(between_revision, new, *restore, between)
    end = f"--at={promised['stored_log'][-1]['to']}"
    assert plans_revision(last_revision, new, "restore", end)
    done = new.inv(*restore, "--yes").ok()
    print(done.stderr, new.inv("status").stdout)
    newest_name = newest["name"]
    assert phrase(f"continuing without {newest_name}") in done.stderr
    assert new.inv("config", "backup.continuous.keep").ok().stdout.strip() == "7d"
    assert everything(new) == last
    first, second = records(store)
    assert (first["cause"], first["chosen"]) == ("deploy", True)
    assert second["parent"] == first["cluster_id"]
    assert second["fork_revision"] == last_revision


def test_empty_cluster_replaces_the_timeline_only_on_request(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    notifications = tmp_path / "notifications"
    store = tmp_path / "backups"
    cluster = project(
        members=members("etcd01"),
        backup={"continuous": BY_UPKEEP, "keep": {"last": 1}},
        notify={"command": f"cat >>{notifications}"},
    )
    cluster.inv("deploy").ok()
    for mark in ("early", "late"):
        kept.fill(cluster, mark)
        cluster.inv("upkeep").ok()
    last = everything(cluster)
    hosts.bare()

    store.rename(tmp_path / "away")
    assert (
        phrase("could not record the new timeline") in cluster.inv("deploy").ok().stderr
    )
    (tmp_path / "away").rename(store)
    before = {*store.glob("*.json"), *store.glob("log/*")}
    cluster.inv("snapshot.schedule").ok()
    choices = ("inv restore latest", "inv backup --new-timeline")
    cluster.inv("backup").failed(3, *choices)
    cluster.inv("upkeep").failed(5, *choices)
    assert [record["chosen"] for record in records(store)] == [True, False]
    said = cluster.inv("status").failed(5, *choices).stderr
    doctor = cluster.inv("doctor", "--json").failed(5).stdout
    assert all(one in notifications.read_text() and one in doctor for one in choices)
    assert {*store.glob("*.json"), *store.glob("log/*")} == before
    assert latest_has_keys(66, cluster)

    chosen = cluster.inv(*hinted(said, "backup --new")).ok().stderr
    cluster.inv("upkeep").ok()
    cluster.inv("status").ok()
    assert latest_has_keys(0, cluster)
    cluster.inv(*hinted(chosen, "restore"), "--yes").ok()
    assert everything(cluster) == last


def test_recover_uses_the_store_and_old_hosts_do_not_take_over(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = deployed(project)
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        hosts.sh("etcd03", "systemctl stop etcd")
        hosts.eventually(lambda: cluster.etcdctl("etcd01", "put /a 1 || :") == "OK")
        kept.fill(cluster, "missed")
        archiver.catches_up()
    stored = everything(cluster)
    for name in OLD:
        hosts.lab.off(name)
    cluster.inv("recover", "--yes").ok()
    assert everything(cluster, "etcd03") == stored

    for name in OLD:
        hosts.lab.on(name)
    hosts.eventually(lambda: cluster.etcdctl("etcd01", "put /stray 1 || :") == "OK")
    with ArchiverProcess(cluster) as archiver:
        archiver.says(phrase("reading the WAL from") + " etcd03")
        said = cluster.inv("status").failed(5, "inv add-member etcd01").stderr
        cluster.inv(*hinted(said, "restore --from-member=etcd01"), "--dry-run").ok()
        hosts.sh("etcd03", "systemctl stop etcd")
        archiver.says(phrase("was replaced but is running again"))
        cluster.inv("backup").failed(3, "--new-timeline")
        hosts.sh("etcd03", "systemctl start etcd")
        kept.fill(cluster, "new", name="etcd03")
        at = f"--at={archiver.catches_up():%FT%TZ}"
    last = everything(cluster, "etcd03")
    hosts.bare()
    then = cluster.inv("get", "/", "--prefix", at).ok().stdout
    assert "new0" in then
    assert "/stray" not in then
    cluster.inv("restore", "latest", "--yes").ok()
    assert everything(cluster) == last


def test_recover_without_the_store_can_return_to_the_old_cluster(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    store = tmp_path / "backups"
    cluster = project(ssh={"connect_timeout": 1}).deployed()
    kept.fill(cluster, "early")
    cluster.inv("backup").ok()
    for name in OLD:
        hosts.lab.off(name)
    store.rename(tmp_path / "away")
    said = cluster.inv("recover", "--yes").ok().stderr
    assert phrase("the store's missing files") in said
    (tmp_path / "away").rename(store)
    cluster.inv("backup").ok()
    assert [record["cause"] for record in records(store)] == ["deploy", "recover"]

    for name in OLD:
        hosts.lab.on(name)
    hosts.eventually(lambda: cluster.etcdctl("etcd01", "put /old 1 || :") == "OK")
    cluster.inv(*hinted(said, "restore latest")).ok()
    cluster.inv(
        *hinted(cluster.inv("status").stderr, "restore --from-member=etcd01"), "--yes"
    ).ok()
    assert kept.keys(cluster, "etcd03")["/old"] == "1"
    cluster.inv("status").ok()


def test_upkeep_and_test_restore_find_damage_in_an_old_segment(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    store = tmp_path / "backups"
    cluster = project(members=members("etcd01"), backup={"continuous": BY_UPKEEP})
    cluster.inv("deploy").ok()
    for mark in "abc":
        cluster.inv("upkeep").ok()
        kept.fill(cluster, mark)
        cluster.inv("backup").ok()
    damaged = next(file for file in stored_files(store) if file.end.revision > 1)
    corrupt_file(store / damaged.path)
    cluster.inv("upkeep").failed(5, damaged.name)
    cluster.inv("status").failed(5, damaged.name)
    cluster.inv("snapshot.verify", "--drill").failed(3, damaged.name)
    backups = {*store.glob("*.json")}
    cluster.inv("snapshot.prune", "--keep=1").ok()
    assert {*store.glob("*.json")} == backups
    (store / damaged.path).unlink()
    cluster.inv("upkeep").ok()
    status = cluster.inv("status", "--json").ok().json()
    assert status["recovery_point"]["revision"] == 13

    hosts.lab.off("etcd01")
    assert "etcd01" in cluster.inv("snapshot.changes").stderr
    cluster.inv("snapshot.verify", "test-20260101T000000Z-r1").failed(4, "etcd01")
    hosts.lab.on("etcd01")


def test_signals_leave_no_unencrypted_database_behind(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    backup = {"age": age(tmp_path).model_dump()}
    cluster = project(members=members("etcd01"), backup=backup)
    cluster.inv("deploy").ok()
    work = tmp_path / ".etcdops/work"
    cluster.inv("backup").ok()
    for task, number in (
        ("backup", signal.SIGTERM),
        ("backup", signal.SIGHUP),
        ("snapshot.changes", signal.SIGHUP),
        ("snapshot.verify --drill", signal.SIGTERM),
    ):
        kept.fill(cluster, "secret")
        process = cluster.start(*task.split())
        until = time.monotonic() + 60
        while not any(work.glob("*/*.db")):  # The file exists only briefly.
            assert process.runs and time.monotonic() < until, process.end()
        process.signal(number)
        process.end().failed(130)
        assert list(work.iterdir()) == []
