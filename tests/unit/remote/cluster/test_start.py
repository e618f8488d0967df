"""start_members, which starts members under the protection of a rollback."""

from unittest.mock import MagicMock, call

import pytest

from etcdops.remote.cluster import start
from tests.support.builders.cluster_state import fresh, serving, three
from tests.support.builders.runs import build_run

FACTS = three(serving, fresh("etcd02"))
VERBS = {"etcd01": "restart", "etcd02": "start"}


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> MagicMock:
    steps = MagicMock()
    for name in ("starting", "start_without_rollback", "begin_members"):
        monkeypatch.setattr(start, name, getattr(steps, name))
    return steps


def test_members_are_awaited_within_the_rollback_by_default(steps: MagicMock) -> None:
    run = build_run()
    start.start_members(run, FACTS, VERBS)
    assert steps.mock_calls[:3] == [
        call.starting(run, FACTS, VERBS, {}, has_quorum=True, keep={}),
        call.starting().__enter__(),
        call.start_without_rollback(run, VERBS, ["etcd01"], 0),
    ]
    assert run.restarted == {"etcd01"}


def test_start_without_waiting_is_protected_too(steps: MagicMock) -> None:
    run = build_run()
    start.start_members(run, FACTS, VERBS, can_serve=False, waits=False)
    assert steps.mock_calls[:3] == [
        call.starting(run, FACTS, VERBS, {}, has_quorum=False, keep={}),
        call.starting().__enter__(),
        call.begin_members(run, VERBS),
    ]
