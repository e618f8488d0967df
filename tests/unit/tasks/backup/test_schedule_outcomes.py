"""The timers that snapshot.schedule and others leave on a simulated cluster."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import OpsError
from etcdops.formats.etcd.credentials import PASSWORD_ENV_VAR
from etcdops.formats.etcd.runtime import Container
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.remote.hosts.backup_units import NOTIFICATIONS, backup_timeout
from etcdops.remote.hosts.resources import Directory
from etcdops.tasks.backup import first_backup
from etcdops.tasks.backup.schedule import FIND_HTTP_CLIENT, schedule, unschedule, update
from etcdops.tasks.members.add import add_member
from tests.support.builders.cluster_state import CLUSTER_ID, NAMES, address
from tests.support.recordings.snapshots import manifest


@pytest.fixture
def timers(etcd, monkeypatch):
    """The hosts whose timer is ``active``, and the ``backups`` on etcd03."""
    state = SimpleNamespace(active=set(), backups=[], failure="")

    def back_up(machine):
        if machine is etcd["etcd03"] and not state.failure:
            state.backups.append(manifest(cluster_id=f"{CLUSTER_ID:x}"))
        return state.failure

    def remove(machine, *files):
        for file in files:
            machine.files.pop(file, None)
        kept = machine.facts.paths.keys() - {*files}
        machine.update(paths={path: machine.facts.paths[path] for path in kept})

    def status(machine):
        is_active = machine.facts.name in state.active
        is_installed = paths.BACKUP_TIMER in machine.files
        return SimpleNamespace(is_timer_active=is_active) if is_installed else None

    etcd.probes[SCHEDULE] = status
    etcd.scripts |= {
        first_backup.START: back_up,
        host_scripts.REMOVE_SCHEDULE.text: remove,
        'rm -- "$@"': remove,
        "restart etcdops-backup.timer": lambda host: state.active.add(host.facts.name),
    }
    monkeypatch.setattr(
        first_backup,
        "manifests_by_host",
        lambda run: run.fleet and HostResults({"etcd01": [], "etcd03": state.backups}),
    )
    etcd.deploy(tls=True)
    return state


def hosts_with(etcd, path: str) -> list[str]:
    return [name for name in etcd.config.names if path in etcd[name].files]


def test_schedule_starts_every_timer_and_takes_one_backup(etcd, timers, capsys):
    given = {"every": "2h", "keep": 0}
    before = etcd.config
    schedule(etcd.run(dry_run=True), given)
    assert (etcd.config, etcd.history, timers.backups) == (before, [], [])
    assert "etcd03  systemctl start etcdops-backup" in capsys.readouterr().out
    schedule(etcd.run(), given)
    assert etcd.config.backup.schedule.every == timedelta(hours=2)
    assert etcd.config.backup.schedule.keep == before.backup.schedule.keep
    assert (timers.active, len(timers.backups)) == ({*NAMES}, 1)
    assert not etcd.effects


def test_repeated_schedule_starts_only_a_timer_that_has_stopped(etcd, timers, capsys):
    schedule(etcd.run(), {"every": "2h"})
    timers.active.remove("etcd02")
    capsys.readouterr()
    schedule(etcd.run(dry_run=True), {"every": "2h"})
    assert [line[:6] for line in capsys.readouterr().out.splitlines()] == ["etcd02"]
    schedule(etcd.run(), {})
    assert (timers.active, len(timers.backups)) == ({*NAMES}, 1)


def test_backup_of_an_earlier_cluster_is_not_the_first_backup(etcd, timers):
    timers.backups.append(manifest(cluster_id="a"))
    timers.failure = "no space left"
    with pytest.raises(OpsError, match="first one failed: etcd01: no space left; "):
        schedule(etcd.run(), {})
    assert timers.active == {*NAMES}


def test_first_backup_runs_on_the_serving_members_and_has_time_to_finish(etcd, timers):
    etcd["etcd02"].stop()
    schedule(etcd.run(), {})
    assert first_backup.START not in etcd["etcd02"].timeouts
    assert etcd["etcd03"].timeouts[first_backup.START] > backup_timeout(etcd.config)


def test_settings_are_saved_before_any_host_gets_them(etcd, timers):
    saved = []
    etcd.after["change etcd01"] = lambda: saved.append(etcd.config.backup.schedule.keep)
    schedule(etcd.run(), {"keep": 17})
    assert saved == [17]


def test_host_that_cannot_call_the_url_is_named(etcd, timers, capsys):
    etcd.configure("notify", url="http://127.0.0.1:1/ping")
    etcd.scripts[FIND_HTTP_CLIENT] = lambda host: (
        "" if host is etcd["etcd02"] else "curl"
    )
    schedule(etcd.run(), {})
    assert "warning: etcd02: curl" in capsys.readouterr().err


def test_first_backup_waits_for_a_quorum(etcd, timers, capsys):
    etcd["etcd01"].stop()
    etcd["etcd02"].stop()
    schedule(etcd.run(), {})
    assert (timers.active, timers.backups) == ({*NAMES}, [])
    assert "there is no quorum" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("notify", "remain"), [({"command": ""}, []), ({"url": "file:missing"}, [*NAMES])]
)
def test_notifications_are_removed_only_if_the_config_has_none(
    etcd, timers, notify, remain
):
    etcd.configure("notify", command="mail ops")
    schedule(etcd.run(), {})
    before = {**etcd["etcd02"].files}
    etcd.configure("notify", **{"command": "", **notify})
    run = etcd.run()
    schedule(run, {})
    assert [hosts_with(etcd, path) for path in NOTIFICATIONS] == [remain, remain]
    assert (etcd["etcd02"].files == before) == bool(run.left_to_do) == bool(remain)


def test_update_changes_only_the_given_hosts(etcd, timers):
    update(etcd.run(), ["etcd02"]).do()
    assert hosts_with(etcd, paths.BACKUP_TIMER) == ["etcd02"]


def test_new_member_gets_the_timer_only_if_the_others_have_it(etcd, timers):
    add_member(etcd.run(), "etcd04", address("etcd04"), "")
    assert not timers.active
    schedule(etcd.run(), {})
    add_member(etcd.run(), "etcd05", address("etcd05"), "")
    assert timers.active == {*NAMES, "etcd04", "etcd05"}


def test_unschedule_removes_the_timers_and_keeps_the_backups(etcd, timers):
    schedule(etcd.run(), {})
    unschedule(etcd.run())
    assert not hosts_with(etcd, paths.BACKUP_TIMER)
    assert etcd.config.backup.schedule.dir in etcd["etcd02"].facts.paths


@pytest.mark.parametrize("task", [schedule, update])
@pytest.mark.parametrize(
    ("directory", "owner", "files", "is_refused"),
    [
        ("/srv/backups", "root:root", "/srv/backups/db.tar", True),
        ("/srv", "root:root", "", True),
        ("/srv/backups", "root:root", "", False),
        ("/srv/backups", "etcd:etcd", "/srv/backups/old.db", False),
    ],
)
def test_directory_that_others_use_is_not_handed_to_etcd(
    etcd, timers, task, directory, owner, files, is_refused
):
    etcd.configure("backup", schedule={"dir": directory})
    etcd["etcd02"].apply(Directory(directory, 0o755, owner))
    etcd.scripts["find "] = lambda _, path: files if path == directory else ""
    argument = {} if task is schedule else NAMES
    if is_refused:
        etcd.refuses(lambda: task(etcd.run(), argument), "folder-of-other-owner")
    else:
        task(etcd.run(), argument)


def test_read_only_directory_is_refused(etcd, timers):
    schedule(etcd.run(), {})
    directory = etcd.config.backup.schedule.dir
    etcd["etcd02"].update(read_only={directory: "/var"})
    etcd.refuses(lambda: schedule(etcd.run(), {}), "read-only-folder")


def test_host_of_another_cluster_is_refused(etcd, timers):
    host = etcd["etcd02"]
    host.update(identity=host.facts.identity | {"cluster": "other"})
    etcd.refuses(lambda: schedule(etcd.run(), {}), "other-cluster")


@pytest.mark.parametrize("in_container", [False, True])
def test_backups_need_the_client_certificate_except_in_a_container(
    etcd, timers, in_container
):
    host = etcd["etcd02"]
    etcd.scripts['rm -- "$@"'](host, paths.CLIENT)
    if in_container:
        host.update(runtime=Container())
        schedule(etcd.run(), {})
    else:
        etcd.refuses(lambda: schedule(etcd.run(), {}), "not-deployed")


def test_password_is_needed_only_without_tls(etcd, timers, monkeypatch):
    monkeypatch.setenv(PASSWORD_ENV_VAR, "secret")
    etcd.configure("auth", user="root")
    schedule(etcd.run(), {})
    etcd.configure(tls=False)
    etcd.refuses(lambda: schedule(etcd.run(), {}), "schedule-needs-password")
