"""Repairs with nothing unusual about them, which the guards for data must not obstruct.

These tests assert no wording, so ETCDOPS_TESTS_PROGRAM can run them with the previous
release. Each docstring names the harm that the test guards against.
"""

import shutil

import pyrage
import pytest

from tests.support.cluster.crashes import crash_with, kill
from tests.support.cluster.directories import run_all, stored_in
from tests.support.hosts import NAMES, members
from tests.support.local_etcd.dead_folder import lose_meta_pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

FIRST, SECOND, THIRD = NAMES
NOISY_START = """[Service]
ExecStartPre=/bin/sh -c 'echo panic: long ago; seq 9000'"""
EVENTS_ETCD = (
    "systemd-run -qG -u test-events /root/events/etcd --data-dir=/root/events/data"
    " --listen-client-urls=http://127.0.0.1:2479"
    " --advertise-client-urls=http://127.0.0.1:2479"
    " --listen-peer-urls=http://127.0.0.1:2480"
)


def value(project, key="/kept"):
    (line,) = project.inv("get", key).ok().lines
    return line


def test_stopped_members_only_need_a_start(project, hosts):
    """A kill, or an old crash in a long journal, could pass for a failing member."""
    ours = project()
    run_all(ours, "deploy", "put /kept yes")
    drop_in = "/etc/systemd/system/etcd.service.d/test-noise.conf"
    hosts.put(SECOND, drop_in, NOISY_START, 0o644)
    hosts.sh(SECOND, "systemctl daemon-reload; systemctl restart etcd")
    hosts.sh(SECOND, f"rm {drop_in}; systemctl daemon-reload; systemctl stop etcd")
    hosts.sh(THIRD, "systemctl kill --signal=KILL etcd; systemctl stop etcd")

    (route,) = ours.inv("status", "--json").failed(5).json()["plan"]["routes"]
    tasks = [step["command"] for step in route["steps"] if "inv " in step["text"]]
    assert [command.split("inv ")[1] for command in tasks] == ["start"]
    ours.inv("recover", "--yes").failed(3)
    run_all(ours, "start", "status")
    assert value(ours) == "yes"


def test_recovery_needs_neither_the_lost_hosts_nor_the_store(project, hosts, safe):
    """The probe of the lost members, or an unreadable store, could cause a refusal."""
    ours = project(backup=stored_in(safe), ssh={"connect_timeout": 1})
    run_all(ours, "deploy", "backup", "put /kept yes")
    hosts.lab.off(SECOND)
    hosts.lab.cut(THIRD)
    (safe / "age.txt").unlink()

    run_all(ours, "recover --yes")

    assert ours.etcdctl(FIRST, "get /kept --print-value-only") == "yes"


def test_recovery_is_not_held_up_by_a_member_with_nothing_newer(project, hosts):
    """Reading a damaged member could end in a refusal that protects no write."""
    ours = project(ssh={"connect_timeout": 1})
    run_all(ours, "deploy")
    crash_with(hosts, SECOND, lambda member: lose_meta_pages(member.parent))
    run_all(ours, "put /kept yes")
    hosts.lab.off(THIRD)

    run_all(ours, "recover --yes")

    assert ours.etcdctl(SECOND, "get /kept --print-value-only") == "yes"


def test_killed_cluster_is_destroyed_with_a_final_backup(project, hosts):
    """A WAL that ends without a clean shutdown could pass for damaged data."""
    ours = project()
    run_all(ours, "deploy", "put /kept yes")
    for name in NAMES:
        kill(hosts, name)

    run_all(ours, "destroy --yes", "restore latest --yes")

    assert value(ours) == "yes"


def test_rescue_backup_still_undoes_a_restore(project, hosts):
    """The history and the undo could come to depend on the hosts' set-aside data."""
    ours = project(ssh={"connect_timeout": 1})
    run_all(ours, "deploy", "put /kept old", "backup", "put /kept new")
    run_all(ours, "restore latest --yes")
    (rescue,) = ours.directory.glob("backups/*-rescue.json")

    def is_history_listed():
        return "/kept" in ours.inv("snapshot.changes", "--since=1h").ok().stdout

    assert is_history_listed()
    hosts.lab.off(THIRD)
    assert is_history_listed()
    hosts.lab.on(THIRD)
    hosts.each("rm -r /var/lib/etcd/aside-*")
    run_all(ours, "start")
    assert is_history_listed()
    ours.inv("restore-undo").failed(3)
    run_all(ours, f"restore {rescue.stem} --yes")
    assert value(ours) == "new"


def test_file_with_the_name_of_an_address_is_restored(project, monkeypatch):
    """A mistyped scp leaves such a file, which could be refused as a store."""
    ours = project(members=members(FIRST))
    run_all(ours, "deploy", "put /kept yes", "backup", "put /kept no")
    (backup,) = ours.directory.glob("backups/*.db")
    monkeypatch.chdir(ours.directory)
    shutil.copy(backup, "root@old:night.db")

    run_all(ours, "restore root@old:night.db --yes")

    assert value(ours) == "yes"


def test_second_etcd_on_other_ports_is_left_alone(project, hosts):
    """Kubernetes often has one for events, which could pass for this member."""
    ours = project(members=members(FIRST))
    run_all(ours, "deploy")
    hosts.sh(FIRST, "mkdir /root/events; cp -L /usr/local/bin/etcd /root/events")
    run_all(ours, "destroy --yes")
    hosts.sh(FIRST, EVENTS_ETCD)
    try:
        hosts.eventually(lambda: hosts.sh(FIRST, "ss -Htln sport 2479"))
        pid = hosts.sh(FIRST, "pidof etcd")
        run_all(ours, "deploy", "backup", "restart", "restore latest --yes", "status")
        assert hosts.sh(FIRST, "systemctl show -P MainPID test-events") == pid
    finally:
        hosts.sh(FIRST, "systemctl stop test-events; rm -r /root/events")


def test_recipients_change_without_a_prompt_unless_ours_goes(project, safe):
    """Adding a colleague, or editing without the key at hand, could ask or fail."""
    ours = project(members=members(FIRST), backup=stored_in(safe))
    run_all(ours, "deploy", "backup")
    (own,) = ours.config["backup"]["age"]["recipients"]
    theirs = pyrage.x25519.Identity.generate().to_public()
    setting = ("config", "backup.age.recipients")

    ours.terminal(*setting, f"[{own}, {theirs}]", answers={}, seconds=30).ok()
    (safe / "age.txt").rename(safe / "unmounted")
    ours.terminal(*setting, f"[{theirs}, {own}]", answers={}, seconds=30).ok()
    (safe / "unmounted").rename(safe / "age.txt")
    ours.inv(*setting, f"[{theirs}]").ok()  # a script is never asked
