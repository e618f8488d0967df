"""The command that the upkeep timer or cron job runs."""

import os
import shlex
from datetime import UTC, datetime
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.errors import OpsError, UsageError
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.tasks.backup.schedule import remaining_writers_warning
from etcdops.tasks.upkeep import schedule
from etcdops.tasks.upkeep.schedule import cron_line, unit_files
from tests.support.builders.cluster_state import config
from tests.support.fakes.fleet import FakeFleet, run_of
from tests.support.recordings.snapshots import config as config_with

COMMAND = ["/srv/100% of $HOME/inv", "-f", '/srv/a "b"\\c.yaml', "upkeep"]


def test_unit_file_escapes_special_characters_in_paths() -> None:
    units = LocalUnits(Path("service"), Path("timer"), Path("archiver"), ())
    file, _ = unit_files(config(), COMMAND, units)
    service = file.data.decode()
    start = next(line for line in service.splitlines() if line.startswith("ExecStart="))
    words = r'"/srv/100%% of $$HOME/inv" "-f" "/srv/a \"b\"\\c.yaml" "upkeep"'
    assert "\nAfter=network-online.target\n" in service
    assert start == rf'ExecStart=/bin/sh -c "exec \"$$0\" \"$$@\"" {words}'


def test_cron_line_runs_four_times_a_day_and_escapes_paths() -> None:
    line = cron_line(config(), COMMAND)
    minute, hours, *days, rest = line.split(" ", 5)
    assert (minute.isdigit(), len(hours.split(",")), days) == (True, 4, ["*", "*", "*"])
    assert rest.startswith(r"'/srv/100\% of $HOME/inv' -f ")
    assert shlex.split(rest.replace(r"\%", "%")) == [*COMMAND, ">/dev/null"]


def test_schedule_warns_if_no_retention_is_configured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(schedule, "SYSTEMD", tmp_path / "none")
    run = run_of(FakeFleet())  # type: ignore[arg-type]
    for keep in ({}, {"last": 7}):
        run.config = config_with(tmp_path, keep=keep)
        schedule.schedule(run)
        assert ("backup.keep is not set" in capsys.readouterr().err) == (not keep)


def test_schedule_says_whether_archiving_is_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(schedule, "SYSTEMD", tmp_path / "none")
    run = run_of(FakeFleet())  # type: ignore[arg-type]
    for backup in ({}, {"continuous": {"keep": "7d", "every": "6h"}}):
        run.config = config_with(tmp_path, **backup)
        schedule.schedule(run)
        assert ("archiving is off" in capsys.readouterr().err) == (not backup)


def test_archiver_failure_names_its_service(tmp_path: Path) -> None:
    """The manual tells the operator to edit each service that the task has printed."""
    run = run_of(FakeFleet())  # type: ignore[arg-type]
    run.config = config_with(tmp_path)
    ArchiverRecord(ended=datetime.now(UTC), error="access denied").write(run.config)
    units = LocalUnits(Path("service"), Path("timer"), Path("log.service"), ())
    with pytest.raises(OpsError, match="access denied") as failed:
        schedule._report_archiver(run, units, None)
    assert "`journalctl -u log.service`" in failed.value.hint


def test_inaccessible_unit_directory_has_no_units(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After sudo, XDG_CONFIG_HOME may point to another user's directory."""
    stat = os.stat

    def deny(path, **options):
        if str(path).startswith(str(tmp_path)):
            raise PermissionError(13, "Permission denied")
        return stat(path, **options)

    units = LocalUnits(*(tmp_path / name for name in "abc"), ("--user",))
    run = run_of(FakeFleet())  # type: ignore[arg-type]
    monkeypatch.setattr(LocalUnits, "of", lambda _: units)
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", deny)  # root ignores file modes
        assert units.linger_warning() is None
        assert units.all_removal_steps() == []
        assert remaining_writers_warning(run.config) == ""
        schedule.unschedule(run)


@pytest.mark.parametrize(
    ("mode", "is_ours", "cause"),
    [(0o644, True, "it is not executable"), (0o755, False, "belongs to another user")],
)
def test_single_file_must_be_installed_to_be_scheduled(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    mode: int,
    is_ours: bool,
    cause: str,
) -> None:
    file = tmp_path / "etcdops"
    file.touch(mode)
    if not is_ours and os.geteuid() == 0:
        os.chown(file, 1, 1)
    elif not is_ours:
        monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(schedule, "SYSTEMD", tmp_path / "none")
    monkeypatch.setattr(paths, "IS_BUNDLED", True)
    monkeypatch.setattr(paths, "program", lambda: file)
    monkeypatch.setattr(paths, "is_program_in_shared_directory", lambda: False)
    with pytest.raises(UsageError, match=cause):
        schedule.schedule(run_of(FakeFleet()))  # type: ignore[arg-type]
