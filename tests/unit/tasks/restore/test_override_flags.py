"""--trust-wal and --take-over reach the code that they override."""

from contextlib import nullcontext
from inspect import unwrap
from unittest.mock import MagicMock, Mock

import pytest

from etcdops.cli.tasks import ns
from etcdops.recovery.execution import plan_replay
from etcdops.recovery.execution.plan_replay import PlanReplay
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.source_cluster import open_source_backups
from etcdops.tasks.restore import old_cluster, recover, request
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import fresh, three
from tests.support.builders.runs import build_run
from tests.support.recordings import snapshots


class Opened(Exception):
    """Stops a task as soon as it uses its backups."""


@pytest.fixture
def backups_of(monkeypatch: pytest.MonkeyPatch, tmp_path):
    stop = Mock(side_effect=Opened)
    for name in ("read", "read_reachable"):
        monkeypatch.setattr(old_cluster, name, lambda run: OldCluster(three(fresh)))
    for name in ("quorum_not_lost", "_refusals", "ports", "_show_survivors"):
        monkeypatch.setattr(recover, name, MagicMock())
    monkeypatch.setattr(recover, "warn_of_new_settings", Mock())
    monkeypatch.setattr(recover, "StaleDirectory", Mock())
    monkeypatch.setattr(recover.Recovery, "look_ahead", lambda self: stop(self.backups))
    monkeypatch.setattr(request, "StaleDirectory", Mock())
    monkeypatch.setattr(
        request.RestoreRequest, "fetch_snapshot", lambda self: stop(self.backups)
    )

    def start(task: str, **arguments: object) -> Backups:
        run = build_run(config=snapshots.config(tmp_path))
        with pytest.raises(Opened):
            unwrap(ns[task].body)(run, **arguments)
        return stop.call_args.args[0]

    return start


@pytest.mark.parametrize("is_set", [False, True])
@pytest.mark.parametrize("task", ["restore", "recover"])
@pytest.mark.parametrize("of_cluster", ["", "other"])
def test_trust_wal_reaches_the_replay(
    backups_of, monkeypatch, task, of_cluster, is_set
):
    source = {"revision": "5"} if task == "restore" else {}
    own = backups_of(task, trust_wal=is_set, **source)
    for name in ("replay", "replace"):
        monkeypatch.setattr(plan_replay, name, Mock())
    monkeypatch.setattr(PlanReplay, "_replay_input", lambda *_, **__: nullcontext())
    with open_source_backups(of_cluster, own) as backups:
        plan = MagicMock(no_wal=None, base=None)
        PlanReplay(Mock(backups=backups), plan).replay_with_etcd(print)
    assert plan_replay.replay.replay_with_etcd.call_args.kwargs["trusts_wal"] is is_set


@pytest.mark.parametrize("is_set", [False, True])
def test_take_over_reaches_the_repository(backups_of, is_set: bool) -> None:
    backups = backups_of("restore", revision="5", take_over=is_set)
    assert (backups.repository.takes_over, backups.trusts_wal) == (is_set, False)
