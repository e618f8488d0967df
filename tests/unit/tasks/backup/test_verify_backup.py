"""What snapshot.verify tests, reports and writes, with and without a test restore."""

import json
import time
from datetime import datetime

import pytest

from etcdops.errors import OpsError, Refused
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import verify_backup
from etcdops.tasks.backup.verify_backup import verify

with_and_without_drill = pytest.mark.parametrize("with_drill", [False, True])


@pytest.mark.parametrize("settings", [{}, {"continuous": {"keep": "24h"}}])
def test_drill_replays_an_archive_whether_or_not_it_is_configured(
    store, capsys, settings
) -> None:
    store.settings = settings
    backup = store.back_up(3)
    verify(store.run, "latest", with_drill=True)
    found = json.loads(capsys.readouterr().out)["drill"]
    assert found.get("log", "omitted") == (None if settings else "omitted")

    store.archive(4, 5)
    verify(store.run, "latest", with_drill=True)
    found = json.loads(capsys.readouterr().out)["drill"]
    assert (found["revision"], found["keys"]) == (3, 2)
    assert found["log"] == {"from": backup.name, "same_keys_as": None, "revision": 5}


def test_broken_archive_fails_only_the_drill(store, capsys) -> None:
    store.back_up(3)
    store.archive(4, 5).write_bytes(b"damaged")
    verify(store.run, "latest")
    assert json.loads(capsys.readouterr().out)["drill"] is None
    with pytest.raises(Refused, match="damaged"):
        verify(store.run, "latest", with_drill=True)


@pytest.fixture
def metrics(monkeypatch: pytest.MonkeyPatch) -> dict[str, float]:
    """The time of each event that was recorded for the hosts' metrics."""
    recorded = {}

    def record(run: Run, event: str, at: datetime) -> None:
        assert run.has_config
        recorded[event] = at.timestamp()

    monkeypatch.setattr(verify_backup, "record", record)
    return recorded


def test_only_a_drill_that_passes_entirely_reaches_the_metrics(store, metrics) -> None:
    store.back_up(3)
    store.archive(4, 5)
    store.archive(8, 9)
    verify(store.run, "latest")
    with pytest.raises(Refused, match="reaches only revision 5"):
        verify(store.run, "latest", with_drill=True)
    assert metrics == {}

    store.archive(6, 7)
    started = int(time.time())
    verify(store.run, "latest", with_drill=True)
    assert started <= metrics["drill"] <= time.time()


def test_drill_of_another_cluster_does_not_reach_the_metrics(store, metrics) -> None:
    path = store.path_of(store.back_up(3, cluster="other"))
    verify(store.run, str(path), with_drill=True)
    assert metrics == {}


def test_drill_of_a_file_needs_no_config(store, tmp_path, capsys) -> None:
    path = store.path_of(store.back_up(3))
    verify(Run(tmp_path / "config.yaml", json=True), str(path), with_drill=True)
    found = json.loads(capsys.readouterr().out)["drill"]
    assert (found["revision"], found["keys"]) == (3, 2)
    assert found["hash_as_in_cluster"] is False


@with_and_without_drill
def test_cluster_id_selects_the_latest_backup(store, capsys, with_drill) -> None:
    backup = store.back_up(3, cluster_id="a", address="198.51.100.1")
    store.back_up(5, cluster_id="b", address="198.51.100.2")
    verify(store.run, "latest", "a", with_drill=with_drill)
    assert json.loads(capsys.readouterr().out)["name"] == backup.name
    with pytest.raises(OpsError, match="cannot determine which timeline you mean"):
        verify(store.run, "latest", with_drill=with_drill)


@with_and_without_drill
def test_copy_is_written_only_to_a_new_file(store, tmp_path, with_drill) -> None:
    older = store.back_up(3)
    store.back_up(5)
    target = tmp_path / "copy.db"
    verify(store.run, older.name, with_drill=with_drill, to=str(target))
    with pytest.raises(OpsError, match="exists"):
        verify(store.run, "latest", with_drill=with_drill, to=str(target))
    assert target.read_bytes() == store.path_of(older).read_bytes()


@with_and_without_drill
def test_rejected_backup_is_not_copied(store, tmp_path, with_drill) -> None:
    store.back_up(3, keys=3)
    target = tmp_path / "copy.db"
    with pytest.raises(OpsError, match="has 2 keys, but the cluster had 3"):
        verify(store.run, "latest", with_drill=with_drill, to=str(target))
    assert not target.exists()
