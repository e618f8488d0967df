"""Scheduled backups on real members: one per period, even if a member is down."""

import contextlib
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.store.manifest import Manifest
from tests.support.cluster.deployment import settled
from tests.support.cluster.restarts import leader
from tests.support.cluster.scheduled_backups import (
    DIR,
    START,
    UNIT,
    backups,
    one,
    run,
    said,
    schedule_only,
)
from tests.support.hosts import NAMES, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

TRACES = (
    "ls -d /usr/local/lib/etcdops/backup /etc/systemd/system/etcdops-backup.*"
    " /etc/systemd/system/*/etcdops-backup.* 2>/dev/null; true"
)
INSTALLED = (
    "cat /etc/systemd/system/etcdops-backup.* /usr/local/lib/etcdops/backup; systemctl"
    " is-active etcdops-backup.timer"
)
DROP_IN = f"/run/systemd/system/{UNIT}.d/turn.conf"
MOUNT_SMALL_DISK = f"mount -t tmpfs -o size=8M,mode=700,uid=$(id -u etcd),gid=$(id -g etcd) tmpfs {DIR}"
NOTHING_TO_DO = phrase("nothing to do")


def advance_periods(hosts: Hosts, number: int) -> None:
    """Make the backup script act as if ``number`` periods had passed."""
    every, offset = (
        int(
            hosts.sh(
                NAMES[0], f"sed -n 's/.*ETCDOPS_{key}=//p' /etc/systemd/system/{UNIT}"
            )
        )
        for key in ("EVERY", "OFFSET")
    )
    override_service(hosts, f"Environment=ETCDOPS_OFFSET={offset - number * every}")


def override_service(hosts: Hosts, line: str) -> None:
    directory = Path(DROP_IN).parent
    hosts.each(
        f"mkdir -p {directory} && printf '[Service]\\n{line}\\n' >{DROP_IN} && systemctl"
        " daemon-reload"
    )


def give_turn_to(hosts: Hosts, name: str) -> None:
    """Advance the schedule until it is the turn of ``name``."""
    for number in range(len(NAMES)):
        advance_periods(hosts, number)
        if one(hosts) == name:
            hosts.each(f"rm -f {DIR}/*")
            return
    raise AssertionError(f"{name} never has the turn")


@contextlib.contextmanager
def configured(cluster: Project, **schedule: Any) -> Iterator[None]:
    cluster.config["backup"] = {"schedule": schedule}
    cluster.write()
    try:
        yield
    finally:
        del cluster.config["backup"]
        cluster.write()


@pytest.fixture
def scheduled(cluster: Project, hosts: Hosts) -> Iterator[Project]:
    """Give the shared cluster a schedule for the duration of the test."""
    schedule_only(cluster)
    yield cluster
    cluster.inv("snapshot.unschedule").ok()
    assert set(hosts.each(TRACES).values()) == {""}
    hosts.each(
        f"umount -l {DIR} 2>/dev/null; rm -rf {DIR} {Path(DROP_IN).parent}; systemctl"
        " daemon-reload"
    )


def sandboxed(hosts: Hosts) -> None:
    """Assert a low exposure level (0 to 10; a unit without a sandbox has 9.6)."""
    for unit in ("etcd.service", UNIT):
        told = hosts.sh("etcd01", f"systemd-analyze security --no-pager {unit}")
        exposure = re.search(r"Overall exposure level for \S+: ([0-9.]+)", told)
        assert exposure, told
        assert float(exposure[1]) <= 2.5, unit


@pytest.mark.parametrize(
    ("version", "tls", "ipv6", "user"),
    [
        ("3.4.23", True, False, "ops"),
        pytest.param("3.4.23", False, False, "root", marks=pytest.mark.slow),
        pytest.param(VERSION, False, True, "root", marks=pytest.mark.slow),
    ],
)
def test_schedule_takes_valid_backups_on_each_member_in_turn(
    project: NewProject,
    hosts: Hosts,
    tmp_path: Path,
    version: str,
    tls: bool,
    ipv6: bool,
    user: str,
) -> None:
    new = project(
        version=version, tls=tls, members=members(ipv6=ipv6), ssh={"user": user}
    )
    if ipv6:
        for member in new.config["members"]:
            member["ssh"] = f"198.18.40.{100 + int(member['name'][-1])}"
        new.write()
    new.inv("deploy").ok()
    assert new.inv("status", "--json").ok().json()["backup"] is None
    listed = new.inv("snapshot.schedule", "--dry-run").ok()
    assert set(hosts.each(TRACES).values()) == {""}
    done = new.inv("snapshot.schedule").ok()
    assert "6 h" in done.stdout and NOTHING_TO_DO not in done.stdout
    assert listed.stdout.count("systemctl restart etcdops-backup.timer") == 3
    assert "systemctl start etcdops-backup" in listed.stdout
    ((_, first),) = backups(hosts)
    assert first in done.stderr
    assert new.inv("snapshot.schedule", "--dry-run").ok().lines == [NOTHING_TO_DO]
    before = hosts.listing()
    assert new.inv("snapshot.schedule").ok().stdout.startswith(NOTHING_TO_DO)
    assert hosts.listing() == before
    settled(new)
    sandboxed(hosts)

    assert set(hosts.each("systemctl is-enabled etcdops-backup.timer").values()) == {
        "enabled"
    }
    elapses = hosts.each(
        'date -u -d "$(systemctl show -P NextElapseUSecRealtime'
        " etcdops-backup.timer)\" '+%F %H:%M UTC'"
    )
    assert {moment in done.stdout for moment in elapses.values()} == {True}, elapses
    assert [name for _, name in backups(hosts)] == [first]
    hosts.each(f"rm -f {DIR}/*")
    assert phrase("no scheduled backup") in new.inv("status").ok().stdout

    new.inv("put", "/key", "value").ok()
    made = []
    for number in range(3):
        advance_periods(hosts, number)
        made.append(one(hosts))
    assert set(made) == set(NAMES)
    row = new.inv("status", "--json").ok().json()["backup"]
    # Backups that are taken within the same second have the same name.
    newest = max(name for _, name in backups(hosts))
    assert (row["member"], row["name"]) in {
        backup for backup in backups(hosts) if backup[1] == newest
    }
    assert (row["every_s"], row["overdue"], row["reasons"]) == (21600, False, [])
    assert row["revision"] >= 2
    assert phrase(" ago on ") + row["member"] in new.inv("status").ok().stdout

    modes = hosts.sh(made[0], f"stat -c '%a %U' {DIR} {DIR}/*")
    assert modes.splitlines() == ["700 etcd", "600 etcd", "600 etcd"]
    ((_, name),) = [backup for backup in backups(hosts) if backup[0] == made[-1]]
    for kind in ("json", "db"):
        text = hosts.sh(made[-1], f"base64 -w0 {DIR}/{name}.{kind}")
        subprocess.run(
            ["base64", "-d"],
            input=text.encode(),
            stdout=(tmp_path / f"{name}.{kind}").open("wb"),
            check=True,
        )
    manifest = Manifest.read(tmp_path / f"{name}.json")
    manifest.check_file(verify_snapshot(tmp_path / f"{name}.db"), name)
    assert (manifest.name, manifest.etcd_version) == (name, version)
    assert {member.name for member in manifest.members} == set(NAMES)
    assert manifest.token
    assert manifest.keys == (None if version.startswith("3.4") else 1)


def test_schedule_is_refused_on_bare_hosts(project: NewProject) -> None:
    project().refuses(3, task=("snapshot.schedule",), kind="not-deployed")
    assert project().inv("snapshot.unschedule").ok().lines == [NOTHING_TO_DO]


@pytest.mark.slow
def test_timer_triggers_backups(scheduled: Project, hosts: Hosts) -> None:
    directory = "/run/systemd/system/etcdops-backup.timer.d"
    # Fire every three seconds.
    lines = "[Timer]\\nOnCalendar=\\nOnCalendar=*:*:0/3\\n"
    hosts.each(
        f"mkdir {directory}; printf '{lines}' >{directory}/often.conf; systemctl"
        " daemon-reload"
    )
    try:
        hosts.each("systemctl restart etcdops-backup.timer")
        hosts.eventually(lambda: len(made_by_the_timer(hosts)) >= 2)
    finally:
        hosts.each(
            f"rm -r {directory}; systemctl daemon-reload; systemctl restart"
            " etcdops-backup.timer"
        )
    hosts.eventually(
        lambda: (
            "activating" not in hosts.each(f"systemctl is-active {UNIT}; true").values()
        )
    )
    # The turn does not change during the test.
    assert len({name for name, _ in backups(hosts)}) == 1


def made_by_the_timer(hosts: Hosts) -> set[str]:
    return {
        file
        for text in hosts.each(f"cd {DIR} && ls *.json 2>/dev/null; true").values()
        for file in text.split()
    }


@pytest.mark.slow
def test_leader_stands_in_for_a_member_that_is_down(
    scheduled: Project, hosts: Hosts
) -> None:
    led = leader(scheduled)
    absent = next(name for name in NAMES if name != led)
    give_turn_to(hosts, absent)
    hosts.sh(absent, "systemctl stop etcd")
    assert one(hosts) == led
    assert f"{absent}, whose turn it is, does not answer" in said(hosts, led)
    assert "its etcd does not run" in said(hosts, absent)
    scheduled.inv("start").ok()


@pytest.mark.slow
def test_another_member_backs_up_if_the_leader_dies_on_its_turn(
    scheduled: Project, hosts: Hosts
) -> None:
    led = leader(scheduled)
    give_turn_to(hosts, led)
    hosts.lab.off(led)
    others = tuple(name for name in NAMES if name != led)
    try:
        hosts.eventually(lambda: any(name in others for name in leads(scheduled)))
        assert one_of(hosts, others) in others
    finally:
        hosts.lab.on(led)
    hosts.eventually(lambda: scheduled.inv("health").code == 0)
    hosts.eventually(
        lambda: (
            hosts.sh(led, "systemctl is-active etcdops-backup.timer", check=False)
            == "active"
        )
    )


def leads(project: Project) -> list[str]:
    return [
        row["member"]
        for row in project.inv("status", "--json").json()["members"]
        if row["role"] == "leader"
    ]


def one_of(hosts: Hosts, names: tuple[str, ...]) -> str:
    """Run the backup service on ``names``, and return the host that took a backup."""
    results = hosts.each(START, names)
    assert set(results.values()) == {"success"}
    files = hosts.each(f"ls {DIR}", names)
    (name,) = [name for name, text in files.items() if text]
    return name


@pytest.mark.slow
def test_partitioned_member_takes_no_backup(scheduled: Project, hosts: Hosts) -> None:
    led = leader(scheduled)
    absent = next(name for name in NAMES if name != led)
    give_turn_to(hosts, absent)
    hosts.lab.cut(absent)
    try:
        ended = hosts.each(START)
        assert ended[led] == "success"
        assert {name for name, _ in backups(hosts)} == {led}
    finally:
        hosts.lab.heal(absent)
    hosts.eventually(lambda: scheduled.inv("health").code == 0)


@pytest.mark.slow
def test_no_backup_is_taken_without_a_quorum(scheduled: Project, hosts: Hosts) -> None:
    hosts.each("systemctl stop etcd", NAMES[:2])
    results, made = run(hosts)
    assert (results, made) == (
        dict.fromkeys(NAMES[:2], "success") | {NAMES[2]: "exit-code"},
        set(),
    )
    # The reason depends on when the member notices the lost quorum.
    assert "backup failed: it " in said(hosts, NAMES[2])
    scheduled.inv("start").ok()


@pytest.mark.slow
def test_full_disk_fails_the_backup_and_status_reports_it(
    scheduled: Project, hosts: Hosts
) -> None:
    name = NAMES[1]
    give_turn_to(hosts, name)
    hosts.sh(name, MOUNT_SMALL_DISK)
    results, made = run(hosts)
    assert (made, results[name]) == (set(), "exit-code")
    assert f"backup failed: no room in {DIR}: 8." in said(hosts, name)
    assert hosts.sh(name, f"ls -A {DIR}") == ""
    advice = "journalctl -u etcdops-backup"
    status = scheduled.inv("status", "--json").failed(5, advice).json()
    assert (status["healthy"], status["backup"]["overdue"]) == (True, False)
    (reason,) = status["backup"]["reasons"]
    assert reason.startswith(f"{name}: ") and reason.endswith(advice)
    advance_periods(
        hosts, 1 + next(number for number in range(3) if turn(hosts, number) == name)
    )
    hosts.each(f"rm -f {DIR}/*")  # a backup in the same second has the same name
    assert one(hosts) != name
    scheduled.inv("status").ok()


@pytest.mark.slow
def test_schedule_fails_if_the_first_backup_fails(
    scheduled: Project, hosts: Hosts
) -> None:
    hosts.each(MOUNT_SMALL_DISK)
    scheduled.inv("snapshot.schedule").failed(1, f"no room in {DIR}")
    hosts.each(f"umount {DIR}")
    scheduled.inv("snapshot.schedule").ok()
    assert len(backups(hosts)) == 1


@pytest.mark.slow
def test_schedule_names_a_host_whose_service_cannot_start(scheduled, hosts):
    """The script cannot log a reason, and the journal has one from an earlier run."""
    hosts.each(MOUNT_SMALL_DISK)
    scheduled.inv("snapshot.schedule").failed(1, f"no room in {DIR}")
    hosts.each(f"umount {DIR}")
    override_service(hosts, "ExecStartPre=/bin/false")
    scheduled.inv("snapshot.schedule").failed(1, f"{NAMES[0]}: ", "(exit-code)")


def turn(hosts: Hosts, number: int) -> str:
    """Return the member whose turn it is after ``number`` periods."""
    advance_periods(hosts, number)
    hosts.each(START)
    text = next(
        text for text in (said(hosts, name) for name in NAMES) if "'s turn" in text
    )
    return text.rpartition("it is ")[2].partition("'s turn")[0]


@pytest.mark.slow
def test_status_reports_an_overdue_backup_and_a_stopped_timer(
    scheduled: Project, hosts: Hosts
) -> None:
    name = one(hosts)
    scheduled.inv("status").ok()
    hosts.sh(
        name,
        f'sed -i \'s/"taken": ".*"/"taken": "2026-01-01T00:00:00Z"/\' {DIR}/*.json',
    )
    scheduled.inv("status").ok()  # the schedule is too new to be overdue
    hosts.each("touch -d '1 day ago' /etc/systemd/system/etcdops-backup.*")
    done = scheduled.inv("status", "--json").failed(5)
    assert done.json()["backup"]["overdue"]
    assert " d" + phrase(" ago on ") + name in scheduled.inv("status").failed(5).stdout
    one(hosts)
    scheduled.inv("status").ok()
    hosts.sh(name, "systemctl stop etcdops-backup.timer")
    scheduled.inv("status").failed(5, f"{name}: ", "inv snapshot.schedule")
    done = scheduled.inv("snapshot.schedule").ok()
    assert [line.split()[:4] for line in done.stderr.splitlines()[2:]] == [
        [name, "systemctl", "restart", "etcdops-backup.timer"]
    ]
    scheduled.inv("status").ok()


@pytest.mark.slow
def test_deploy_applies_a_changed_schedule(scheduled: Project, hosts: Hosts) -> None:
    before = hosts.each(INSTALLED)
    with configured(scheduled, every="15m", keep=2, dir=f"{DIR}-2"):
        scheduled.inv("deploy").ok()
        assert hosts.each(INSTALLED) != before
        settled(scheduled)
        scheduled.inv("snapshot.schedule").ok()  # first backup in the new directory
        summary = scheduled.inv("snapshot.schedule").ok().stdout
        assert summary.startswith(NOTHING_TO_DO) and "15 min" in summary
        # Stop the timer, which could fire now and add a fifth backup.
        hosts.each(f"systemctl stop etcdops-backup.timer {UNIT}; rm -rf {DIR}-2/*")
        made = set()
        for number in range(4):
            scheduled.inv("put", "/retention", str(number)).ok()
            results = hosts.each(START)
            assert set(results.values()) == {"success"}
            made |= {
                text
                for text in hosts.each(f"ls {DIR}-2/*.db 2>/dev/null; true").values()
                if text
            }
        kept = [
            text
            for text in hosts.each(f"ls {DIR}-2/*.db 2>/dev/null; true").values()
            if text
        ]
        # The backups are on one member, or on two if the period changed meanwhile.
        assert [len(text.split()) for text in kept] in ([2], [2, 2], [1, 2], [2, 1])
        assert len({name for text in made for name in text.split()}) == 4
    hosts.each(f"rm -rf {DIR}-2")


@pytest.mark.slow
def test_unschedule_removes_the_units_and_keeps_the_backups(
    cluster: Project, hosts: Hosts
) -> None:
    assert cluster.inv("snapshot.unschedule").ok().lines == [NOTHING_TO_DO]
    cluster.inv("snapshot.schedule").ok()
    kept = backups(hosts)
    assert kept
    listed = cluster.inv("snapshot.unschedule", "--dry-run").ok()
    assert listed.stdout.count(phrase("remove ") + "/") == 4 * 3
    assert set(hosts.each("systemctl is-active etcdops-backup.timer").values()) == {
        "active"
    }
    cluster.inv("snapshot.unschedule").ok()
    assert set(hosts.each(TRACES).values()) == {""}
    assert "etcdops" not in "".join(
        hosts.each("systemctl list-units --all 'etcdops-backup.*' --no-legend").values()
    )
    assert backups(hosts) == kept
    assert cluster.inv("snapshot.unschedule").ok().lines == [NOTHING_TO_DO]
    assert cluster.inv("status", "--json").ok().json()["backup"] is None
    hosts.each(f"rm -rf {DIR}")
