"""The program on a real terminal."""

import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.terminal import SIGN_OF_LIFE, Terminal, visible_lines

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


def test_doctor_prints_each_hosts_error_once(
    start: Start, terminal: Terminal, config: Path
) -> None:
    process = start("doctor", config=config, **streams(terminal))
    terminal.wait_for("3 hosts failed")
    assert process.wait(30) == 4
    assert " ".join(visible_lines(terminal.received)).count("127.0.0.3") == 1


CTRL_C_IN_A_FINALIZER = """
import signal, sys

class Garbage:
    def __del__(self):
        signal.raise_signal(signal.SIGINT)

def on_event(event, arguments):
    if event == "import" and arguments[0] == {module!r}:
        Garbage()

sys.addaudithook(on_event)
"""


@pytest.mark.parametrize(
    ("task", "module"),
    [
        ("doctor", "etcdops.tasks.doctor.doctor"),
        ("reboot --yes", "etcdops.tasks.deploy.reboot"),
        ("reboot --yes", "etcdops.remote.runs.run"),
    ],
)
def test_ctrl_c_that_python_discards_during_an_import_stops_the_task(
    start: Start,
    environment: dict[str, str],
    config: Path,
    tmp_path: Path,
    task: str,
    module: str,
) -> None:
    (tmp_path / "sitecustomize.py").write_text(
        CTRL_C_IN_A_FINALIZER.format(module=module)
    )
    environment["PYTHONPATH"] = str(tmp_path)
    process = start(*task.split(), config=config)
    _, stderr = process.communicate(timeout=30)
    assert process.returncode == 130, stderr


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
