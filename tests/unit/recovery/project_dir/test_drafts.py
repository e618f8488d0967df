"""A hand edit to ``cluster`` stays local until a task has applied it."""

import pytest

from etcdops.config.edit_config import change_settings
from etcdops.errors import HostError, OpsError, Refused
from etcdops.recovery.project_dir import applied
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import decrypt
from etcdops.remote.cluster.rolling_restart import Rollback, roll_back
from tests.support.fakes.control_machines import Machines, commit, git, terminal

LEVEL = "cluster.settings.log-level"


def shared_level(machines: Machines) -> str | None:
    return machines.sync("second").config.cluster.settings.get("log-level")


@pytest.fixture(autouse=True)
def draft(machines: Machines) -> None:
    machines.configure("first", LEVEL, "warn")
    machines.set("first", LEVEL, "debug")


@pytest.mark.parametrize(
    "policy", [Sync.REPORTS_STALE, Sync.DEFAULT, Sync.DEPLOYS | Sync.NEW_CAS]
)
def test_task_that_sends_no_settings_stores_everything_else(machines, policy) -> None:
    machines.write("first/pki/notes", "new")
    machines.deploy("first", policy)
    assert shared_level(machines) == "warn" and "notes" in machines.pki("second")
    records = machines.records
    machines.sync("first", Sync.REPORTS_STALE)
    assert machines.records == records
    machines.deploy("first")
    assert shared_level(machines) == "debug"


@pytest.mark.parametrize("problem", ["no secret key", "empty store"])
def test_draft_is_withheld_without_the_previous_copy(machines, problem: str) -> None:
    if problem == "no secret key":
        machines.set("first", "backup.age.identity", None)
    else:
        for record in machines.records:
            record.unlink()
    machines.write("first/pki/notes", "new")
    machines.sync("first", Sync.REPORTS_STALE)
    stored = machines.stored("second")
    files = decrypt(stored.copy, stored.directory.keys)
    assert "pki/notes" in files and b"log-level: warn" in files["config.yaml"]


def test_refused_task_stores_nothing(machines: Machines) -> None:
    machines.set("first", "backup.compress", True)
    records = machines.records
    with pytest.raises(Refused), machines.task("first", Sync.DEPLOYS) as run:
        run.interrupts.has_touched_hosts = True
        raise Refused("no member was changed", kind="summary")
    assert machines.records == records


@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_failed_deploy_shares_only_what_it_leaves_in_use(
    machines, monkeypatch, is_rolled_back
):
    monkeypatch.setattr(applied, "is_in_use", lambda run: True)
    machines.set("first", "members", [{"name": "etcd01", "address": "192.0.2.1"}])
    with pytest.raises(OpsError), machines.task("first", Sync.DEPLOYS) as run:
        machines.hosts.lock(run)
        machines.hosts.change(run)
        run.interrupts.has_touched_hosts = True
        run.restarted.add("etcd01")
        if is_rolled_back:
            rollback = Rollback(new="a", old="b", is_serving_new=bool, undo=bool)
            raise roll_back(run, "etcd01", "did not start", "", rollback)
        raise HostError("is unreachable", host="etcd02")
    assert shared_level(machines) == ("warn" if is_rolled_back else "debug")
    assert len(machines.deploy("second").names) == (2 if is_rolled_back else 1)


def test_task_shares_only_the_settings_that_it_writes(machines: Machines) -> None:
    with machines.task("first") as run:
        run.sync.write_config(
            change_settings(run.config, {"cluster.version": "3.6.17"})
        )
        machines.set("first", "cluster.start_timeout", 9)  # saved in an editor
    assert shared_level(machines) == "warn"
    cluster = machines.run("second").config.cluster
    assert (cluster.version, cluster.start_timeout) == ("3.6.17", None)


@pytest.mark.parametrize(
    ("key", "value", "shared"),
    [
        (LEVEL, "debug", "debug"),
        ("cluster.settings", None, None),
        ("cluster.settings.snapshot-count", 5000, "warn"),
    ],
)
def test_config_shares_only_its_own_key(machines, key, value, shared) -> None:
    machines.configure("first", key, value)
    assert shared_level(machines) == shared


def test_config_does_not_share_a_member_list(machines: Machines) -> None:
    machines.configure("first", "members", [{"name": "a", "address": "192.0.2.1"}])
    assert machines.sync("second").names == ["etcd01", "etcd02"]


def test_applied_setting_is_protected_even_during_an_outage(machines) -> None:
    machines.sync("second")
    machines.set("first", "cluster.version", "3.6.17")
    with machines.store_down(), machines.task("first") as run:
        machines.hosts.lock(run)
        run.sync.applied.add("cluster.settings")
    with pytest.raises(Refused, match=LEVEL):
        machines.deploy("second")
    machines.sync("first", Sync.REPORTS_STALE)
    assert shared_level(machines) == "debug"
    assert machines.run("second").config.cluster.version == "3.6.16"


def test_edit_during_a_deploy_remains_a_draft(machines: Machines) -> None:
    with machines.task("first", Sync.DEPLOYS) as run:
        run.path.write_text(run.path.read_text().replace("debug", "error"))
    assert shared_level(machines) == "warn"


def test_deploy_during_an_outage_is_recorded_and_stored_later(machines) -> None:
    machines.sync("second")
    machines.copy("same-edit")
    with machines.store_down():
        machines.deploy("first")
        with pytest.raises(Refused, match=LEVEL):
            machines.deploy("second")
        machines.deploy("same-edit")
    machines.set("first", LEVEL, "error")
    machines.sync("first", Sync.REPORTS_STALE)
    assert shared_level(machines) == "debug"


def test_checksum_waits_for_its_version(machines: Machines) -> None:
    machines.set("first", "cluster.version", "3.6.17")
    machines.set("first", "release.sha256", "a" * 64)
    machines.sync("first", Sync.REPORTS_STALE)
    assert not machines.fetch("second").config.release.sha256
    machines.deploy("first")
    assert machines.stored("first").update.stored_config.release.sha256


def test_pipeline_shares_its_commit_only_by_deploying_it(machines: Machines) -> None:
    machines.deploy("second")
    commit(machines.root / "first")
    git(machines.root, "clone", "-q", "first", "pipeline")
    machines.fetch("pipeline", keep="mine")
    assert shared_level(machines) == "warn"
    machines.deploy("pipeline")
    assert shared_level(machines) == "debug"


def deploy_unstored(machines: Machines, *levels: str) -> None:
    """Have ``second`` deploy these values while the store is down."""
    machines.sync("second")
    with machines.store_down():
        for level in levels:
            machines.set("second", LEVEL, level)
            machines.deploy("second")


def test_committed_draft_can_overwrite_a_lost_directorys_change(machines) -> None:
    deploy_unstored(machines, "error")
    commit(machines.root / "first")
    with terminal("mine", "stop"):
        machines.deploy("first")
    assert b"debug" in machines.hosts.files["config.yaml"]
    assert shared_level(machines) == "debug"


def test_committed_draft_does_not_repeat_a_change_that_was_undone(machines) -> None:
    deploy_unstored(machines, "debug", "warn")
    commit(machines.root / "first")
    with pytest.raises(Refused, match=LEVEL):
        machines.deploy("first")


def test_conflict_that_only_the_hosts_reveal_is_asked_about(machines) -> None:
    deploy_unstored(machines, "debug", "warn")
    commit(machines.root / "first")
    with terminal("stop"), pytest.raises(Refused, match=LEVEL):
        machines.deploy("first")
    with terminal("mine", "stop"):
        machines.deploy("first")
    assert shared_level(machines) == "debug"


def test_answer_in_an_aborted_run_does_not_cover_later_changes(machines) -> None:
    deploy_unstored(machines, "error")
    commit(machines.root / "first")
    task = machines.task("first", Sync.DEPLOYS)
    with terminal("mine"), pytest.raises(OpsError, match="declined"), task as run:
        machines.hosts.lock(run)
        raise OpsError("declined")
    deploy_unstored(machines, "debug", "warn")
    with pytest.raises(Refused, match=LEVEL):
        machines.deploy("first")


def test_draft_survives_another_change_that_was_undone(machines: Machines) -> None:
    deploy_unstored(machines, "error", "warn")
    machines.deploy("first")
    assert shared_level(machines) == "debug"
