"""A run never suggests the command that is already running."""

import pytest

from etcdops.errors import HostError
from etcdops.output import Reporter
from etcdops.output.circular_hints import FALLBACK_HINT, remove_circular_hints


@pytest.mark.parametrize(
    ("typed", "line", "shown"),
    [
        (
            "start",
            "it hangs; to restart it: `inv start`; no leader",
            "it hangs; no leader",
        ),
        ("-f prod.yaml start", "it is down; `inv start`", "it is down"),
        ("add-member a --yes", "a is no member; `inv add-member a`", "a is no member"),
        (
            "status",
            "lost; `inv status`; if so: `inv recover`",
            "lost; if so: `inv recover`",
        ),
    ],
)
def test_hint_for_the_running_command_is_removed(
    monkeypatch: pytest.MonkeyPatch, typed: str, line: str, shown: str
) -> None:
    monkeypatch.setattr("sys.argv", ["inv", *typed.split()])
    assert remove_circular_hints(line) == shown


@pytest.mark.parametrize(
    ("typed", "line"),
    [
        ("status", "it is down; `inv start`"),
        ("start", "it is full; free some space, then `inv start`"),
        ("start", "it is full; on the host: `rm x`; then `inv start`"),
        ("deploy --dry-run", "a file is missing; `inv deploy`"),
        ("add-member a", "b is no member; `inv add-member b`"),
        ("recover", "it was stopped; continue with: `inv recover`"),
        ("recover", "it is down; repeat: `inv recover`"),
    ],
)
def test_other_hints_are_kept(
    monkeypatch: pytest.MonkeyPatch, typed: str, line: str
) -> None:
    monkeypatch.setattr("sys.argv", ["inv", *typed.split()])
    assert remove_circular_hints(line) == line


def test_reporter_removes_circular_hints_and_adds_a_fallback(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.argv", ["inv", "start"])
    ui = Reporter()
    ui.line("waiting: it hangs; to restart it: `inv start`")
    ui.warn("it is down; `inv start`")
    ui.error(HostError("it did not start", hint="`inv start`"))
    waiting, warning, error = capsys.readouterr().err.splitlines()
    assert (waiting, warning) == ("    waiting: it hangs", "warning: it is down")
    assert error.startswith(
        "error: it did not start; repeating the command will not help"
    )
    assert error.endswith(FALLBACK_HINT.partition("/")[2])
