"""Tests for what --echo shows of the errors that a task ignores."""

import re
from pathlib import Path

import pytest

from etcdops.config.load import ConfigError, Problem
from etcdops.errors import HostsFailed, OpsError, Unreachable
from etcdops.remote.ssh import echo
from etcdops.tolerated import tolerate


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        (OpsError("the store is down", hint="wait"), "the store is down"),
        (HostsFailed([Unreachable("timed out", host="a")]), "a: timed out"),
        (PermissionError(13, "Permission denied", "hunter2"), "Permission denied"),
        (ConfigError(Path(), [Problem(3, "notify", "not 'hunter2'")]), "ConfigError"),
        (OSError("hunter2"), "OSError"),
        (ValueError("invalid literal: 'hunter2'"), "ValueError"),
    ],
)
def test_echo_shows_place_and_cause_but_no_input(error: Exception, shown: str) -> None:
    lines: list[str] = []
    with echo.printing(lines.append), tolerate(OpsError, OSError, ValueError):
        raise error
    assert re.fullmatch(rf"tolerated in {__name__}:\d+: {shown}", "\n".join(lines))


def test_nothing_is_shown_without_echo(capsys: pytest.CaptureFixture[str]) -> None:
    with echo.printing(print), tolerate(OpsError):
        pass
    with tolerate(OpsError):
        raise OpsError("the store is down")
    assert capsys.readouterr() == ("", "")


def test_other_errors_propagate() -> None:
    with pytest.raises(OpsError), tolerate(Unreachable):
        raise OpsError("the store is down")
