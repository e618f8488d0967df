"""After an error, backup --follow behaves as if it had been restarted."""

import os
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from etcdops import paths
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.recovery.store.workspace import workspace
from etcdops.remote.runs import run as run_module
from etcdops.remote.runs import service_environment
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.archiver import follow, self_restart
from etcdops.tasks.backup.archiver.self_restart import StartupState
from tests.support.builders.wal_archives import file
from tests.support.fakes.clock import FakeClock

CONFIG = """
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 192.0.2.1}]
auth: {user: root}
backup: {continuous: {keep: 7d, every: 1h}}
"""
STORED = [file(1, 2, 0)]


@pytest.fixture
def run(tmp_path: Path) -> Run:
    (tmp_path / "config.yaml").write_text(CONFIG)
    return Run(tmp_path / "config.yaml")


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch, clock: FakeClock) -> MagicMock:
    """Mocks for the store and the archiver."""
    world = MagicMock()
    world.MaintenanceRunner().is_running = False
    for name in ("store_of", "Archiver", "MaintenanceRunner", "StartupState", "gc"):
        monkeypatch.setattr(follow, name, getattr(world, name))
    monkeypatch.setattr(follow, "boot_time_seconds", clock.monotonic)
    return world


@pytest.mark.parametrize("error", [HostError("away"), RuntimeError("away")])
def test_run_and_store_are_reopened_after_each_error(
    run: Run, world: MagicMock, error, clock: FakeClock
) -> None:
    failures = [UsageError("no credentials")]

    def store_of(run: Run) -> MagicMock:
        if failures:
            raise failures.pop()
        return run.stores.setdefault("store", MagicMock())

    world.store_of.side_effect = store_of
    archiver = world.Archiver.return_value
    archiver.copy.side_effect = [error, KeyboardInterrupt]
    follow.follow(run)
    first_run, first_store, _ = world.Archiver.call_args.args
    second_run, second_store = archiver.resume.call_args.args
    assert first_run is not second_run
    assert first_store is not second_store
    assert world.StartupState.now().restart_if_outdated.call_count == 2
    assert sum(clock.sleeps) == 2 * follow.MAX_SLEEP
    assert "away" in ArchiverRecord.read(run.config).error


def test_archiving_resumes_immediately_after_a_suspend(
    run: Run, world: MagicMock, clock: FakeClock
) -> None:
    def suspend(seconds: float) -> None:
        clock.now += 7200

    clock.on_sleep = suspend
    world.Archiver().copy.side_effect = [STORED, KeyboardInterrupt]
    follow.follow(run)
    assert len(clock.sleeps) <= 2
    assert ArchiverRecord.read(run.config).error == ""


def test_password_is_prompted_for_only_once(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask = Mock(side_effect=["typed"])
    monkeypatch.delenv("ETCDOPS_ETCD_PASSWORD", raising=False)
    monkeypatch.setattr(run_module, "password_prompt", lambda: ask)
    for _ in range(3):
        assert run.fresh(run.config).credentials.password == "typed"


def test_updated_etcdops_is_started_once_it_works(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    execute = Mock()
    monkeypatch.setattr(self_restart.os, "execv", execute)
    monkeypatch.setattr(paths, "PACKAGE", tmp_path)
    monkeypatch.setattr(paths, "program", Mock(side_effect=["true", "false", "true"]))
    start = StartupState.now()
    start.restart_if_outdated(run)
    (tmp_path / "new.py").touch()
    start.restart_if_outdated(run)
    assert not execute.called
    start.restart_if_outdated(run)
    words = ["true", "-f", str(run.path), "backup", "--follow"]
    execute.assert_called_once_with("true", words)


def test_service_exits_when_its_environment_changes(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    secrets = tmp_path / "my secrets.env"
    secrets.write_text("# ours\nA = 'one two'\r\nB=\"old\"\n")
    answers = {
        "show-environment": "PATH=/usr/bin\nA=0\n",
        "show --value --property=Environment a": '"C=x y" B=0\n',
        "show --value --property=EnvironmentFiles a": f"{secrets} (ignore_errors=no)\n",
    }
    monkeypatch.setattr(
        service_environment, "_systemctl", lambda *words: answers[" ".join(words)]
    )
    monkeypatch.setattr(self_restart, "_own_service", lambda: "a")
    monkeypatch.setattr(paths, "program", lambda: "true")
    start = StartupState.now()
    assert start.variables == {
        "PATH": "/usr/bin",
        "A": "one two",
        "B": "old",
        "C": "x y",
    }
    secrets.write_text("B=new\n")
    with pytest.raises(OpsError, match="environment variables have changed"):
        start.restart_if_outdated(run)


def test_exit_during_a_backup_leaves_no_unencrypted_database(
    run: Run, world: MagicMock, tmp_path: Path
) -> None:
    world.Archiver().copy.side_effect = KeyboardInterrupt
    with workspace(tmp_path / "work") as work:
        (work / "snapshot.db").touch()
        follow.follow(run)
        assert not work.exists()


@pytest.mark.parametrize("is_ours", [True, False])
def test_replaced_executable_in_tmp_runs_only_if_we_own_it(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_ours: bool
) -> None:
    execute = Mock()
    tmp_path.chmod(0o1777)
    program = tmp_path / "any name"
    program.touch()
    os.utime(program, (0, 0))
    monkeypatch.setattr(self_restart.os, "execv", execute)
    monkeypatch.setattr(paths, "IS_BUNDLED", True)
    monkeypatch.setattr(paths, "program", lambda: program)
    start = StartupState.now()
    assert not start.is_file_replaced()

    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    if not is_ours and os.geteuid() == 0:
        os.chown(program, 1, 1)
    elif not is_ours:
        monkeypatch.setattr(self_restart.os, "geteuid", lambda: 1)
    assert start.is_file_replaced()
    start.restart_if_outdated(run)
    assert execute.called == is_ours
