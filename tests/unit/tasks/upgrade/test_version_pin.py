"""Which member is removed when the version pin is released."""

from unittest.mock import Mock, call

import pytest

from etcdops.remote.runs.steps import plan_lines, run_steps
from etcdops.tasks.upgrade import version_pin
from tests.support.builders.runs import build_run
from tests.support.fakes.task_steps import given_run


@pytest.mark.parametrize(
    ("pins", "via"),
    [((0, 0), ""), ((0xAB, 0), "a"), ((0, 0xAB), "b"), ((0xAB,) * 2, "a")],
)
def test_leftover_pin_is_removed_once_by_its_id(
    monkeypatch: pytest.MonkeyPatch, pins: tuple[int, int], via: str
) -> None:
    done = Mock()
    run = build_run(fleet={"a": "host a", "b": "host b"})
    views = {name: Mock(version_pin=pin) for name, pin in zip("ab", pins, strict=True)}
    facts = {name: Mock(view=views[name], installed_version="3.6.16") for name in views}
    for name, fact in facts.items():
        fact.name = name
    monkeypatch.setattr(version_pin, "query_members", given_run(run, lambda: views))
    monkeypatch.setattr(version_pin, "etcdctl", done.etcdctl)
    monkeypatch.setattr(version_pin.raft_log, "wait_for_cluster_version", done.wait)
    steps = version_pin.remove_leftover(run, facts)
    assert plan_lines(steps) == ([f"{via}  {version_pin.REMOVAL}"] if via else [])
    run_steps(steps)
    removal = call.etcdctl(f"host {via}", "member", "remove", "ab")
    assert done.mock_calls == ([removal, call.wait(run, "3.6")] if via else [])
