"""The steps after a restore, and the changes to users and roles in its plan."""

from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.errors import OpsError
from etcdops.formats.etcd_state.users import READ, WRITE, StoredPermission, Users
from etcdops.recovery.execution.restored_snapshot import describe_auth_changes
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import plan_lines, run_steps
from etcdops.tasks.restore import post_restore
from tests.support.builders import cluster_state
from tests.support.builders.wal_archives import catalog
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings.snapshots import manifest

BY_HAND = manifest(digits="1234", hash=1)
WITH_SCHEDULE = manifest(digits="1234", hash=1, scheduled=True)
BY_A_HOST = manifest()


@pytest.fixture
def run(tmp_path) -> Run:
    run = Run(tmp_path / "config.yaml", _fleet=PresetFleet({}))
    run.config = cluster_state.config()
    return run


def host(is_new: bool = False, has_timer: bool = False):
    return replace(
        cluster_state.fresh("etcd01"),
        identity={} if is_new else {"name": "etcd01"},
        paths=dict.fromkeys([paths.BACKUP_TIMER] if has_timer else []),
    )


@pytest.mark.parametrize(
    ("hosts", "backups", "scheduled_again"),
    [
        ([host(is_new=True)], [WITH_SCHEDULE], ["0"]),
        ([host(is_new=True)], [BY_A_HOST], ["0"]),
        ([host(is_new=True)], [BY_HAND, BY_A_HOST], []),
        ([host(has_timer=True), host(is_new=True)], [], ["1"]),
        ([host()], [WITH_SCHEDULE], []),  # unscheduled since that backup
    ],
)
def test_backup_schedule_is_reinstalled_where_it_was_lost(
    run, hosts, backups, scheduled_again
):
    facts = {str(number): fact for number, fact in enumerate(hosts)}
    _, *lines = plan_lines(
        post_restore.steps(Repository(run), facts, catalog([], backups), list)
    )
    assert [line.split()[0] for line in lines] == scheduled_again


def test_failed_backup_is_listed_as_left_to_do(run, monkeypatch, capsys):
    def fail(*_):
        raise OpsError("the store is read-only")

    monkeypatch.setattr(new_backup, "backup_without_pruning", fail)
    run_steps(post_restore.steps(Repository(run), {"etcd01": host()}, catalog(), list))
    run.show_left_to_do()
    warning, title, *left = capsys.readouterr().err.splitlines()
    assert (warning, title) == ("warning: the store is read-only", "==> Left to do")
    assert [line.rpartition("inv ")[2].split()[0] for line in left] == [
        "backup",
        "client.add",
    ]


@pytest.mark.parametrize("is_new", [False, True])
def test_upkeep_is_recommended_only_on_empty_hosts(run, is_new):
    facts = {"etcd01": host(is_new=is_new)}
    post_restore.steps(Repository(run), facts, catalog(), list)[-1].do()
    hints = [reason.hint for reason in run.left_to_do]
    assert ("`inv upkeep.schedule`" in hints) is is_new
    assert "`inv snapshot.schedule`" not in hints


def test_later_changes_to_users_and_roles_are_described():
    def users(right: int, **roles: set[bytes]) -> Users:
        named = {name.encode(): own for name, own in roles.items()}
        return Users(users=named, roles={b"read": [StoredPermission(b"/", b"", right)]})

    then = users(READ, anna=set(), blog=set(), shop=set())
    later = users(WRITE, anna={b"root"}, mallory=set(), shop=set())
    assert describe_auth_changes(then, later) == [
        "user anna was changed",
        "user blog was deleted",
        "user mallory was added",
        "role read was changed",
    ]
