"""What `space` does before it discards the history: confirmation and a backup."""

import sys
from inspect import unwrap
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.cli.tasks.space import space as task
from etcdops.tasks.space import space
from tests.support.builders.runs import build_run


@pytest.mark.parametrize(
    ("share", "alarms", "is_terminal", "expected"),
    [
        (0.5, [], True, []),
        (0.9, [], True, ["confirm", "make_room"]),
        (0.9, [], False, ["make_room"]),
        (1.0, ["NOSPACE"], True, ["make_room"]),
    ],
)
def test_space_asks_on_a_terminal_while_clients_can_still_write(
    monkeypatch: pytest.MonkeyPatch,
    share: float,
    alarms: list[str],
    is_terminal: bool,
    expected: list[str],
) -> None:
    steps = Mock()
    run = build_run(confirm=steps.confirm, ui=Mock())
    databases = {"etcd01": SimpleNamespace(share=share)}
    monkeypatch.setattr(space, "_inspect_databases", lambda run: (databases, alarms))
    monkeypatch.setattr(space, "defrag_order", lambda run, names: names)
    monkeypatch.setattr(space, "execute_plan", steps.make_room)
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: is_terminal))
    unwrap(task.body)(run)
    calls = [name for name, _, _ in steps.mock_calls]
    assert calls == expected


def test_backup_precedes_the_compaction_and_the_alarm_is_cleared_last(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Only the backup keeps the history, and a full database raises the alarm again."""
    run = build_run(ui=Mock())
    databases = {"etcd01": SimpleNamespace(share=1.0)}
    monkeypatch.setattr(space, "_inspect_databases", lambda run: (databases, ["full"]))
    monkeypatch.setattr(space, "read_databases", lambda run: databases)
    monkeypatch.setattr(space, "defrag_order", lambda run, names: names)
    order = ["backup", "compact", "defragment_members", "_clear_alarm"]
    steps = Mock()
    for name in order:
        monkeypatch.setattr(space, name, getattr(steps, name))
    unwrap(task.body)(run)
    assert [name for name, _, _ in steps.mock_calls] == order
