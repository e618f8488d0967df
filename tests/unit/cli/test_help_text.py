"""What --help prints for a task."""

from __future__ import annotations

import re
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


def test_each_flag_has_one_name_and_the_kind_of_its_value(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["inv", "restart", "--help"])
    with pytest.raises(SystemExit):
        Inv(name="inv", binary="inv").run(["inv", "restart", "--help"])
    options = capsys.readouterr().out.partition("Options:")[2]
    assert re.findall(r"(?m)^  (-\S+(?:, -\S+)*)", options) == [
        "--member=MEMBER",
        "--dry-run",
        "--json",
        "--without=MEMBER",
        "--break-lock",
        "--canary",
        "--max-gap=SECONDS",
    ]
