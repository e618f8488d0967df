"""What snapshot.changes keeps for the commands that it prints."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.recovery.repository.find import open_backups
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.past import kept_changes
from tests.unit import snapshots

CHANGES = [KeyValue(b"/%d" % number, b"\xff", number, 2**63) for number in range(40)]
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"


@pytest.fixture
def run(tmp_path: Path) -> Run:
    run = Run(tmp_path / "config.yaml")
    run.config = snapshots.config(tmp_path)
    return run


def keep(run: Run) -> None:
    with open_backups(run) as backups:
        assert list(kept_changes.noting(CHANGES, backups)) == CHANGES
        kept_changes.keep(backups, "c1", 5, 39)


def find(run: Run, cluster_id: str = "c1", revision: int = 7) -> Path | None:
    with open_backups(run) as backups:
        return kept_changes.find(backups, cluster_id, revision)


def test_only_for_these_revisions_of_this_cluster_and_for_an_hour(run):
    keep(run)
    path = find(run)
    assert list(kept_changes.read(path)) == CHANGES
    assert path.stat().st_mode & 0o777 == 0o600
    assert [find(run, "c2"), find(run, revision=4), find(run, revision=40)] == [
        None
    ] * 3
    os.utime(path, (0, path.stat().st_mtime - 3601))
    assert not find(run)
    assert not path.exists()


@pytest.mark.parametrize(("limit", "value"), [("BATCH", 7), ("BATCH_SIZE", 20)])
def test_the_keys_below_a_prefix_in_several_batches(run, monkeypatch, limit, value):
    monkeypatch.setattr(kept_changes, limit, value)
    keep(run)
    assert list(kept_changes.read(find(run), b"/1")) == [CHANGES[1], *CHANGES[10:20]]
    assert not list(kept_changes.read(find(run), b"\xff"))


def test_large_values_are_not_read_far_ahead(run):
    changes = iter([KeyValue(b"/a", bytes(kept_changes.BATCH_SIZE), 2)] * 3)
    with open_backups(run) as backups:
        next(kept_changes.noting(changes, backups))
    assert len(list(changes)) == 2


def test_not_of_a_long_log(run, monkeypatch):
    monkeypatch.setattr(kept_changes, "MAX_SIZE", 100)
    keep(run)
    assert not find(run)


def test_not_beside_encrypted_backups(run, tmp_path):
    run.config = snapshots.config(tmp_path, age={"recipients": [RECIPIENT]})
    keep(run)
    assert not find(run)


@pytest.mark.parametrize("prefix", [b"", b"/other"])
def test_a_damaged_file(run, prefix):
    keep(run)
    path = find(run)
    path.write_bytes(path.read_bytes()[:-3])
    with pytest.raises(DamagedData):
        list(kept_changes.read(path, prefix))
