"""State that a new lab keeps from an earlier one."""

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.lab import lab_tasks
from etcdops.tasks.lab.containers import Podman
from tests.support.recordings import snapshots


@pytest.mark.parametrize("old_hosts", [[], ["etcd01"]])
def test_upkeep_record_is_deleted_only_for_new_hosts(
    tmp_path: Path, monkeypatch: Any, old_hosts: list[str]
) -> None:
    config = snapshots.config(tmp_path)
    now = datetime.now(UTC)
    last = UpkeepRecord(began=now, ended=now, exit_code=5, failed={"backup": "refused"})
    last.write(config)
    lab = SimpleNamespace(
        status=lambda: old_hosts, up=lambda *_, **__: [], engine=Podman()
    )
    monkeypatch.setattr(lab_tasks, "_write_config", lambda *_: None)
    monkeypatch.setattr(lab_tasks, "load_config", lambda path: config)
    lab_tasks._up(Run(tmp_path / "config.yaml"), lab, 3)
    assert bool(UpkeepRecord.read(config)) == bool(old_hosts)


def test_edited_config_is_backed_up_and_reported(
    tmp_path: Path, monkeypatch: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "config.yaml"
    monkeypatch.setattr(lab_tasks, "CONFIG", config)
    for content in (b"three hosts", b"five hosts"):
        lab_tasks._replace_config(Run(config), content)
    assert not capsys.readouterr().err
    config.write_text("mine")
    lab_tasks._replace_config(Run(config), b"three hosts")
    (kept,) = tmp_path.glob("config.yaml.before-*")
    assert (kept.read_text(), config.read_text()) == ("mine", "three hosts")
    assert kept.name in capsys.readouterr().err
