"""What --help prints for a task."""

from __future__ import annotations

import sys

import pytest

from etcdops.cli.program import Inv


@pytest.mark.parametrize(
    ("task", "shown"),
    [
        ("restore-keys", "[--to=PREFIX]"),
        ("upgrade", "[VERSION]"),
        ("restore", "inv restore [BACKUP] [--at=TIME]"),
        ("lab.up", "[--hosts=N]"),
    ],
)
def test_usage_says_what_stands_for_each_value(
    task: str,
    shown: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(sys, "argv", ["inv", task, "--help"])
    with pytest.raises(SystemExit):
        Inv(name="inv", binary="inv").run(["inv", task, "--help"])
    assert shown in capsys.readouterr().out
