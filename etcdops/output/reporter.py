"""All that a task prints goes through its ``Reporter``."""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, TextIO

from etcdops.errors import OpsError
from etcdops.output import message, table
from etcdops.output.circular_hints import FALLBACK_HINT, remove_circular_hints
from etcdops.output.markup import for_display
from etcdops.output.spinner import spinner
from etcdops.output.terminal import Style, TerminalInfo
from etcdops.output.text import (
    count,
    error_lines,
    group_by_line,
    one_line,
    printable,
)
from etcdops.output.transfer import Transfer, describe

MANY_CHANGES = 8  # lines; more are counted instead
PROGRESS_INTERVAL = 10  # between two lines about a transfer
# how a message begins, and what that means
LABELS = {
    "error: ": Style.BAD,
    "refused: ": Style.BAD,
    "warning: ": Style.WARNING,
    "==> ": Style.HEADING,
}
# name of a transfer, bytes done, bytes in all (0: unknown)
Progress = Callable[[str, int, int], None]


class Reporter:
    """Prints the output of one run. All methods may be called from any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.details = False  # show every change, however many there are
        # is called with each line, except of tables and JSON
        self.on_line: Callable[[str], None] = lambda text: None

    def heading(self, title: str) -> None:
        self._print_message(f"==> {title}")

    def step(self, title: str) -> None:
        """Print what the task does now. The sign of life repeats it."""
        self.heading(title)
        spinner.activity = one_line(for_display(title))

    def line(self, text: str) -> None:
        self._print_message(f"    {text}")

    def changes(self, title: str, by_host: Mapping[str, Sequence[object]]) -> None:
        """Print ``title`` with the hosts that change, and the changes on each, or how
        many they are if nobody would read them all.

        Lines that several hosts share are printed once.
        """
        hosts = [host for host in by_host if by_host[host]]
        if hosts:
            self.step(f"{title} {', '.join(hosts)}")
        lines = group_by_line(by_host)
        if len(lines) > MANY_CHANGES and not self.details:
            counts = {host: [count(len(by_host[host]), "change")] for host in hosts}
            lines = [*group_by_line(counts), "to list them: `inv history latest`"]
        for line in lines:
            self.line(line)

    def echo(self, text: str) -> None:
        """Print a line for --echo on stderr, verbatim except for control characters."""
        self._print(one_line(text), sys.stderr)

    def warn(self, text: str) -> None:
        self._print_message(f"warning: {text}")

    def error(self, error: OpsError) -> None:
        """Print an error, one line for each thing that went wrong, with what to do
        next."""
        for line in error_lines(error):
            self._print_message(remove_circular_hints(line, FALLBACK_HINT))

    def result(self, text: str, style: Style = Style.PLAIN) -> None:
        """Print a line of the result.

        Commands in it get the program name that the user typed.
        """
        self.on_line(for_display(text))
        self._print(_render(text, TerminalInfo.of(sys.stdout), style), sys.stdout)

    def data(self, text: str, *, keep_line_breaks: bool = False) -> None:
        """Print a line of the user's own text, such as the name of a key."""
        self.on_line(text)
        self._print(printable(text) if keep_line_breaks else one_line(text), sys.stdout)

    def rows(self, rows: Sequence[Sequence[str]]) -> None:
        """Print the user's own text in columns that have no names."""
        for line in table.without_header(rows, TerminalInfo.of(sys.stdout)):
            self.data(line)

    def command(self, text: str) -> None:
        """Print a command to type, which has the typed name of the program already."""
        self.on_line(f"    {text}")
        painted = TerminalInfo.of(sys.stdout).paint(one_line(text), Style.COMMAND)
        self._print(f"    {painted}", sys.stdout)

    def json(self, value: Any) -> None:
        self._print(json.dumps(value, indent=2), sys.stdout)

    def table(self, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        lines = table.lay_out(columns, rows, TerminalInfo.of(sys.stdout))
        self._print("\n".join(lines), sys.stdout)

    def ask(self, question: str) -> str | None:
        """Print a question on stderr, and return the answer; None after Ctrl-D."""
        shown = _render(question, TerminalInfo.of(sys.stderr))
        with spinner.paused():
            self._print(shown, sys.stderr, end=" ")
            try:
                return input()
            except EOFError:
                self._print("", sys.stderr)  # ends the line of the question
                return None

    @contextmanager
    def transfer(self, title: str) -> Iterator[Progress]:
        """Show how far the transfers have come, their rate and the time that is left:
        on a terminal in the sign of life, else in a line every few seconds.

        Yields ``advance(name, done, total)``.
        """
        if not spinner.is_active:
            yield self._transfer_in_lines(title)
            return
        transfers: dict[str, Transfer] = {}

        def advance(name: str, done: int, total: int) -> None:
            with self._lock:
                _update(transfers, name, done, total)
                amount = describe(transfers.values())
                names = one_line(", ".join(transfers))
                spinner.transfer = f"{amount}  {title} {names}"

        try:
            yield advance
        finally:
            spinner.transfer = ""

    def _transfer_in_lines(self, title: str) -> Progress:
        transfers: dict[str, Transfer] = {}
        next_report_at: dict[str, float] = {}

        def advance(name: str, done: int, total: int) -> None:
            transfer = _update(transfers, name, done, total)
            now = transfer.now
            if now >= next_report_at.setdefault(name, now + PROGRESS_INTERVAL):
                next_report_at[name] = now + PROGRESS_INTERVAL
                self.line(f"{title} {name}: {describe([transfer])}")

        return advance

    @contextmanager
    def line_after(self, seconds: float, text: str) -> Iterator[None]:
        """Print a line if the block takes longer than so many seconds."""
        timer = threading.Timer(seconds, self.line, [text])
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()

    def _print_message(self, text: str) -> None:
        text = remove_circular_hints(text)
        self.on_line(for_display(text))
        self._print(_render(text, TerminalInfo.of(sys.stderr)), sys.stderr)

    def _print(self, text: str, stream: TextIO, end: str = "\n") -> None:
        with spinner.paused(), self._lock:
            print(text, end=end, file=stream, flush=True)


def _update(
    transfers: dict[str, Transfer], name: str, done: int, total: int
) -> Transfer:
    now = time.monotonic()
    transfer = transfers.get(name)
    if not transfer or done < transfer.done:  # it has begun, or begun again
        transfer = Transfer(began=now, first=done, now=now, done=done, total=total)
    transfers[name] = replace(transfer, now=now, done=done, total=total)
    return transfers[name]


def _render(text: str, terminal: TerminalInfo, style: Style = Style.PLAIN) -> str:
    """One of our messages as the screen shows it."""
    if not terminal.width:
        return printable(for_display(text))
    lines = []
    for line in printable(text).split("\n"):
        spaces = line.removesuffix(line.lstrip())
        label = next(filter(line.startswith, LABELS), spaces)
        first = terminal.paint(label, LABELS.get(label, Style.PLAIN))
        indent = len(spaces) + 2
        lines += message.lay_out(line.removeprefix(label), terminal, first, indent)
    return "\n".join(terminal.paint(line, style) for line in lines)
