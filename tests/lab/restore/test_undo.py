"""The command that restore-undo prints brings back every acknowledged write."""

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.advice import expected_route
from tests.support.cluster.archiver import hinted
from tests.support.cluster.crashes import (
    crash_with,
    large_hosts,
    member_dir,
    truncate_database,
)
from tests.support.cluster.held_commands import reached
from tests.support.cluster.releases import archives
from tests.support.cluster.repair import Outage
from tests.support.hosts import NAMES, OLD, VERSION, Hosts, Project, members
from tests.support.local_etcd.damaged_files import damage
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject

MAY_BE_MISSING = phrase("may be missing")
MAY_BE_LOST = phrase("may be lost")
FIRST_STEP_AFTER_STAGING = '[ "$2" = 100 ] && [ -d /var/lib/etcd/restore-*/new ]'


def printed_undo(project: Project) -> tuple[list[str], str]:
    """Return the arguments of the command that undoes a restore, and the whole hint."""
    hint = project.inv("restore-undo").failed(3).stderr
    return hinted(hint, "restore "), hint


def printed_aside(project: Project) -> tuple[str, str]:
    (_, flag), hint = printed_undo(project)
    return flag.removeprefix("--from-set-aside="), hint


def undo(project: Project) -> Done:
    done = project.inv(*printed_undo(project)[0], "--yes").ok()
    print(done.stderr)
    return done


@pytest.mark.slow
def test_no_write_is_lost_by_an_undo_or_a_crash_during_an_outage(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    with Writer(ours, patience=1) as writer:
        writer.goes_on()
        ours.inv("backup").ok()
        writer.goes_on()
        ours.inv("restore", "--snapshot=latest", "--yes").ok()
        writer.goes_on()
        # The undo discards, by design, what is written to the restored cluster.
        restored = kept.cluster_id(ours)
        assert MAY_BE_MISSING not in undo(ours).stderr
        writer.goes_on()

        with large_hosts(hosts, "etcd01"):
            crash_with(hosts, "etcd01", truncate_database)
            writer.goes_on()
            outage = Outage(ours)
            outage.cause("healthy", "healthy", "unreachable")
            heading, steps = expected_route(outage.plan())
            assert phrase("no writes are lost") in heading
            assert outage.follow(steps) == ["replace-member"]
        writer.goes_on()
    ours.inv("status").ok()
    discarded = {*writer.acknowledged_by[restored]}
    assert discarded
    assert [*writer.lost().values()] == 3 * [discarded]


@pytest.fixture
def ours(project: NewProject) -> Project:
    return with_later_writes(project())


def with_later_writes(new: Project) -> Project:
    """Deploy a cluster that has later writes than its backup."""
    new.inv("deploy").ok()
    kept.fill(new, "backed-up")
    new.inv("backup").ok()
    kept.fill(new, "later")
    return new


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.4.23", OLD, VERSION])
def test_writes_after_the_rescue_backup_are_restored_until_the_data_is_dropped(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    """With two members, the rescue backup is taken while the cluster still runs."""
    names = list(NAMES[:2])
    ours = with_later_writes(project(version=version, members=members(*names)))
    rescued = kept.keys(ours)
    for name in names:
        hosts.hold(name, "flock", when=FIRST_STEP_AFTER_STAGING)
    run = ours.start("restore", "latest", "--yes")
    reached(ours, names)
    kept.fill(ours, "last")
    last = kept.revision(ours)
    ours.etcdctl("etcd01", "role add added-last")
    everything = kept.keys(ours)
    hosts.each("rm -f /run/etcdops-hold")
    run.end().ok()
    hosts.each("rm /usr/local/sbin/flock", names)

    aside, hint = printed_aside(ours)
    assert MAY_BE_MISSING not in hint
    (rescue,) = (ours.directory / "backups").glob("*-rescue.json")
    assert f"-r{last}-" not in rescue.name
    if version != "3.4.23":  # which reuses revisions
        ours.inv("restore", f"--revision={last}", "--dry-run").ok()
        changes = ours.inv("snapshot.changes", "--since=1h", "--json").ok()
        assert f"since {rescue.stem}" in changes.stderr
        for mark in ("backed-up", "later", "last"):
            assert f"{kept.PREFIX}{mark}/" in changes.stdout
    undo(ours)
    assert kept.keys(ours) == everything
    assert "added-last" in ours.etcdctl("etcd01", "role list")

    ours.inv("snapshot.drop", aside, "--yes").ok()
    ours.inv("restore", f"--from-set-aside={aside}", "--yes").failed(2, aside)
    done = ours.inv("restore", rescue.stem, "--yes").ok()
    assert MAY_BE_MISSING in done.stderr
    assert kept.keys(ours) == rescued

    aside, _ = printed_aside(ours)
    ours.inv("snapshot.drop", aside, "--yes").ok()
    (_, name), hint = printed_undo(ours)
    assert name.endswith("-rescue") and MAY_BE_MISSING in hint
    undo(ours)
    assert kept.keys(ours) == everything


@pytest.mark.slow
@pytest.mark.parametrize(
    "what", ["", "database zeroed", "newest WAL one byte changed"], ids=repr
)
def test_restore_of_a_cluster_that_was_down_is_undone_without_a_rescue_backup(
    ours: Project, hosts: Hosts, what: str
) -> None:
    everything = kept.keys(ours)
    ours.inv("stop", "--yes").ok()
    for name in NAMES if what else ():
        damage(member_dir(hosts, name), what)
    ours.inv("restore", "latest", "--yes").failed(3, "--accept-loss")
    ours.inv("restore", "latest", "--yes", "--accept-loss").ok()
    assert kept.keys(ours) != everything
    undo(ours)
    assert kept.keys(ours) == everything


@pytest.mark.slow
@pytest.mark.usefixtures("disks")
def test_undo_reads_a_wal_on_a_separate_disk(project: NewProject) -> None:
    ours = project(members=[{**each, "wal_dir": "/disks/log"} for each in members()])
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    kept.fill(ours, "later")
    everything = kept.keys(ours)
    ours.inv("restore", "latest", "--yes").ok()
    assert MAY_BE_LOST not in undo(ours).stderr
    assert kept.keys(ours) == everything


@pytest.mark.slow
def test_last_of_several_restores_is_undone_even_without_the_store(
    project: NewProject,
) -> None:
    ours = project(members=members("etcd01"))
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    for mark in ("first", "second", "third"):
        kept.fill(ours, mark)
        everything = kept.keys(ours)
        ours.inv("restore", "latest", "--yes").ok()
    command, _ = printed_undo(ours)
    ours.config["backup"] = {"sftp": {"host": "127.0.0.1", "port": 1, "path": "/b"}}
    ours.write()
    assert printed_undo(ours)[0] == command
    undo(ours)
    assert kept.keys(ours) == everything


@pytest.mark.slow
def test_undo_after_an_upgrade_uses_the_release_that_wrote_the_data(
    project: NewProject, hosts: Hosts
) -> None:
    """Only the host still has that release."""
    hosts.bare(releases=False)
    ours = project(version="3.5.30", members=members("etcd01"))
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    kept.fill(ours, "later")
    everything = kept.keys(ours)
    ours.inv("restore", "latest", "--yes").ok()
    ours.inv("config", "release.archive", archives(hosts, VERSION)["archive"]).ok()
    ours.inv("upgrade", f"--to={VERSION}", "--yes").ok()
    ours.inv("config", "release.archive", str(hosts.archive(VERSION))).ok()
    done = undo(ours)
    assert OLD not in done.stderr and "etcd 3.5.30" in done.stderr
    assert phrase("Left to do") not in done.stderr
    assert kept.keys(ours) == everything
