"""The spinner shows the elapsed time on a terminal, and leaves nothing behind."""

import re
import termios
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stderr

import pytest

from etcdops.output import Reporter, spinner
from etcdops.output.spinner import QUIET_SECONDS, line
from etcdops.output.terminal import TerminalInfo
from etcdops.paths import ROOT
from tests.support.terminal import SIGN_OF_LIFE, Terminal, visible_lines

LONG_ENOUGH = 2 * QUIET_SECONDS  # for the spinner to appear


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> Iterator[Terminal]:
    monkeypatch.setenv("TERM", "xterm")
    with closing(Terminal(60)) as terminal:
        yield terminal


@contextmanager
def running(terminal: Terminal) -> Iterator[None]:
    """Simulate a running task whose stderr is the terminal."""
    with (
        open(terminal.device, "w", encoding="utf-8", closefd=False) as stream,
        redirect_stderr(stream),
        spinner.during("deploy"),
    ):
        yield


def test_spinner_shows_the_step_or_transfer_and_is_erased(terminal: Terminal) -> None:
    ui = Reporter()
    with running(terminal):
        terminal.wait_for(f"{SIGN_OF_LIFE}deploy")
        ui.step("Look")
        with ui.transfer("send to") as advance:
            advance("a", 1 << 20, 4 << 20)
            advance("b", 2 << 20, 4 << 20)
            terminal.wait_for(f"{SIGN_OF_LIFE}3.0 MiB of 8.0 MiB  send to a, b")
        terminal.wait_for(f"{SIGN_OF_LIFE}Look")
    terminal.read(LONG_ENOUGH)
    assert visible_lines(terminal.received) == ["==> Look", ""]


def test_spinner_pauses_during_a_prompt(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("builtins.input", lambda: terminal.read(LONG_ENOUGH))
    with running(terminal):
        terminal.wait_for(SIGN_OF_LIFE)
        seen_while_asking = Reporter().ask("Go on?")
    assert str(seen_while_asking).endswith(" \rGo on? ")


def test_spinner_pauses_while_another_program_reads_a_password(
    terminal: Terminal,
) -> None:
    with running(terminal):
        terminal.wait_for(SIGN_OF_LIFE)
        modes = termios.tcgetattr(terminal.device)
        modes[3] &= ~termios.ECHO
        termios.tcsetattr(terminal.device, termios.TCSANOW, modes)
        terminal.read(QUIET_SECONDS)
        assert terminal.read(LONG_ENOUGH) == ""


def test_spinner_is_disabled_on_a_pipe() -> None:
    threads = threading.active_count()
    with spinner.during("deploy"):
        assert not spinner.is_active
        assert threading.active_count() <= threads


def test_spinner_line_never_wraps() -> None:
    screen = TerminalInfo(30, has_unicode=False)
    assert line(125, "Look at etcd01, etcd02", screen) == "| 2 min 5 s  Look at etcd01,"


def test_code_that_uses_the_terminal_pauses_the_spinner() -> None:
    takes = re.compile(r"\b(input|getpass|os\.exec\w+)\(|sys\.std(in|out)\.buffer")
    for path in (ROOT / "etcdops").rglob("*.py"):
        text = path.read_text()
        assert not takes.search(text) or "spinner.paused()" in text, path
