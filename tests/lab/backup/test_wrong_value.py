"""A wrong value in one member's database does not come back from a backup."""

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import kept, scheduled_backups
from tests.support.cluster.adoption import unwrapped
from tests.support.cluster.advice import expected_route
from tests.support.cluster.archiver import ArchiverProcess, hinted
from tests.support.cluster.directories import run_all
from tests.support.cluster.hashes import hash_counts
from tests.support.cluster.repair import Outage
from tests.support.cluster.wrong_value import RIGHT, WRONG, change_byte
from tests.support.hosts import NAMES, OLD, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

DIFFERS = f"etcd01 holds {phrase('different data from the majority')}"


def deployed(project: NewProject, **settings: object) -> Project:
    """Deploy a cluster in which etcd01 is a follower, and so the source of backups."""
    ours = project(**settings)
    ours.inv("deploy").ok()
    ours.inv("move-leader", "etcd03").ok()
    ours.etcdctl("etcd01", f"put /balance {RIGHT}")
    ours.inv("backup").ok()
    return ours


def replace(ours: Project, name: str) -> None:
    ours.inv("stop", name).ok()
    ours.inv("replace-member", name, "--yes").ok()


def stored_value(ours: Project, snapshot: str) -> str:
    return ours.inv("get", "/balance", f"--snapshot={snapshot}").ok().stdout


@pytest.mark.parametrize("version", [OLD, "3.4.23"])
def test_backup_avoids_a_member_with_a_wrong_value(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    ours = deployed(project, version=version)
    for damaged in ("etcd01", "etcd02"):
        change_byte(hosts, damaged)
        done = ours.inv("backup").ok()
        assert DIFFERS.replace("etcd01", damaged) in unwrapped(done.stderr)
        assert stored_value(ours, "latest") == RIGHT
        replace(ours, damaged)


def test_intact_backup_hashes_one_member_despite_restores_and_compactions(
    project: NewProject, hosts: Hosts
) -> None:
    ours = deployed(project)
    scheduled_backups.schedule_only(ours)
    for _ in range(2):
        ours.inv("restore", "latest", "--yes").ok()
    with Writer(ours) as writer:
        for _ in range(2):
            writer.goes_on()
            ours.etcdctl("etcd01", "put /gone 1")
            ours.etcdctl("etcd01", "del /gone")
            before = hash_counts(ours)
            done = ours.inv("backup", "--json").ok()
            assert (hash_counts(ours) - before).total() == 1
            assert "warning" not in done.stderr
            ours.etcdctl("etcd01", f"compact --physical {done.json()['revision']}")

        writer.goes_on()
        hosts.each(f"rm -f {scheduled_backups.DIR}/*")
        scheduled_backups.one(hosts)
        ((_, name),) = scheduled_backups.backups(hosts)
        revision = int(name.rpartition("-r")[2])
        ours.etcdctl("etcd01", f"compact --physical {revision - 1}")
        before = hash_counts(ours)
        ours.inv("snapshot.keep", name).ok()  # collects it
        assert (hash_counts(ours) - before).total() == 1


@pytest.mark.parametrize("is_replaced", [False, True])
def test_scheduled_backup_with_a_wrong_value_is_restored_only_by_name(
    project: NewProject, hosts: Hosts, is_replaced: bool
) -> None:
    ours = deployed(project)
    scheduled_backups.schedule_only(ours)
    change_byte(hosts, "etcd01")
    ours.etcdctl("etcd01", "put /later 1")
    assert scheduled_backups.on_turn_of(hosts, "etcd01") == "etcd01"
    ((_, name),) = scheduled_backups.backups(hosts)
    if is_replaced:
        replace(ours, "etcd01")
    upkeep = ours.inv("upkeep").failed(5)
    assert DIFFERS in unwrapped(upkeep.stdout + upkeep.stderr)
    assert stored_value(ours, name) == WRONG

    ours.etcdctl("etcd02", "del /balance")
    ours.inv("restore-keys", "/balance", "--snapshot=latest", "--yes")
    assert kept.keys(ours, "etcd02").get("/balance") != WRONG
    refusal = ours.inv("restore", "latest", "--yes").failed(1, name)
    ours.inv(*hinted(refusal.stderr, "restore "), "--yes").ok()
    assert {kept.keys(ours, member)["/balance"] for member in NAMES} == {RIGHT}


def test_test_restore_compares_with_a_member_other_than_the_source(
    project: NewProject, hosts: Hosts
) -> None:
    ours = deployed(project)
    drill = "snapshot.verify", "latest", "--drill", "--json"
    assert ours.inv(*drill).ok().json()["drill"]["hash_as_in_cluster"]

    # With only one follower, no majority can overrule it.
    hosts.sh("etcd02", "systemctl stop etcd")
    change_byte(hosts, "etcd01")
    ours.etcdctl("etcd01", "put /later 1")
    name = ours.inv("backup", "--json").json()["name"]
    assert stored_value(ours, name) == WRONG
    differs = phrase("differs from the snapshot at revision")
    ours.inv(*drill).failed(5, "etcd03", differs)
    upkeep = ours.inv("upkeep").failed(5)
    assert differs in unwrapped(upkeep.stdout + upkeep.stderr)


def test_disputed_backup_is_not_reported_as_a_recovery_point(
    project: NewProject, hosts: Hosts
) -> None:
    def recovery_point() -> int:
        recorded = hosts.each(
            "cat /var/lib/etcdops/recovery-point 2>/dev/null || echo 0"
        )
        return max(int(text.split()[0]) for text in recorded.values())

    ours = project(
        members=members(*NAMES[:2]),  # so that no majority can decide
        backup={"continuous": {"keep": "7d", "every": "5s"}},
        monitoring={"textfiles": "/var/tmp"},
    )
    run_all(ours, "deploy", "export-metrics")
    ours.etcdctl("etcd01", f"put /balance {RIGHT}")
    ours.inv("check-data").ok()  # commits the value to both databases
    change_byte(hosts, "etcd02")
    name = ours.inv("backup", "--json").ok().json()["name"]
    assert recovery_point() == 0
    assert name in unwrapped(ours.inv("snapshot.list").ok().stderr)
    ours.inv("upkeep").failed(5)
    ours.inv("restore", "latest", "--dry-run").failed(1, name)
    status = ours.inv("status").failed(5, "restore latest would be refused")
    assert recovery_point() == 0
    with ArchiverProcess(ours) as archiver:
        archiver.says(name)
        archiver.catches_up()
        assert recovery_point() == 0

    ours.inv(*hinted(status.stderr, "check-data")).failed(5)
    change_byte(hosts, "etcd02", WRONG, RIGHT)
    for command in ("check-data", "backup(?! --)"):
        ours.inv(*hinted(status.stderr, command)).ok()
    assert recovery_point() > 0
    assert ours.inv("status", "--json").json()["recovery_point"]
    ours.inv("restore", "latest", "--dry-run").ok()


@pytest.mark.parametrize("has_older_backup", [True, False])
def test_repair_plan_restores_despite_a_disputed_backup(
    project: NewProject, hosts: Hosts, has_older_backup: bool
) -> None:
    ours = project(members=members(*NAMES[:2]))  # so that no majority can decide
    ours.inv("deploy").ok()
    ours.etcdctl("etcd01", f"put /balance {RIGHT}")
    if has_older_backup:
        ours.inv("backup").ok()
    ours.etcdctl("etcd01", "put /later 1")
    ours.inv("check-data").ok()  # commits the values to both databases
    change_byte(hosts, "etcd02")
    name = ours.inv("backup", "--json").ok().json()["name"]

    outage = Outage(ours)
    outage.cause("empty", "empty")
    _, steps = expected_route(outage.plan())
    assert name in steps[-1]
    assert outage.follow(steps) == ["restore"]
    keys = kept.keys(ours, "etcd02")
    if has_older_backup:
        assert keys["/balance"] == RIGHT and "/later" not in keys
    else:
        assert "/later" in keys
