"""Every restore and recovery brings back the right data, or stops and says how."""

import shutil
from pathlib import Path

import pytest

from etcdops import paths
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.archiver import hinted
from tests.support.cluster.crashes import (
    crash_with,
    kill,
    member_dir,
    truncate_database,
)
from tests.support.cluster.restarts import leader
from tests.support.cluster.salvage import salvaged_keys
from tests.support.cluster.wrong_value import RIGHT, WRONG, change_byte
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.local_etcd import damaged_files, dead_folder
from tests.support.local_etcd.dead_folder import replace_in
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject

PROMPT = phrase("' to continue:")
NO_STORE = {"sftp": {"host": "127.0.0.1", "port": 1, "path": "/b"}}


def with_old_value(project: NewProject, **sections) -> Project:
    """Deploy a cluster with a value that predates its WAL, and a backup."""
    ours = project(ssh={"connect_timeout": 1}, **sections)
    ours.inv("deploy").ok()
    ours.etcdctl("etcd01", f"put /balance {RIGHT}")
    kept.fill(ours, "early")
    ours.inv("backup").ok()
    ours.inv("restore", "latest", "--yes").ok()
    return ours


def delete_backups(project: Project) -> None:
    for path in (project.directory / "backups").glob("test-*"):
        path.unlink()


def undo_command(project: Project) -> list[str]:
    return hinted(project.inv("restore-undo").failed(3).stderr, "restore ")


def refused(project: Project, kind: str, *words: str) -> str:
    """Assert that a task refuses despite --yes, and return what it printed."""
    said = project.inv(*words, "--yes").failed(3).stderr
    print(said)
    assert kind in project.refusal_kinds()
    return said


def follow(project: Project, said: str, start: str) -> Done:
    """Run the last printed command that starts with ``start``."""
    words = hinted(said, start)
    done = project.inv(*words, *["--yes"] * ("--yes" not in words))
    print(done.stderr)
    return done.ok()


def assert_all_have(project: Project, keys: dict[str, str], names=NAMES) -> None:
    for name in names:
        assert kept.keys(project, name) == keys, name


def test_undo_does_not_spread_the_leaders_wrong_byte(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    ours.etcdctl("etcd01", f"put /balance {RIGHT}")
    with Writer(ours, patience=1) as writer:
        writer.goes_on()
        ours.inv("backup").ok()
        writer.goes_on()
        damaged = leader(ours)
        change_byte(hosts, damaged)
        assert kept.keys(ours, damaged)["/balance"] == WRONG
        ours.inv("restore", "--snapshot=latest", "--yes").ok()
        writer.goes_on()
        restored = kept.cluster_id(ours)
        print(ours.inv(*undo_command(ours), "--yes").ok().stderr)
        writer.goes_on()
    assert {kept.keys(ours, name)["/balance"] for name in NAMES} == {RIGHT}
    # The undo discards, by design, what is written to the restored cluster.
    assert [*writer.lost().values()] == 3 * [{*writer.acknowledged_by[restored]}]


@pytest.mark.slow
@pytest.mark.parametrize("has_store", [True, False])
def test_undo_outvotes_a_wrong_value_that_predates_the_wal(
    project: NewProject, hosts: Hosts, has_store: bool
) -> None:
    ours = with_old_value(project)
    kept.fill(ours, "later")
    keys = kept.keys(ours)
    change_byte(hosts, leader(ours))
    ours.inv("restore", "latest", "--yes").ok()
    if not has_store:
        ours.config["backup"] = NO_STORE
        ours.write()
    print(ours.inv(*undo_command(ours), "--yes").ok().stderr)
    assert_all_have(ours, keys)


@pytest.mark.slow
def test_undo_of_one_member_leaves_a_tie_to_the_operator(
    project: NewProject, hosts: Hosts
) -> None:
    ours = with_old_value(project, members=members("etcd01"))
    kept.fill(ours, "later")
    keys = kept.keys(ours)
    change_byte(hosts, "etcd01")
    ours.inv("restore", "latest", "--yes").ok()
    command = undo_command(ours)
    before = kept.Moment.of(ours)
    said = refused(ours, "copies-differ", *command)
    ours.inv(*command, "--dry-run").failed(3, "--trust-copy=etcd01")
    ours.inv(*command, "--trust-copy=nobody", "--yes").failed(2, "nobody")
    assert kept.Moment.of(ours) == before
    follow(ours, said, r"restore \S+ --yes --trust-copy=test-\S+\d\b(?!-)")
    assert kept.keys(ours) == keys


@pytest.mark.slow
def test_undo_uses_the_rescue_backup_if_the_remaining_data_lags(
    project: NewProject, hosts: Hosts
) -> None:
    ours = with_old_value(project)
    ours.inv("stop", "etcd03").ok()
    kept.fill(ours, "later")
    keys = kept.keys(ours)
    ours.inv("restore", "latest", "--yes").ok()
    hosts.each(f"rm -rf {paths.STATE_DIR}/aside-*", NAMES[:2])
    print(ours.inv(*undo_command(ours), "--yes").ok().stderr)
    assert_all_have(ours, keys)


@pytest.mark.slow
def test_recover_replays_the_wals_onto_a_survivor_without_any_backup(
    project: NewProject, hosts: Hosts
) -> None:
    ours = with_old_value(project)
    delete_backups(ours)
    ours.inv("stop", "etcd03").ok()
    kept.fill(ours, "later")
    keys = kept.keys(ours)
    for name in NAMES[:2]:
        crash_with(hosts, name, truncate_database)
    planned = ours.inv("recover", "--dry-run").ok().stderr
    assert f"{len(keys)} keys" in planned
    hosts.sh("etcd03", "systemctl start --no-block etcd")
    print(ours.terminal("recover", answers={PROMPT: "test"}).ok().stdout)
    assert_all_have(ours, keys)


@pytest.mark.slow
def test_recover_replays_the_wal_onto_the_data_that_an_undo_has_installed(
    project: NewProject, hosts: Hosts
) -> None:
    """The undo's final backup is deleted, as if the run had been killed during it."""
    ours = with_old_value(project, members=members("etcd01"))
    kept.fill(ours, "before")
    ours.inv("restore", "latest", "--yes").ok()
    store = ours.directory / "backups"
    earlier = {*store.glob("test-*")}
    ours.inv(*undo_command(ours), "--yes").ok()
    for path in {*store.glob("test-*")} - earlier:
        if "-rescue" not in path.name:
            path.unlink()
    (ours.directory / ".etcdops/backup-test.json").unlink()
    kept.fill(ours, "after")
    # This succeeds only if the replay has the cluster's revisions.
    condition = f'mod("{kept.PREFIX}after/more2") = "{kept.revision(ours)}"'
    ours.etcdctl("etcd01", f"txn <<'END'\n{condition}\n\nput /guarded 1\n\n\nEND")
    keys = kept.keys(ours)
    assert "/guarded" in keys
    crash_with(hosts, "etcd01", truncate_database)
    follow(ours, refused(ours, "newer-writes", "restore", "latest"), "recover")
    assert kept.keys(ours) == keys


@pytest.mark.slow
def test_recover_stops_rather_than_lose_old_keys_or_readable_writes(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """The newest member has lost its oldest keys, and one record of its WAL."""
    ours = project(ssh={"connect_timeout": 1})
    ours.inv("deploy").ok()
    for first in range(0, 300, 100):
        puts = "".join(f"put /old/{first + n} {600 * 'x'}\n" for n in range(100))
        ours.etcdctl("etcd01", f"txn >/dev/null <<'END'\n\n{puts}\n\nEND")
    ours.inv("backup").ok()
    ours.inv("restore", "latest", "--yes").ok()
    for number in range(3):
        ours.etcdctl("etcd01", f"put /busy {number}")
    ours.etcdctl("etcd01", f"compact --physical {kept.revision(ours)}")
    survivor_keys = kept.keys(ours)
    ours.inv("stop", "etcd03").ok()
    for number in range(3):
        ours.etcdctl("etcd01", f"put /late/{number} late-value-{number}")
    hosts.sh("etcd02", "sleep 1")  # let etcd commit its batch to the database
    hosts.lab.off("etcd01")

    def damage(member: Path) -> None:
        dead_folder.copy_last_branch_over_root(member / "snap/db")
        replace_in(damaged_files.FILES["newest WAL"](member), b"value-1", b"VALUE-1")

    crash_with(hosts, "etcd02", damage)
    said = refused(ours, "newer-writes", "recover")

    kill(hosts, "etcd02")
    shutil.copytree(member_dir(hosts, "etcd02"), tmp_path / "copy/member")
    assert "without member/snap/db" in said
    (tmp_path / "copy/member/snap/db").unlink()
    crash_with(hosts, "etcd02", lambda _: None)
    assert "--base=" in said
    salvaged = salvaged_keys(ours, said, tmp_path / "copy", tmp_path / "rebuilt.db")
    assert {key.encode() for key in (*survivor_keys, "/late/2")} <= salvaged.keys()

    follow(ours, said, "recover --yes --accept-loss")
    assert_all_have(ours, survivor_keys | {"/late/0": "late-value-0"}, NAMES[1:])


@pytest.mark.slow
def test_latest_is_refused_while_a_dead_cluster_has_later_writes(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members("etcd01"))
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    ours.inv("backup").ok()
    backed_up = kept.keys(ours)
    ours.etcdctl("etcd01", "del /nothing")  # an entry that creates no revision
    ours.inv("stop", "--yes").ok()
    ours.inv("restore", "latest", "--yes").ok()

    ours.etcdctl("etcd01", "put /orders/2 paid")
    ours.inv("stop", "--yes").ok()
    follow(ours, refused(ours, "newer-writes", "restore", "latest"), "start")
    crash_with(hosts, "etcd01", truncate_database)
    ours.inv("restore", "latest", "--dry-run").failed(3, "inv recover")
    follow(ours, refused(ours, "newer-writes", "restore", "latest"), "recover")
    assert kept.keys(ours) == backed_up | {"/orders/2": "paid"}

    ours.etcdctl("etcd01", "put /orders/3 paid")
    kill(hosts, "etcd01")
    follow(ours, refused(ours, "newer-writes", "restore", "latest"), "restore latest")
    assert kept.keys(ours) == backed_up | {"/orders/2": "paid"}


@pytest.mark.slow
def test_members_data_is_restored_only_if_it_is_right_and_the_newest(
    project: NewProject, hosts: Hosts
) -> None:
    ours = with_old_value(project)
    from_member = "--from-member={}".format
    ours.inv("restore", "etcd02", "--yes").failed(
        2, "inv replace-member etcd02", "inv restore --from-member=etcd02"
    )
    ours.inv("stop", "etcd03").ok()
    kept.fill(ours, "later")
    keys = kept.keys(ours)
    change_byte(hosts, "etcd02")
    cluster = kept.cluster_id(ours)

    refused(ours, "copies-differ", "restore", from_member("etcd02"))
    ours.inv("restore", from_member("etcd02"), "--dry-run").failed(3, "--trust-copy")
    with Writer(ours, patience=1) as writer:
        writer.goes_on()
        refused(ours, "newer-writes", "restore", from_member("etcd01"))
    keys = kept.keys(ours)
    said = refused(ours, "newer-writes", "restore", from_member("etcd03"))
    assert kept.cluster_id(ours) == cluster
    follow(ours, said, "stop")
    follow(ours, said, "restore --from-member=etcd0[12]")
    assert_all_have(ours, keys)


@pytest.mark.slow
def test_stopped_members_data_is_refused_if_the_others_accept_a_write_meanwhile(
    project: NewProject,
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    ours.inv("stop", "etcd03").ok()
    cluster = kept.cluster_id(ours)

    def write_and_confirm() -> str:
        ours.etcdctl("etcd01", "put /orders/2 paid")
        return "test"

    done = ours.terminal(
        "restore", "--from-member=etcd03", answers={PROMPT: write_and_confirm}
    )
    assert done.code == 3, done
    assert "--from-member=etcd01" in done.stdout
    assert kept.cluster_id(ours) == cluster
    assert kept.keys(ours)["/orders/2"] == "paid"
