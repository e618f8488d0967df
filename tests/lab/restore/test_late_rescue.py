"""The rescue backup of a healthy cluster is taken after the new one serves."""

import json
import signal
from pathlib import Path

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.archiver import hinted
from tests.support.cluster.held_commands import let_go, reached
from tests.support.cluster.restarts import leader
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase
from tests.support.process import Process
from tests.support.projects import NewProject

IN_DOUBT = phrase("cannot rely on this copy alone")
SENDS_DATABASE = '[ "$*" = "-s -w 30 4" ]'
STOPS_ETCD = '[ "$2" = systemctl ] && [ "$3" = stop ]'
NO_STORE = {"sftp": {"host": "127.0.0.1", "port": 1, "path": "/b"}}


@pytest.fixture
def ours(project: NewProject) -> Project:
    """A cluster that has later writes than its backup."""
    new = project()
    new.inv("deploy").ok()
    kept.fill(new, "backed-up")
    new.inv("backup").ok()
    kept.fill(new, "later")
    return new


def rescues(project: Project) -> list[Path]:
    return sorted((project.directory / "backups").glob("*-rescue.json"))


def set_aside(project: Project) -> str:
    listed = project.inv("snapshot.list", "--set-aside", "--json").ok()
    (name,) = {item["name"] for item in json.loads(listed.stdout)}
    return name


def restore_until_rescue(project: Project) -> Process:
    """Start a restore, and block it when a host sends the rescue backup."""
    for name in NAMES:
        project.hosts.hold(name, "flock", when=SENDS_DATABASE)
    run = project.start("restore", "latest", "--yes")
    reached(project, NAMES)
    return run


def undo(project: Project) -> None:
    """Run the printed undo, which must be a plain restore of the only rescue backup."""
    (rescue,) = rescues(project)
    command = hinted(project.inv("restore-undo").failed(3).stderr, "restore ")
    assert command == ["restore", rescue.stem]
    said = project.inv(*command, "--yes").ok().stderr
    assert phrase("may be missing") not in said and IN_DOUBT not in said


def test_copy_has_every_write_and_the_hash_that_etcd_computes(ours: Project) -> None:
    ours.etcdctl("etcd01", f"del --prefix {kept.PREFIX}backed-up/00")
    ours.etcdctl("etcd01", f"compact --physical {kept.revision(ours)}")
    kept.fill(ours, "later", count=5)
    ours.etcdctl("etcd01", f"del --prefix {kept.PREFIX}backed-up/01")
    with Writer(ours, patience=1) as writer:
        writer.goes_on()
        assert IN_DOUBT not in ours.inv("restore", "latest", "--yes").ok().stderr
        writer.goes_on()
        restored = kept.cluster_id(ours)
        (rescue,) = rescues(ours)
        manifest = json.loads(rescue.read_text())
        assert all(
            manifest[key] for key in ("hash", "keys", "entry", "members", "token")
        )
        ours.inv("snapshot.verify", rescue.stem, "--drill").ok()
        # The set-aside data is no longer needed.
        ours.inv("snapshot.drop", set_aside(ours), "--yes").ok()
        undo(ours)
        writer.goes_on()
    assert [*writer.lost().values()] == 3 * [{*writer.acknowledged_by[restored]}]


@pytest.mark.slow
@pytest.mark.parametrize("next_task", ["restore", "restore-undo", "snapshot.drop"])
def test_killed_run_stores_the_old_data_before_anything_deletes_it(
    ours: Project, hosts: Hosts, next_task: str
) -> None:
    everything = kept.keys(ours)
    run = restore_until_rescue(ours)
    run.signal(signal.SIGKILL)
    run.end()
    let_go(hosts, "flock")
    restored = kept.cluster_id(ours)
    assert rescues(ours) == []
    ours.inv("destroy", "--delete-data", "--yes").failed(3)

    if next_task == "snapshot.drop":
        ours.inv("snapshot.drop", set_aside(ours), "--yes").ok()
        assert len(rescues(ours)) == 1
    words = ["restore-undo"] if next_task == "restore-undo" else ["restore", "latest"]
    ours.inv(*words, "--yes").ok()
    assert kept.cluster_id(ours) == restored
    undo(ours)
    assert kept.keys(ours) == everything


@pytest.mark.slow
def test_ctrl_c_reports_that_the_new_cluster_already_serves(
    ours: Project, hosts: Hosts
) -> None:
    everything = kept.keys(ours)
    run = restore_until_rescue(ours)
    run.signal(signal.SIGINT)
    let_go(hosts, "flock")
    done = run.end().failed(130)
    assert phrase("restored in") in done.stdout
    restored = kept.cluster_id(ours)
    ours.inv(*hinted(done.stderr, "restore ")).ok()
    assert kept.cluster_id(ours) == restored
    undo(ours)
    assert kept.keys(ours) == everything


@pytest.mark.slow
def test_data_that_could_not_be_stored_is_not_deleted(
    ours: Project, hosts: Hosts
) -> None:
    everything = kept.keys(ours)
    backup = ours.directory / "backup.db"
    ours.inv("backup", str(backup)).ok()
    usual = ours.config.get("backup", {})
    ours.config["backup"] = NO_STORE
    ours.write()
    obstacle = ours.directory / ".etcdops/rescues"
    obstacle.touch()
    done = ours.inv("restore", str(backup), "--yes").ok()
    assert phrase("the old data has no rescue backup") in done.stderr
    aside = set_aside(ours)
    ours.inv("snapshot.drop", aside, "--yes").failed(1, aside)
    assert set_aside(ours) == aside

    obstacle.unlink()
    ours.config["backup"] = usual
    ours.write()
    ours.inv("destroy", "--delete-data", "--yes").ok()
    old = min(rescues(ours))
    ours.inv("restore", old.stem, "--yes").ok()
    assert json.loads(old.read_text())["complete"]
    assert kept.keys(ours) == everything


@pytest.mark.slow
@pytest.mark.parametrize(
    ("data_dir", "has_store"),
    [("/var/lib/etcd", True), ("/var/lib/etcd-2", True), ("/var/lib/etcd-2", False)],
    ids=["default", "data_dir", "data_dir-no-store"],
)
def test_unsaved_data_survives_a_destroy_in_two_runs(
    project: NewProject, hosts: Hosts, data_dir: str, has_store: bool
) -> None:
    """The first run unmounts a custom data_dir, and the second deletes its contents."""
    new = project(cluster={"data_dir": data_dir}, backup={})
    hosts.sh("etcd03", "umount /var/lib/etcd")  # data_dir needs the mount point
    new.inv("deploy").ok()
    backup = new.directory / "backup.db"
    new.inv("backup", str(backup)).ok()
    kept.fill(new, "later")
    everything = kept.keys(new)
    local_rescues = new.directory / ".etcdops/rescues"
    local_rescues.touch()
    with new.changed("backup", **NO_STORE):
        new.inv("restore", str(backup), "--yes").ok()
    local_rescues.unlink()
    hosts.each(f"test -e {data_dir}/aside-*/unsaved")

    if not has_store:
        new.config["backup"] = NO_STORE
        new.write()
        new.inv("stop", "--yes").ok()
    new.inv("destroy", "--yes").ok()
    new.inv("destroy", "--delete-data", "--yes").ok()
    assert {*hosts.each("find /var/lib -name '*.wal'").values()} == {""}
    directory = new.directory / "backups" if has_store else local_rescues
    new.inv("restore", str(min(directory.glob("*-rescue.db"))), "--yes").ok()
    assert kept.keys(new) == everything


@pytest.mark.slow
def test_leader_that_crashes_as_it_is_stopped_loses_no_write(
    ours: Project, hosts: Hosts
) -> None:
    """Its database may lack the last writes, which only its WAL has."""
    name = leader(ours)
    everything = kept.keys(ours)
    held = hosts.hold(name, "timeout", when=STOPS_ETCD)
    run = ours.start("restore", "latest", "--yes")
    held.reached()
    hosts.sh(name, "systemctl kill --signal=KILL etcd")
    let_go(hosts, "timeout")
    assert IN_DOUBT in run.end().ok().stderr
    undo(ours)
    assert kept.keys(ours) == everything


@pytest.mark.slow
def test_dependent_service_does_not_wait_for_the_rescue_backup(
    ours: Project, hosts: Hosts
) -> None:
    """The restore waits for the applications first, so they must have been started."""
    unit = "[Unit]\nBindsTo=etcd.service\nAfter=etcd.service\n"
    unit += "[Service]\nExecStart=/bin/sleep 900"
    hosts.put(NAMES[0], "/etc/systemd/system/test-binds.service", unit, 0o644)
    hosts.sh(NAMES[0], "systemctl start test-binds")
    run = restore_until_rescue(ours)
    state = hosts.sh(NAMES[0], "systemctl show test-binds -p ActiveState --value")
    let_go(hosts, "flock")
    run.end().ok()
    assert state.strip() == "active"
