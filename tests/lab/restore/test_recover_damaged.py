"""recover keeps every write that a damaged member still has on its disk."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.formats.etcd_files.wal import records
from tests.support.cluster import kept
from tests.support.cluster.advice import expected_route, printed_routes
from tests.support.cluster.crashes import (
    RARE_COMMITS,
    crash_with,
    kill,
    large_hosts,
    member_dir,
)
from tests.support.cluster.repair import Outage
from tests.support.cluster.salvage import salvaged_keys
from tests.support.hosts import OLD, VERSION, Hosts, Project, members
from tests.support.local_etcd import damaged_files, dead_folder
from tests.support.local_etcd.dead_folder import overwrite, replace_in
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.releases import and_newer

pytestmark = pytest.mark.slow

LATE = {f"/late/{number}": f"late value {number}" for number in range(6)}
SALVAGE = "inv snapshot.rebuild"
LEFT_TO_DO = phrase("Left to do")
MAY_BE_LOST = phrase("may be lost")
newest_wal = damaged_files.FILES["newest WAL"]


def change_record(member: Path, value: bytes = b"late value 1") -> None:
    replace_in(newest_wal(member), value, value.upper())


def overwrite_start(member: Path) -> None:
    overwrite(newest_wal(member), 200, b"\xa5" * 64)


def lose_header(member: Path) -> None:
    overwrite(newest_wal(member), 0, b"x" * 64)


def truncate_database(member: Path) -> None:
    os.truncate(member / "snap/db", 12 << 10)


def with_lagging_survivor(
    project: NewProject, has_backup: bool = True, **sections
) -> Project:
    """Deploy a cluster in which etcd01 is lost, and only etcd02 has the LATE keys."""
    ours = project(ssh={"connect_timeout": 1}, **sections)
    hosts = ours.hosts
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    if has_backup:
        # Backups come from a follower, and only another member's can confirm etcd03.
        ours.inv("move-leader", "etcd03").ok()
        ours.inv("backup").ok()
    ours.inv("stop", "etcd03").ok()
    for key, value in LATE.items():
        ours.etcdctl("etcd02", f"put {key} '{value}'")
    hosts.sh("etcd02", "sleep 1")  # let etcd commit its batch to the database
    hosts.lab.off("etcd01")
    return ours


def assert_has_late_keys(project: Project, *names: str) -> None:
    for name in names:
        keys = kept.keys(project, name)
        assert LATE.items() <= keys.items()
        assert f"{kept.PREFIX}early/000" in keys


@pytest.mark.parametrize("damage", [change_record, overwrite_start, lose_header])
def test_intact_database_is_used_despite_its_damaged_wal(
    project: NewProject, hosts: Hosts, damage: Callable[[Path], None]
) -> None:
    ours = with_lagging_survivor(project)
    crash_with(hosts, "etcd02", damage)
    *_, steps = Outage(ours, faults={"etcd01": "unreachable"}).plan().values()
    assert steps[0].endswith("inv recover")
    before = hosts.sh("etcd02", f"ls -A {paths.STATE_DIR}")
    ours.inv("recover", "--dry-run").ok()
    assert hosts.sh("etcd02", f"ls -A {paths.STATE_DIR}") == before
    done = ours.inv("recover", "--yes").ok()
    print(done.stderr)
    assert_has_late_keys(ours, "etcd02", "etcd03")
    assert SALVAGE not in done.stderr
    # etcd truncates a file whose first record has an impossible length.
    assert (MAY_BE_LOST in done.stderr) == (damage is lose_header)


def test_record_that_another_member_has_is_bridged(
    project: NewProject, hosts: Hosts
) -> None:
    """The database is damaged too, so only the two WALs together have every write."""
    ours = with_lagging_survivor(project)

    def damage(member: Path) -> None:
        change_record(member, b"early29")
        truncate_database(member)

    crash_with(hosts, "etcd02", damage)
    done = ours.inv("recover", "--yes").ok()
    assert_has_late_keys(ours, "etcd02", "etcd03")
    assert SALVAGE not in done.stderr.partition(LEFT_TO_DO)[2]


@pytest.mark.parametrize("has_backup", [True, False])
def test_unusable_data_is_named_before_the_prompt_and_at_the_end(
    project: NewProject, hosts: Hosts, tmp_path: Path, has_backup: bool
) -> None:
    """Without a backup, the whole WAL is replayed, so the advice needs no base."""
    ours = with_lagging_survivor(project, has_backup)

    def damage(member: Path) -> None:
        change_record(member)
        dead_folder.lose_meta_pages(member.parent)

    crash_with(hosts, "etcd02", damage)
    ours.inv("recover").failed(3, "etcd02: ", SALVAGE)
    refused = ours.inv("recover", "--yes").failed(3, "--accept-loss")
    assert "newer-writes" in ours.refusal_kinds()
    advice = refused.stderr.partition(phrase("to keep them"))[2]
    assert ("--base=" in advice) == has_backup
    copy = member_dir(hosts, "etcd02")
    assert b"/late/5" in salvaged_keys(ours, advice, copy, tmp_path / "refused.db")

    done = ours.inv("recover", "--yes", "--accept-loss").ok()
    print(done.stderr)
    (aside,) = hosts.sh("etcd02", f"ls -d {paths.STATE_DIR}/aside-*").split()
    (line,) = (
        line
        for line in done.stderr.partition(LEFT_TO_DO)[2].splitlines()
        if SALVAGE in line
    )
    assert "etcd02" in line and aside in line
    assert "/late/5" not in kept.keys(ours, "etcd02")

    copy = member_dir(hosts, "etcd02", f"{aside}/default.etcd")
    assert b"/late/5" in salvaged_keys(ours, line, copy, tmp_path / "recovered.db")


@pytest.mark.parametrize("task", ["recover", "restore --from-member=etcd02"])
def test_survivor_that_has_not_noticed_its_damage_keeps_its_last_writes(
    project: NewProject, hosts: Hosts, task: str
) -> None:
    """Its last writes follow the damage in its WAL, and are not in its database."""
    ours = project(ssh={"connect_timeout": 1}, cluster={"settings": RARE_COMMITS})
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    ours.inv("restart", "etcd02").ok()
    for key, value in LATE.items():
        ours.etcdctl("etcd02", f"put {key} '{value}'")
    kill(hosts, "etcd02")
    member = member_dir(hosts, "etcd02")
    assert b"late value 5" not in (member / "snap/db").read_bytes()
    overwrite_start(member)
    if task == "recover":
        hosts.lab.off("etcd01")
        hosts.lab.off("etcd03")
    ours.inv(*task.split(), "--yes").ok()
    assert_has_late_keys(ours, "etcd02")


def test_unreadable_last_write_is_named_but_does_not_block(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(ssh={"connect_timeout": 1}, cluster={"settings": RARE_COMMITS})
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    ours.inv("restart", "etcd01").ok()
    keys = kept.keys(ours)
    ours.etcdctl("etcd01", "put /last 'late value 1'")
    kill(hosts, "etcd01")
    hosts.lab.off("etcd02")
    hosts.lab.off("etcd03")
    change_record(member_dir(hosts, "etcd01"))
    ours.inv("recover").failed(3, SALVAGE)
    done = ours.inv("recover", "--yes").ok()
    assert SALVAGE in done.stderr.partition(LEFT_TO_DO)[2]
    assert kept.keys(ours) == keys


def test_data_with_a_damaged_last_write_is_not_deleted(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members("etcd01"), cluster={"settings": RARE_COMMITS})
    ours.inv("deploy").ok()
    ours.etcdctl("etcd01", "put /last 'late value 1'")
    kill(hosts, "etcd01")
    member = member_dir(hosts, "etcd01")
    change_record(member)
    ours.inv("destroy", "--delete-data", "--yes").failed(1, "nothing was removed")
    assert (member / "snap/db").exists()


def test_database_that_is_past_its_wal_wins_over_a_later_term(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(ssh={"connect_timeout": 1})
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    ours.inv("backup").ok()
    ours.etcdctl("etcd02", "put /cut 'cut here'")
    ours.inv("stop", "--yes").ok()
    ours.inv("start").ok()
    kept.fill(ours, "middle")
    ours.inv("stop", "etcd03").ok()
    kept.fill(ours, "late")
    keys = kept.keys(ours)
    hosts.sh("etcd02", "sleep 1")  # let etcd commit its batch to the database
    hosts.lab.off("etcd01")
    kill(hosts, "etcd02")
    path = newest_wal(member_dir(hosts, "etcd02"))
    with path.open("rb") as stream:
        end = next(end for _, data, _, end in records(stream) if b"cut here" in data)
    overwrite(path, end, bytes(200_000))
    crash_with(hosts, "etcd03", truncate_database)
    ours.inv("recover", "--yes").ok()
    assert kept.keys(ours, "etcd02") == keys


def test_changes_after_the_damage_are_listed_after_a_recovery(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members("etcd01"))
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    for key, value in LATE.items():
        ours.etcdctl("etcd01", f"put {key} '{value}'")
    hosts.sh("etcd01", "sleep 1")  # let etcd commit its batch to the database
    crash_with(hosts, "etcd01", change_record)
    ours.inv("recover", "--yes").ok()
    done = ours.inv("snapshot.changes", "--prefix=/late/5", "--since=10m").ok()
    print(done.stdout, done.stderr)
    assert "/late/5" in done.stdout


def test_newest_of_three_damaged_members_is_used(
    project: NewProject, hosts: Hosts
) -> None:
    """There is no backup, and no WAL goes back to the creation of the cluster."""
    ours = project()
    ours.inv("deploy").ok()
    kept.fill(ours, "early")
    ours.inv("stop", "etcd01").ok()
    for key, value in LATE.items():
        ours.etcdctl("etcd02", f"put {key} '{value}'")
    for name in ("etcd03", "etcd02"):
        kill(hosts, name)
    hosts.sh("etcd01", "systemctl start --no-block etcd")
    crash_with(hosts, "etcd01", overwrite_start)
    crash_with(hosts, "etcd02", overwrite_start)
    crash_with(hosts, "etcd03", lambda m: (overwrite_start(m), truncate_database(m)))
    outage = Outage(ours)
    assert outage.follow(expected_route(outage.plan())[1]) == ["recover"]
    assert_has_late_keys(ours, "etcd01", "etcd02", "etcd03")


@pytest.mark.parametrize("what", damaged_files.DAMAGES)
@pytest.mark.parametrize("version", and_newer("3.4.23", OLD, VERSION))
def test_only_member_keeps_every_key_after_any_damage(
    project: NewProject, hosts: Hosts, version: str, what: str
) -> None:
    """A second WAL file follows the last Raft snapshot, so etcd needs both files."""
    name = "etcd01"
    settings = {"snapshot-count": 30, "backend-batch-limit": 1}
    ours = project(
        version=version, members=members(name), cluster={"settings": settings}
    )
    ours.inv("deploy").ok()
    member = member_dir(hosts, name)
    hosts.eventually(
        lambda: ours.etcdctl(name, "put /a 1") and [*member.glob("*/*.snap")]
    )
    ours.config["cluster"]["settings"] = {}
    ours.write()
    ours.inv("deploy", "--yes").ok()
    hosts.sh(name, "head -c 1400000 /dev/zero | tr '\\0' x >/tmp/value")
    # A rejected request fills the WAL, but not the database.
    fill = "put --lease=1 /filler </tmp/value 2>/dev/null; true"
    for _ in range(47):
        ours.etcdctl(name, fill)
    for mark in ("first", "second", "third"):
        kept.fill(ours, mark)
    keys = kept.keys(ours)
    assert len([*member.glob("wal/*.wal")]) == 2

    with large_hosts(hosts, name):
        hosts.sh(name, f"systemctl stop etcd; chmod 755 {paths.DATA_DIR}")
        damaged_files.damage(member, what)
        hosts.sh(name, "timeout 10 systemctl start etcd", check=False)
        status = ours.inv("status")
        print(status.stderr)
        if status.code:
            _, steps = expected_route(printed_routes(status.stderr))
            # Without a peer, etcd does not crash if the end of its WAL is missing, but
            # it may never become ready. The runbook covers that.
            if what.startswith("newest WAL") and "byte" not in what:
                steps = (
                    [f"inv restore --from-member={name}"]
                    if "inv recover" not in steps
                    else steps
                )
            assert Outage(ours).follow(steps) in (["recover"], ["restore"])
    assert kept.keys(ours) == keys
