"""The program on a real terminal."""

from __future__ import annotations

import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.terminal import SIGN_OF_LIFE, Terminal, visible_lines

Start = Callable[..., subprocess.Popen[str]]


@pytest.fixture
def terminal(environment: dict[str, str]) -> Iterator[Terminal]:
    environment.pop("NO_COLOR", None)
    environment["TERM"] = "xterm"
    with closing(Terminal(60)) as terminal:
        yield terminal


def streams(terminal: Terminal) -> dict[str, int]:
    return dict.fromkeys(("stdin", "stdout", "stderr"), terminal.device)


@pytest.mark.parametrize("task", ["status", "check", "doctor", "who", "reboot --yes"])
def test_spinner_is_shown_until_ctrl_c(
    start: Start, terminal: Terminal, silent: tuple[socket.socket, Path], task: str
) -> None:
    process = start(*task.split(), config=silent[1], **streams(terminal))
    terminal.wait_for(SIGN_OF_LIFE)
    process.send_signal(signal.SIGINT)
    assert process.wait(30) == 130
    terminal.read()
    lines = [line for line in visible_lines(terminal.received) if line]
    assert lines[-1].startswith("error: interrupted")
    assert [line for line in lines if " s  " in line] == []


@pytest.mark.parametrize(
    ("variables", "has_colours"),
    [({}, True), ({"NO_COLOR": "1"}, False), ({"TERM": "dumb"}, False)],
)
def test_output_respects_color_settings_and_terminal_width(
    start: Start,
    terminal: Terminal,
    environment: dict[str, str],
    config: Path,
    variables: dict[str, str],
    has_colours: bool,
) -> None:
    environment |= variables
    process = start("status", config=config, **streams(terminal))
    terminal.wait_for("3 hosts failed")
    assert process.wait(30) == 4
    terminal.read()
    assert ("\x1b" in terminal.received) is has_colours
    assert ("\x1b[1;31merror: " in terminal.received) is has_colours
    lines = visible_lines(terminal.received)
    assert [line for line in lines if len(line) > 60 and " " in line] == []


@pytest.mark.parametrize(
    ("words", "end"),
    [("--help", "explains a task"), ("restore --help", "--break-lock")],
)
def test_help_fits_the_terminal(
    start: Start, terminal: Terminal, words: str, end: str
) -> None:
    process = start(*words.split(), **streams(terminal))
    terminal.wait_for(end)
    assert process.wait(30) == 0
    assert [line for line in visible_lines(terminal.received) if len(line) > 60] == []
